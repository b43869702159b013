//! Formats key names and picks the key of each operation. Skewed distributions use rejection-inversion sampling instead
//! of a table, so the setup cost does not depend on the number of keys.

use crate::options::{KeyChoice, OperationKind};
use core::fmt::NumBuffer;
use machine::Rng;

/// A prime near 2^63 / golden ratio. A key's *rank* is its position in the order of popularity. A rank is converted to a key by multiplying
/// it by this number, modulo the number of keys, so that the most popular keys are not adjacent.
const SCATTER: u64 = 5_700_357_409_661_599_241;

/// Appends the name of a key: `k` and its number, padded with zeros to at least `key_size` bytes.
pub(crate) fn write_key(into: &mut Vec<u8>, key: u64, key_size: usize) {
    let mut buffer = NumBuffer::new();
    let digits = key.format_into(&mut buffer);
    into.push(b'k');
    let zeros = key_size.saturating_sub(digits.len() + 1);
    into.resize(into.len() + zeros, b'0');
    into.extend_from_slice(digits.as_bytes());
}

/// Returns the length of the longest unpadded key name. With this key size or a larger one, all names have the same length.
pub(crate) fn key_size_min(keys: u64) -> usize {
    1 + (keys.max(1) - 1).format_into(&mut NumBuffer::new()).len()
}

#[derive(Clone, Debug)]
pub(crate) struct KeyPicker {
    keys: u64,
    choice: KeyChoice,
    zipf: Zipf,
    own: OwnKeys,
}

/// The keys that one core cycles through: every `cores`th key, starting at key `core`.
#[derive(Clone, Debug)]
struct OwnKeys {
    core: u64,
    cores: u64,
    count: u64,
    next: u64,
}

impl OwnKeys {
    fn new(keys: u64, core: u16, cores: u16) -> Self {
        let (core, cores) = (u64::from(core) % keys, u64::from(cores));
        Self { core, cores, count: (keys - core).div_ceil(cores), next: 0 }
    }

    fn take(&mut self) -> u64 {
        self.next = (self.next + 1) % self.count;
        self.taken(0)
    }

    /// Returns the key that `take` returned `ago` calls before its most recent call.
    fn taken(&self, ago: u64) -> u64 {
        self.core + (self.next + 2 * self.count - 1 - ago) % self.count * self.cores
    }
}

impl KeyPicker {
    pub(crate) fn new(choice: KeyChoice, keys: u64, core: u16, cores: u16) -> Self {
        let own = OwnKeys::new(keys, core, cores);
        let zipf = match choice {
            KeyChoice::Zipfian { theta } => Zipf::new(keys, theta),
            KeyChoice::Latest { theta } => Zipf::new(own.count, theta),
            KeyChoice::Uniform | KeyChoice::HotSpot { .. } | KeyChoice::Sequential => Zipf::new(1, 1.0),
        };
        Self { keys, choice, zipf, own }
    }

    #[inline]
    pub(crate) fn draw(&mut self, kind: OperationKind, rng: &mut Rng) -> u64 {
        match self.choice {
            KeyChoice::Uniform => rng.below(self.keys),
            KeyChoice::Zipfian { .. } => key_of_rank(self.zipf.draw(rng), self.keys),
            KeyChoice::HotSpot { keys, operations } => {
                let hot = (self.keys * u64::from(keys) / 100).max(1);
                match rng.below(100) < u64::from(operations) {
                    true => rng.below(hot),
                    false if hot == self.keys => rng.below(self.keys),
                    false => hot + rng.below(self.keys - hot),
                }
            }
            KeyChoice::Latest { .. } if kind != OperationKind::Set => self.own.taken(self.zipf.draw(rng)),
            KeyChoice::Latest { .. } | KeyChoice::Sequential => self.own.take(),
        }
    }
}

/// Maps each rank to a distinct key. The keys are distinct because modular multiplication is a bijection if the factor is coprime to the
/// modulus.
fn key_of_rank(rank: u64, keys: u64) -> u64 {
    if keys.is_multiple_of(SCATTER) {
        return rank;
    }
    (u128::from(rank) * u128::from(SCATTER) % u128::from(keys)) as u64
}

/// Samples ranks from 0 upwards, where rank r has a probability proportional to 1 / (r + 1)^theta. The sampler uses
/// rejection-inversion (Hörmann and Derflinger, ACM TOMACS 6(3), 1996), which needs no table and rejects fewer than one
/// draw in ten.
#[derive(Clone, Debug)]
struct Zipf {
    count: f64,
    theta: f64,
    area_first: f64,
    area_all: f64,
    squeeze: f64,
}

impl Zipf {
    fn new(count: u64, theta: f64) -> Self {
        let count = count as f64;
        let mut zipf = Self { count, theta, area_first: 0.0, area_all: 0.0, squeeze: 0.0 };
        zipf.area_first = zipf.area(1.5) - 1.0;
        zipf.area_all = zipf.area(count + 0.5);
        zipf.squeeze = 2.0 - zipf.inverse(zipf.area(2.5) - zipf.height(2.0));
        zipf
    }

