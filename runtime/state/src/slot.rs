//! Keys are divided into 16,384 slots, which are the unit of migration, replication, counting and scanning. The mapping
//! is the same as in Redis Cluster, so ordinary cluster clients compute the same slots. A client can put several keys
//! into one slot by giving them the same hash tag.

use crate::hash::crc16;

/// A slot number below [`Slot::COUNT`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Slot(u16);

impl Slot {
    /// The number of slots, as in Redis Cluster.
    pub const COUNT: usize = 16_384;

    /// Returns the slot with this number, or `None` if the number is not below [`Slot::COUNT`].
    #[must_use]
    #[inline]
    pub const fn new(number: u16) -> Option<Self> {
        if (number as usize) < Self::COUNT { Some(Self(number)) } else { None }
    }

    /// Returns the slot of a key, which is the CRC of its [hash tag](hash_tag) modulo [`Slot::COUNT`].
    #[must_use]
    pub fn of(key: &[u8]) -> Self {
        Self(crc16(hash_tag(key)) % Self::COUNT as u16)
    }

    /// Returns the slot number.
    #[must_use]
    pub const fn number(self) -> u16 {
        self.0
    }

    /// Returns the slot number as an index.
    #[must_use]
    #[inline]
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// Iterates over all slots in order.
    pub fn all() -> impl ExactSizeIterator<Item = Self> + DoubleEndedIterator + Clone {
        (0..Self::COUNT as u16).map(Self)
    }
}

/// A set of slots. It is a 2 KiB bitmap, so lookups rarely miss the cache.
#[derive(Clone, Debug)]
pub struct SlotSet(Box<[u64; Slot::COUNT / 64]>);

impl SlotSet {
    /// Returns the set of the slots whose numbers are in `ranges`. For long ranges, this is much faster than collecting the slots.
    ///
    /// # Panics
    /// If a number is not below [`Slot::COUNT`].
    #[must_use]
    pub fn from_ranges(ranges: impl IntoIterator<Item = core::ops::RangeInclusive<u16>>) -> Self {
        let mut bits = Box::new([0; Slot::COUNT / 64]);
        for range in ranges {
            for word in range.start() / 64..=range.end() / 64 {
                let skipped_low = range.start().saturating_sub(word * 64);
                let skipped_high = (word * 64 + 63).saturating_sub(*range.end());
                bits[usize::from(word)] |= (u64::MAX << skipped_low) & (u64::MAX >> skipped_high);
            }
        }
        Self(bits)
    }

    /// Returns whether the set contains `slot`.
    #[must_use]
    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.0[slot.index() / 64] >> (slot.index() % 64) & 1 == 1
    }

    /// Returns the set as a bitmap. The first slot is the lowest bit of the first word.
    #[must_use]
    pub fn as_words(&self) -> &[u64; Slot::COUNT / 64] {
        &self.0
    }
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<T: IntoIterator<Item = Slot>>(slots: T) -> Self {
        let mut bits = Box::new([0; Slot::COUNT / 64]);
        slots.into_iter().for_each(|slot| bits[slot.index() / 64] |= 1 << (slot.index() % 64));
        Self(bits)
    }
}

/// Returns the part of a key that determines its slot. This is the text between the first `{` and the next `}`. If the key has no such
/// braces, or nothing is between them, the whole key is returned (Redis Cluster specification, "Hash tags").
#[must_use]
pub fn hash_tag(key: &[u8]) -> &[u8] {
    let Some(open) = find(b'{', key) else { return key };
    let inner = &key[open + 1..];
    match inner.iter().position(|byte| *byte == b'}') {
        None | Some(0) => key,
        Some(close) => &inner[..close],
    }
}

/// Returns the position of the first `wanted` byte. It checks eight bytes at a time, because most keys have no tag and
/// must be scanned completely (Hacker's Delight, "Find First 0-Byte").
fn find(wanted: u8, bytes: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    const HIGHS: u64 = ONES << 7;
    let (words, _) = bytes.as_chunks::<8>();
    let holds = |word: &&[u8; 8]| {
        let differing = u64::from_ne_bytes(**word) ^ (ONES * u64::from(wanted));
        differing.wrapping_sub(ONES) & !differing & HIGHS != 0
    };
    let from = words.iter().take_while(|word| !holds(word)).count() * 8;
    bytes[from..].iter().position(|byte| *byte == wanted).map(|at| from + at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_of_keys_match_redis_cluster() {
        #[track_caller]
        fn check(key: &str, expected: u16) {
            assert_eq!(Slot::of(key.as_bytes()).number(), expected, "{key}");
        }
        check("", 0);
        check("123456789", 0x31C3);
        check("foo", 12_182);
        check("bar", 5_061);
        check("hello", 866);
    }

    #[test]
    fn hash_tag_is_the_text_in_the_first_braces_unless_it_is_empty() {
        #[track_caller]
        fn check(key: &str, expected: &str) {
            assert_eq!(hash_tag(key.as_bytes()), expected.as_bytes(), "{key}");
        }
        check("{user1000}.following", "user1000");
        check("foo{}{bar}", "foo{}{bar}");
        check("foo{{bar}}zap", "{bar");
        check("foo{bar}{zap}", "bar");
        check("foo{bar", "foo{bar");
        check("foo}bar{", "foo}bar{");
        check("}{a}", "a");
        check("a key of some length{and}more", "and");
        check("\u{7b7b}{x}", "x");
    }

    #[test]
    fn find_returns_the_first_occurrence() {
        for len in 0..40 {
            for wanted in [0, b'{', 0x7a, 0x7c, 0x80, 0xfb, 0xff] {
                let bytes: Vec<u8> = (0..len).map(|at: u8| at.wrapping_mul(37) ^ wanted ^ 0x81).collect();
                for at in 0..bytes.len() {
                    let mut with = bytes.clone();
                    with[at] = wanted;
                    assert_eq!(find(wanted, &with), with.iter().position(|byte| *byte == wanted));
                }
                assert_eq!(find(wanted, &bytes), bytes.iter().position(|byte| *byte == wanted));
            }
        }
    }

    #[test]
    fn slot_set_contains_exactly_the_collected_slots() {
        let is_in = |slot: &Slot| slot.number() % 7 == 3 || slot.number() > 16_380;
        let set: SlotSet = Slot::all().filter(is_in).collect();
        assert!(Slot::all().all(|slot| set.contains(slot) == is_in(&slot)));
    }

    #[test]
    fn slot_set_contains_exactly_the_slots_of_its_ranges() {
        let ranges = [0..=0, 5..=9, 63..=64, 128..=191, 200..=1000, 16_000..=16_383];
        let set = SlotSet::from_ranges(ranges.clone());
        for slot in Slot::all() {
            assert_eq!(set.contains(slot), ranges.iter().any(|range| range.contains(&slot.number())));
        }
    }

    #[test]
    fn out_of_range_slot_number_is_rejected() {
        assert_eq!(Slot::new(16_384), None);
        assert_eq!(Slot::new(16_383), Slot::all().next_back());
        assert_eq!(Slot::all().len(), Slot::COUNT);
    }
}
