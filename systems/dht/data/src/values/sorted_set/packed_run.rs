//! A *run* stores consecutive elements of a sorted set in one buffer. A small set is a single run. In a large set, each leaf of the B+ tree
//! is a run.
//!
//! ```text
//! 1 byte            the number of elements
//! 2 bytes each      the offset at which each element ends, counted from the first element
//! for each element  its encoded score, then its member
//! ```
//!
//! The offsets allow binary search and iteration in both directions. Any bytes after the last element are spare capacity.

use super::score::{self, EncodedScore};
use crate::values::compact_name;
use core::ops::Range;

const HEADER: usize = 1;
const OFFSET: usize = size_of::<u16>();

/// A run without elements.
pub(super) const EMPTY: &[u8] = &[0; HEADER];

/// A member with its score, which is never NaN. The derived `PartialOrd` compares by score and then by member, as a sorted set does.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub struct Element<'a> {
    pub score: f64,
    pub member: &'a [u8],
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Run<'a> {
    ends: &'a [[u8; OFFSET]],
    elements: &'a [u8],
}

impl<'a> Run<'a> {
    #[inline]
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        let (ends, elements) = bytes[HEADER..].split_at(OFFSET * usize::from(bytes[0]));
        Self { ends: ends.as_chunks().0, elements }
    }

    #[inline]
    pub(super) fn len(self) -> usize {
        self.ends.len()
    }

    /// The length in bytes, without spare capacity.
    #[inline]
    pub(super) fn size(self) -> usize {
        HEADER + OFFSET * self.len() + self.start(self.len())
    }

    /// The length in bytes that the run would have with this element added.
    #[inline]
    pub(super) fn size_with(self, score: &EncodedScore, member: &[u8]) -> usize {
        self.size() + OFFSET + score.as_bytes().len() + member.len()
    }

    #[inline]
    fn start(self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |previous| usize::from(u16::from_le_bytes(self.ends[previous])))
    }

    #[inline(always)]
    pub(super) fn get(self, index: usize) -> Element<'a> {
        let start = self.start(index);
        let member = &self.elements[start + score::length(self.elements[start])..self.start(index + 1)];
        Element { score: score::decode(&self.elements[start..]), member }
    }

    /// Returns the index of a member, by linear search.
    #[inline]
    pub(super) fn position(self, member: &[u8]) -> Option<usize> {
        let mut start = 0;
        self.ends.iter().position(|end| {
            let end = usize::from(u16::from_le_bytes(*end));
            let other = &self.elements[start + score::length(self.elements[start])..end];
            start = end;
            compact_name::is_same(other, member)
        })
    }

    /// Returns the number of leading elements for which `is_before` holds, by binary search.
    #[inline]
    pub(super) fn partition_point(self, is_before: impl Fn(Element<'a>) -> bool) -> usize {
        partition_point(self.len(), |index| is_before(self.get(index)))
    }
}

/// Returns the first index below `len` for which `is_before` is false, or else `len`.
#[inline]
pub(super) fn partition_point(len: usize, is_before: impl Fn(usize) -> bool) -> usize {
    let (mut low, mut high) = (0, len);
    while low < high {
        let middle = (low + high) / 2;
        (low, high) = if is_before(middle) { (middle + 1, high) } else { (low, middle) };
    }
    low
}

/// Encodes as many of the ascending `elements` as fit into a run of `size_max` bytes.
pub(super) fn encode(elements: &[Element<'_>], size_max: usize) -> Vec<u8> {
    let mut run = Vec::with_capacity(size_max);
    let mut bodies = Vec::with_capacity(size_max);
    run.extend_from_slice(EMPTY);
    for Element { score, member } in elements.iter().take(u8::MAX.into()) {
        let score = EncodedScore::new(*score);
        if run.len() + OFFSET + bodies.len() + score.as_bytes().len() + member.len() > size_max {
            break;
        }
        bodies.extend_from_slice(score.as_bytes());
        bodies.extend_from_slice(member);
        run.extend_from_slice(&(bodies.len() as u16).to_le_bytes());
        run[0] += 1;
    }
    run.append(&mut bodies);
    run
}

/// Inserts an element into a run whose buffer has at least [`Run::size_with`] bytes.
#[inline]
pub(super) fn insert(bytes: &mut [u8], index: usize, score: &EncodedScore, member: &[u8]) {
    let run = Run::new(bytes);
    let (len, size, start) = (run.len(), run.size(), run.start(index));
    let score = score.as_bytes();
    let length = score.len() + member.len();
    let offset_at = HEADER + OFFSET * index;
    let element_at = HEADER + OFFSET * len + start;
    bytes.copy_within(element_at..size, element_at + OFFSET + length);
    bytes.copy_within(offset_at..element_at, offset_at + OFFSET);
    bytes[element_at + OFFSET..][..score.len()].copy_from_slice(score);
    bytes[element_at + OFFSET + score.len()..][..member.len()].copy_from_slice(member);
    bytes[offset_at..][..OFFSET].copy_from_slice(&(start as u16).to_le_bytes());
    bytes[0] += 1;
    shift_offsets(bytes, index, length as u16);
}

/// Removes the elements with these indexes. Returns the new [size](Run::size).
#[inline]
pub(super) fn remove(bytes: &mut [u8], indexes: Range<usize>) -> usize {
    let run = Run::new(bytes);
    let (size, first) = (run.size(), HEADER + OFFSET * run.len());
    let gap = first + run.start(indexes.start)..first + run.start(indexes.end);
    let freed_offsets = OFFSET * indexes.len();
    bytes.copy_within(HEADER + OFFSET * indexes.end..gap.start, HEADER + OFFSET * indexes.start);
    bytes.copy_within(gap.end..size, gap.start - freed_offsets);
    bytes[0] -= indexes.len() as u8;
    shift_offsets(bytes, indexes.start, (gap.len() as u16).wrapping_neg());
    size - freed_offsets - gap.len()
}

/// Appends the elements of `other` to the run in `bytes`. The buffer must have room for both runs.
pub(super) fn append(bytes: &mut [u8], other: Run<'_>) {
    let run = Run::new(bytes);
    let (len, size, length) = (run.len(), run.size(), run.start(run.len()));
    let (offsets, elements) = (other.ends.as_flattened(), &other.elements[..other.start(other.len())]);
    let first = HEADER + OFFSET * len;
    bytes.copy_within(first..size, first + offsets.len());
    bytes[first..][..offsets.len()].copy_from_slice(offsets);
    bytes[size + offsets.len()..][..elements.len()].copy_from_slice(elements);
    bytes[0] += other.len() as u8;
    shift_offsets(bytes, len, length as u16);
}

/// Adds `by` to the offsets from the index `first` on, with wrap-around.
#[inline]
fn shift_offsets(bytes: &mut [u8], first: usize, by: u16) {
    let offsets = HEADER + OFFSET * first..HEADER + OFFSET * usize::from(bytes[0]);
    for end in bytes[offsets].as_chunks_mut().0 {
        *end = u16::from_le_bytes(*end).wrapping_add(by).to_le_bytes();
    }
}
