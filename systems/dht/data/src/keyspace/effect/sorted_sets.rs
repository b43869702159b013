//! The effects on sorted sets. The kind bytes 20..=31 are reserved for them.
//!
//! | kind | fields |
//! |---|---|
//! | 20, insert | an integer score as a zigzag varint, the member |
//! | 21, insert | the score as a little-endian IEEE 754 double, the member |
//! | 22, remove | the member |
//! | 23, remove a range | the first rank in ascending order, the number of elements |

use super::encoding::{Reader, write};
use crate::values::sorted_set::{Element, SortedSet};
use crate::values::{Collection, varint};

// These numbers are stored on disk, so they never change.
const INSERT_INTEGER: u8 = 20;
const INSERT_FLOAT: u8 = 21;
const REMOVE: u8 = 22;
const REMOVE_RANGE: u8 = 23;

/// The cursor value which indicates that a snapshot has written all elements of its copy.
const WRITTEN: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum SortedSetEffect<'a> {
    /// The member now has this score, whether or not it existed.
    Insert(Element<'a>),
    Remove(&'a [u8]),
    RemoveRange {
        first: u64,
        count: u64,
    },
}

/// `Eq` is valid because a score is never NaN.
impl Eq for SortedSetEffect<'_> {}

impl<'a> SortedSetEffect<'a> {
    #[inline]
    pub(super) fn write(&self, into: &mut Vec<u8>) {
        match *self {
            Self::Insert(Element { score, member }) => {
                let integer = score as i64;
                if integer as f64 == score {
                    write(&[INSERT_INTEGER], &[varint::zigzag(integer)], &[member], into);
                } else {
                    into.push(INSERT_FLOAT);
                    write(&score.to_le_bytes(), &[], &[member], into);
                }
            }
            Self::Remove(member) => write(&[REMOVE], &[], &[member], into),
            Self::RemoveRange { first, count } => write(&[REMOVE_RANGE], &[first, count], &[], into),
        }
    }

    pub(super) fn read(kind: u8, reader: &mut Reader<'a>) -> Option<Self> {
        match kind {
            INSERT_INTEGER => {
                let score = varint::unzigzag(reader.number()?) as f64;
                Some(Self::Insert(Element { score, member: reader.bytes()? }))
            }
            INSERT_FLOAT => {
                let score = f64::from_le_bytes(*reader.0.split_off(..size_of::<f64>())?.first_chunk()?);
                (!score.is_nan()).then_some(Self::Insert(Element { score, member: reader.bytes()? }))
            }
            REMOVE => Some(Self::Remove(reader.bytes()?)),
            REMOVE_RANGE => Some(Self::RemoveRange { first: reader.number()?, count: reader.number()? }),
            _ => None,
        }
    }
}

/// Writes a large sorted set to a snapshot in steps. `copy` is the snapshot's own copy of the value. Each call appends effects until `into`
/// has about `length_max` bytes. `cursor` is 0 in the first call. Returns whether the value is complete.
pub(crate) fn write_some(
    copy: &mut SortedSet,
    cursor: &mut u64,
    length_max: usize,
    into: &mut Vec<u8>,
) -> bool {
    if *cursor != WRITTEN {
        for element in copy.as_ref().iter().skip(*cursor as usize) {
            element.with_text(|element| SortedSetEffect::Insert(element).write(into));
            *cursor += 1;
            if into.len() >= length_max {
                return false;
            }
        }
        *cursor = WRITTEN;
    }
    // If the key has been deleted, the copy is the only owner of the elements. Freeing them all at once could stall the core, so the copy
    // is freed in steps too.
    !copy.free_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::effect::write_value;
    use crate::values::ValueRef;

    fn read<'a>(bytes: &mut &'a [u8]) -> Option<SortedSetEffect<'a>> {
        let mut reader = Reader(bytes);
        let effect = SortedSetEffect::read(reader.byte()?, &mut reader)?;
        *bytes = reader.0;
        Some(effect)
    }

    #[test]
    fn an_effect_is_read_as_written_and_a_truncated_one_is_invalid() {
        let scores = [0.0, -1.0, 0.1, 2_f64.powi(63), -(2_f64.powi(63)), 1e300, f64::NEG_INFINITY];
        let inserts = scores.map(|score| SortedSetEffect::Insert(Element { score, member: b"member" }));
        let removals =
            [SortedSetEffect::Remove(b"member"), SortedSetEffect::RemoveRange { first: 1, count: 200 }];
        for effect in inserts.into_iter().chain(removals) {
            let mut bytes = Vec::new();
            effect.write(&mut bytes);
            assert_eq!(read(&mut &bytes[..]), Some(effect));
            assert!((0..bytes.len()).all(|length| read(&mut &bytes[..length]).is_none()), "{effect:?}");
        }
        assert_eq!(read(&mut &[&[INSERT_FLOAT], &f64::NAN.to_le_bytes()[..], &[0]].concat()[..]), None);
    }

    #[test]
    fn a_snapshot_in_steps_has_the_same_effects_as_a_whole_one() {
        let mut set = SortedSet::default();
        for number in 0..3000_u32 {
            set.insert(Element { score: f64::from(number % 70) / 4.0, member: &number.to_le_bytes() }, 1);
        }
        let (mut whole, mut in_steps) = (Vec::new(), Vec::new());
        write_value(ValueRef::SortedSet(set.as_ref()), None, &mut whole);
        let mut cursor = 0;
        let steps = (0..)
            .take_while(|_| !write_some(&mut set, &mut cursor, in_steps.len() + 1000, &mut in_steps))
            .count();
        assert!(steps >= whole.len() / 1020 && in_steps == whole);
    }
}