    fn draw(&self, rng: &mut Rng) -> u64 {
        loop {
            let area = self.area_all + rng.unit() * (self.area_first - self.area_all);
            let x = self.inverse(area);
            let rank = (x + 0.5).floor().clamp(1.0, self.count);
            if rank - x <= self.squeeze || area >= self.area(rank + 0.5) - self.height(rank) {
                return rank as u64 - 1;
            }
        }
    }

    fn height(&self, x: f64) -> f64 {
        (-self.theta * x.ln()).exp()
    }

    /// Returns the integral of `height` from 1 to `x`.
    fn area(&self, x: f64) -> f64 {
        let log = x.ln();
        let scaled = (1.0 - self.theta) * log;
        let ratio = if scaled.abs() > 1e-8 { scaled.exp_m1() / scaled } else { 1.0 + scaled / 2.0 };
        ratio * log
    }

    fn inverse(&self, area: f64) -> f64 {
        let scaled = (area * (1.0 - self.theta)).max(-1.0);
        let ratio = if scaled.abs() > 1e-8 { scaled.ln_1p() / scaled } else { 1.0 - scaled / 2.0 };
        (ratio * area).exp()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    const DRAWS: usize = 200_000;

    fn counts(choice: KeyChoice, keys: u64) -> Vec<u64> {
        let mut rng = Seed::new(3).stream("keys");
        let mut drawn = KeyPicker::new(choice, keys, 0, 1);
        let mut counts = vec![0; keys as usize];
        (0..DRAWS).for_each(|_| counts[drawn.draw(OperationKind::Get, &mut rng) as usize] += 1);
        counts
    }

    #[test]
    fn zipfian_key_frequencies_match_the_distribution() {
        for theta in [0.5, 0.99, 1.0, 1.2, 2.0] {
            let keys = 1000;
            let mut counts = counts(KeyChoice::Zipfian { theta }, keys);
            counts.sort_unstable_by(|a, b| b.cmp(a));
            let weight = |rank: usize| (rank as f64 + 1.0).powf(-theta);
            let sum: f64 = (0..keys as usize).map(weight).sum();
            for rank in [0, 1, 2, 9] {
                let expected = DRAWS as f64 * weight(rank) / sum;
                let off = (counts[rank] as f64 - expected).abs() / expected.sqrt();
                assert!(off < 6.0, "{theta} {rank}: {} of {expected:.0}", counts[rank]);
            }
        }
    }

    #[test]
    fn scattering_maps_ranks_to_keys_one_to_one() {
        for keys in [1, 2, 10, 97, 1000, 4096] {
            let mut all: Vec<u64> = (0..keys).map(|rank| key_of_rank(rank, keys)).collect();
            all.sort_unstable();
            assert_eq!(all, (0..keys).collect::<Vec<_>>());
        }
        assert!(key_of_rank(1, 1 << 36).abs_diff(key_of_rank(0, 1 << 36)) > 1 << 20);
    }

    #[test]
    fn hot_keys_get_the_configured_share_of_operations() {
        let counts = counts(KeyChoice::HotSpot { keys: 10, operations: 90 }, 1000);
        let hot: u64 = counts[..100].iter().sum();
        assert!((178_500..181_500).contains(&hot), "{hot}");
        assert!(counts.iter().all(|count| *count > 0));
    }

    #[test]
    fn every_core_goes_through_its_own_keys_in_turn() {
        let mut rng = Seed::new(3).stream("keys");
        let mut drawn = |core, kind, count| {
            let mut keys = KeyPicker::new(KeyChoice::Sequential, 7, core, 3);
            (0..count).map(|_| keys.draw(kind, &mut rng)).collect::<Vec<_>>()
        };
        assert_eq!(drawn(0, OperationKind::Get, 4), [0, 3, 6, 0]);
        assert_eq!(drawn(1, OperationKind::Get, 3), [1, 4, 1]);
    }

    #[test]
    fn the_latest_key_is_read_most_often() {
        let mut rng = Seed::new(3).stream("keys");
        let mut keys = KeyPicker::new(KeyChoice::Latest { theta: 1.2 }, 100, 0, 1);
        for _ in 0..250 {
            keys.draw(OperationKind::Set, &mut rng);
        }
        let mut counts = [0; 100];
        (0..10_000).for_each(|_| counts[keys.draw(OperationKind::Get, &mut rng) as usize] += 1);
        let most_read = (0..100).max_by_key(|key| counts[*key]);
        assert_eq!(most_read, Some(49), "250 sequential writes to 100 keys should end at key 49");
        assert!(counts[49] > counts[48] && counts[48] > counts[40]);
    }

    #[test]
    fn key_names_have_equal_length() {
        let name = |key, size| {
            let mut text = Vec::new();
            write_key(&mut text, key, size);
            String::from_utf8(text).unwrap()
        };
        assert_eq!(name(123, 16), "k000000000000123");
        assert_eq!(name(0, 2), "k0");
        assert_eq!(key_size_min(100_000), 6);
        assert_eq!(name(99_999, 6).len(), 6);
        assert_eq!(key_size_min(1), 2);
    }
}
