//! Named streams of pseudo-random numbers, all derived from one seed.
//!
//! Each stream is named after its purpose, such as "schedule", "network" or "keys". Streams are independent, so drawing
//! more numbers from one stream never affects another stream, and the seed determines the whole run. The generator is
//! not cryptographically secure.

/// A seed from which named random streams are derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seed {
    seed: u64,
}

impl Seed {
    /// Creates a seed from a number.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self { seed }
    }

    /// Returns the stream called `name`. Each call with the same name restarts the same sequence.
    #[must_use]
    pub fn stream(&self, name: &str) -> Rng {
        Rng::new(self.mixed(name))
    }

    /// Derives an independent seed for a component. For example, `derive("core", 3)` gives a seed for core 3.
    #[must_use]
    pub fn derive(&self, name: &str, number: u64) -> Self {
        Self { seed: mix(self.mixed(name) ^ mix(number.wrapping_add(GOLDEN))) }
    }

    fn mixed(&self, name: &str) -> u64 {
        name.bytes().fold(mix(self.seed), |state, byte| mix(state ^ u64::from(byte).wrapping_mul(GOLDEN)))
    }
}

const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// The finalizer of SplitMix64 (Steele, Lea, Flood 2014). It must never change, because `ShardInfo::core_for` uses it.
#[inline]
pub(crate) fn mix(mut z: u64) -> u64 {
    z = z.wrapping_add(GOLDEN);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// A random number generator: xoshiro256++ (Blackman and Vigna 2019), with a period of 2^256 - 1.
#[derive(Clone, Debug)]
pub struct Rng {
    state: [u64; 4],
}

impl Rng {
    fn new(seed: u64) -> Self {
        let mut word = seed;
        let state = core::array::from_fn(|_| {
            word = word.wrapping_add(GOLDEN);
            mix(word)
        });
        Self { state }
    }

    /// Returns 64 random bits.
    pub fn next_u64(&mut self) -> u64 {
        let s = &mut self.state;
        let result = s[0].wrapping_add(s[3]).rotate_left(23).wrapping_add(s[0]);
        let t = s[1] << 17;
        s[2] ^= s[0];
        s[3] ^= s[1];
        s[1] ^= s[2];
        s[0] ^= s[3];
        s[2] ^= t;
        s[3] = s[3].rotate_left(45);
        result
    }

    /// Returns a uniformly random number in `0..bound` (Lemire 2019). The bias is below 2^-32 for bounds below 2^32.
    ///
    /// # Panics
    /// Panics if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "the bound must be positive");
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a random number in `low..=high`.
    ///
    /// # Panics
    /// Panics if `low` is greater than `high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "the range must not be empty");
        match (high - low).checked_add(1) {
            Some(span) => low + self.below(span),
            None => self.next_u64(),
        }
    }

    /// Returns true with a probability of `per_mille` / 1000.
    pub fn chance_per_mille(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// Returns a random number in [0, 1) with 53 bits of precision.
    pub fn unit(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Returns a random element, or `None` if the slice is empty.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        if from.is_empty() { None } else { Some(&from[self.below(from.len() as u64) as usize]) }
    }

    /// Fills `bytes` with random data.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let word = self.next_u64().to_le_bytes();
            chunk.copy_from_slice(&word[..chunk.len()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_depends_only_on_seed_and_name() {
        let draw = |seed, name: &str| Seed::new(seed).stream(name).next_u64();
        assert_eq!(draw(1, "keys"), draw(1, "keys"));
        assert_ne!(draw(1, "keys"), draw(1, "network"));
        assert_ne!(draw(1, "keys"), draw(2, "keys"));
        let root = Seed::new(9);
        assert_ne!(root.derive("core", 0), root.derive("core", 1));
    }

    #[test]
    fn numbers_are_in_range_and_evenly_distributed() {
        let mut stream = Seed::new(3).stream("test");
        let mut seen = [0u32; 7];
        for _ in 0..7_000 {
            seen[stream.below(7) as usize] += 1;
        }
        assert!(seen.iter().all(|count| (800..1200).contains(count)), "{seen:?}");
        assert!((0..1000).all(|_| (5..=9).contains(&stream.between(5, 9))));
        assert!((0..1000).all(|_| (0.0..1.0).contains(&stream.unit())));
    }
}
