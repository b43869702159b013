//! Generates values that can be verified without storing what was written.
//!
//! A value contains its key and its *version*, a number that identifies the write. The other bytes are derived from those two numbers. The
//! check can therefore distinguish between a corrupted byte, a truncated value and the reply to another request. Values use only lower-case
//! letters, digits and punctuation, so that no value looks like a protocol keyword.

use crate::options::ValueSizes;

/// Values of at least this size contain their key and version. Shorter values depend only on the key.
pub(crate) const VERSIONED_VALUE_MIN: usize = 16;
/// A key or a version is encoded in this many characters. Each character holds six bits.
const NUMBER_CHARS: usize = 6;
/// The number of keys that six characters can encode.
pub(crate) const KEYS_MAX: u64 = 1 << (6 * NUMBER_CHARS);

const CHARS: &[u8; 64] = b"0123456789abcdefghijklmnopqrstuvwxyz-_.,:;!?()[]{}<>*+/=%&#@~^|$";

/// Returns the size of a value. The size is derived from the key and version, so that a reply can be checked without
/// storing what was written.
#[inline]
pub(crate) fn value_size(sizes: &ValueSizes, key: u64, version: u64) -> usize {
    let random = |bound: u64| scramble(scramble(key ^ 0x73_697a65).wrapping_add(version)) % bound;
    match sizes {
        ValueSizes::Fixed(size) => *size,
        ValueSizes::Range(min, max) => min + random((max - min) as u64 + 1) as usize,
        ValueSizes::Weighted(all) => {
            let sum = all.iter().map(|(_, weight)| u64::from(*weight)).sum();
            let mut left = random(sum);
            for (size, weight) in all.iter() {
                match left.checked_sub(u64::from(*weight)) {
                    Some(rest) => left = rest,
                    None => return *size,
                }
            }
            unreachable!("the random number is below the sum of all weights")
        }
    }
}

