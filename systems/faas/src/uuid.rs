//! UUIDs: the ids of functions, tasks and workers.

use core::fmt;
use core::hash::{BuildHasherDefault, Hasher};
use machine::Rng;
use std::collections::HashMap;

/// The ID of a function, task or worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub u128);

impl Uuid {
    /// Returns a random version 4 UUID (RFC 9562).
    pub(crate) fn random(rng: &mut Rng) -> Self {
        let drawn = u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64());
        let version = drawn & !(0xf << 76) | 0x4 << 76;
        Self(version & !(0x3 << 62) | 0x2 << 62)
    }

    /// Parses an ID. Hyphens, braces and a URN prefix are optional.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.strip_prefix("urn:").unwrap_or(text);
        let text = text.strip_prefix("uuid:").unwrap_or(text).trim_matches(['{', '}']);
        let (mut value, mut digits) = (0u128, 0);
        for letter in text.chars().filter(|letter| *letter != '-') {
            value = value << 4 | u128::from(letter.to_digit(16)?);
            digits += 1;
            if digits > 32 {
                return None;
            }
        }
        (digits == 32).then_some(Self(value))
    }

    /// Formats the ID as 8-4-4-4-12 lowercase hexadecimal digits.
    pub(crate) fn text(self) -> [u8; 36] {
        let mut text = [b'-'; 36];
        let mut digit = 0;
        for (at, letter) in text.iter_mut().enumerate() {
            if !matches!(at, 8 | 13 | 18 | 23) {
                let value = (self.0 >> (124 - 4 * digit)) as usize & 15;
                *letter = b"0123456789abcdef"[value];
                digit += 1;
            }
        }
        text
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(core::str::from_utf8(&self.text()).unwrap_or_default())
    }
}

/// A map keyed by IDs.
pub(crate) type UuidMap<V> = HashMap<Uuid, V, BuildHasherDefault<UuidHasher>>;

/// A deterministic hasher. It mixes all bits, because clients may choose IDs that are not random.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UuidHasher(u64);

impl Hasher for UuidHasher {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }
    fn write_u64(&mut self, word: u64) {
        // The factor is 2^64 divided by the golden ratio. Folding the product lets high bits affect low bits.
        let product = u128::from(self.0 ^ word) * 0x9e37_79b9_7f4a_7c15;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }
    fn write_u128(&mut self, id: u128) {
        self.write_u64(id as u64);
        self.write_u64((id >> 64) as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    #[test]
    fn consecutive_ids_spread_over_the_buckets() {
        use core::hash::BuildHasher as _;
        for shift in (0..=112).step_by(8) {
            let hash = |number: u128| BuildHasherDefault::<UuidHasher>::new().hash_one(Uuid(number << shift));
            let buckets: std::collections::BTreeSet<u64> =
                (0..4096).map(|number| hash(number) % 4096).collect();
            assert!(buckets.len() > 1024, "{} buckets with shift {shift}", buckets.len());
        }
    }

    #[test]
    fn random_id_is_a_version_4_uuid_and_round_trips() {
        let mut rng = Seed::new(1).stream("ids");
        for _ in 0..1000 {
            let id = Uuid::random(&mut rng);
            let text = id.to_string();
            assert_eq!((&text[14..15], text.len()), ("4", 36));
            assert!("89ab".contains(&text[19..20]), "{text}");
            for form in [text.clone(), text.replace('-', ""), text.to_uppercase(), format!("urn:uuid:{text}")]
            {
                assert_eq!(Uuid::parse(&form), Some(id), "{form}");
            }
        }
        for text in
            ["", "7", "not-a-uuid", "0000000000000000000000000000000", "g0000000-0000-4000-8000-000000000000"]
        {
            assert_eq!(Uuid::parse(text), None, "{text}");
        }
    }
}
