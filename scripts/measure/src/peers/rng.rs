//! SplitMix64 (Steele, Lea and Flood 2014). A seeded generator gives all servers the same requests in every run.

/// A deterministic random number generator.
#[derive(Clone, Debug)]
pub(super) struct Rng(u64);

impl Rng {
    pub(super) const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns the next 64 random bits.
    pub(super) const fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `end`, which must not be 0. The bias is at most `end` in 2^64.
    pub(super) const fn below(&mut self, end: usize) -> usize {
        ((self.number() as u128 * end as u128) >> 64) as usize
    }

    /// Returns a number from 0 up to but excluding 1, in steps of 2^-53.
    pub(super) fn share(&mut self) -> f64 {
        (self.number() >> 11) as f64 / (1_u64 << 53) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_the_reference_implementation() {
        // The first numbers of the reference implementation for seed 0.
        let mut rng = Rng::new(0);
        assert_eq!([rng.number(), rng.number()], [0xe220_a839_7b1d_cdaf, 0x6e78_9e6a_a1b9_65f4]);
    }

    #[test]
    fn random_numbers_stay_in_range_and_cover_the_range() {
        let mut rng = Rng::new(1);
        let mut seen = [0; 3];
        (0..3000).for_each(|_| seen[rng.below(3)] += 1);
        assert!(seen.iter().all(|count| *count > 800), "{seen:?}");
        assert!((0..1000).all(|_| (0.0..1.0).contains(&rng.share())));
    }
}