pub(crate) fn write_value(into: &mut Vec<u8>, key: u64, version: u64, value_size: usize) {
    let end = into.len() + value_size;
    let mut filler = filler(key, version, value_size);
    if value_size >= VERSIONED_VALUE_MIN {
        into.extend_from_slice(&encode(key)[..NUMBER_CHARS]);
        into.extend_from_slice(&encode(version)[..NUMBER_CHARS]);
    }
    while into.len() < end {
        let chunk = filler();
        let take = chunk.len().min(end - into.len());
        into.extend_from_slice(&chunk[..take]);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueCheck {
    Right,
    /// The length differs from the one that was written.
    WrongLength,
    /// An intact value of another key, which means that the reply belongs to another request.
    WrongKey,
    WrongBytes,
}

/// Checks that `value` could have been written to `key`.
pub(crate) fn check_value(value: &[u8], key: u64, sizes: &ValueSizes) -> ValueCheck {
    if !sizes.contains(value.len()) {
        return ValueCheck::WrongLength;
    }
    if value.len() < VERSIONED_VALUE_MIN {
        return if matches(value, 0, key, 0) { ValueCheck::Right } else { ValueCheck::WrongBytes };
    }
    match (decode(&value[..NUMBER_CHARS]), value_version(value)) {
        (Some(named), Some(version)) if matches(value, 2 * NUMBER_CHARS, named, version) => {
            match named == key {
                false => ValueCheck::WrongKey,
                true if value_size(sizes, key, version) != value.len() => ValueCheck::WrongLength,
                true => ValueCheck::Right,
            }
        }
        _ => ValueCheck::WrongBytes,
    }
}

/// Returns the version in a value, or `None` if the value does not contain one.
pub(crate) fn value_version(value: &[u8]) -> Option<u64> {
    if value.len() < VERSIONED_VALUE_MIN { None } else { decode(&value[NUMBER_CHARS..2 * NUMBER_CHARS]) }
}

/// Returns whether `value[from..]` matches the filler for this key and version.
fn matches(value: &[u8], from: usize, key: u64, version: u64) -> bool {
    let mut filler = filler(key, version, value.len());
    value[from..].chunks(8).all(|bytes| filler()[..bytes.len()] == *bytes)
}

/// Returns a generator of the *filler*, the pseudo-random characters that make up the rest of a value. Each call returns eight characters.
fn filler(key: u64, version: u64, value_size: usize) -> impl FnMut() -> [u8; 8] {
    let version = if value_size < VERSIONED_VALUE_MIN { 0 } else { version };
    let mut state = scramble(scramble(key).wrapping_add(version));
    move || {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        encode(scramble(state))
    }
}

/// Encodes the low 48 bits of `word` at six bits per character, lowest first.
fn encode(word: u64) -> [u8; 8] {
    core::array::from_fn(|at| CHARS[(word >> (6 * at)) as usize & 63])
}

fn decode(text: &[u8]) -> Option<u64> {
    text.iter().rev().try_fold(0, |sum, byte| Some(sum << 6 | u64::from(NUMBERS[*byte as usize]?)))
}

/// The inverse of `CHARS`.
const NUMBERS: [Option<u8>; 256] = {
    let mut values = [None; 256];
    let mut at = 0;
    while at < CHARS.len() {
        values[CHARS[at] as usize] = Some(at as u8);
        at += 1;
    }
    values
};

/// Mixes the bits of `z` with the finalizer of SplitMix64 (Steele, Lea, Flood 2014).
pub(super) fn scramble(mut z: u64) -> u64 {
    z = z.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_identifies_its_key() {
        for value_size in [1, 3, 8, 15, 16, 17, 32, 100, 4096] {
            let sizes = ValueSizes::Fixed(value_size);
            for key in [0, 1, 99_999, KEYS_MAX - 1] {
                let mut value = Vec::new();
                write_value(&mut value, key, 5, value_size);
                assert_eq!(value.len(), value_size);
                assert_eq!(check_value(&value, key, &sizes), ValueCheck::Right);
                assert_eq!(check_value(&value[1..], key, &sizes), ValueCheck::WrongLength);
                if value_size < 8 {
                    continue;
                }
                let other = check_value(&value, key ^ 1, &sizes);
                let named = value_size >= VERSIONED_VALUE_MIN;
                assert_eq!(other, if named { ValueCheck::WrongKey } else { ValueCheck::WrongBytes });
                for at in 0..value_size {
                    let mut changed = value.clone();
                    changed[at] = if changed[at] == b'a' { b'b' } else { b'a' };
                    assert_ne!(check_value(&changed, key, &sizes), ValueCheck::Right, "{value_size} {at}");
                }
            }
        }
    }

    #[test]
    fn a_value_cut_to_another_allowed_length_is_detected() {
        let sizes = ValueSizes::Range(16, 64);
        for key in 0..100 {
            let mut value = Vec::new();
            let size = value_size(&sizes, key, 5);
            write_value(&mut value, key, 5, size);
            assert_eq!(check_value(&value, key, &sizes), ValueCheck::Right);
            if size > 16 {
                assert_eq!(check_value(&value[..size - 1], key, &sizes), ValueCheck::WrongLength);
            }
        }
    }

    #[test]
    fn value_sizes_match_their_distribution() {
        let weighted = ValueSizes::Weighted([(32, 90), (4096, 10), (7, 0)].into());
        let long = (0..10_000).filter(|key| value_size(&weighted, *key, 1) == 4096).count();
        assert!((900..1100).contains(&long), "{long}");
        assert!(weighted.contains(32) && !weighted.contains(33) && !weighted.contains(7));
        let range = ValueSizes::Range(16, 19);
        for size in 16..=19 {
            let count = (0..10_000).filter(|version| value_size(&range, 5, *version) == size).count();
            assert!((2_300..2_700).contains(&count), "{size}: {count}");
        }
        assert_eq!((range.min(), range.max(), weighted.max()), (16, 19, 4096));
    }
}
