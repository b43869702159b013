//! The chunks of a list.
//!
//! A chunk holds the bodies of its [`Element`]s, with a one-byte *link* between neighbours and at both ends. Each element has a one-byte
//! mark, which is needed to decode its body. A link is the XOR of the marks of the two elements next to it, where a missing element at
//! either end counts as 0. A reader that knows one mark can compute the next, so one byte per element suffices to read a chunk from either
//! end.

use super::End;
use crate::values::block_size::{ARC_OVERHEAD, size_class};
use crate::values::element::Element;
use smallvec::SmallVec;
use std::sync::Arc;

/// The maximum size of a chunk, in bytes. A longer element has a chunk of its own.
pub(super) const CHUNK_BYTES_MAX: usize = 4096;
/// The smallest step by which the buffer of a chunk grows, in bytes.
pub(super) const CAPACITY_STEP: usize = 64;
/// The bytes that a chunk costs besides its buffer.
const CHUNK_OVERHEAD: usize = size_of::<Arc<Chunk>>() + ARC_OVERHEAD + size_of::<Chunk>();

const VALID: &str = "a stored element is valid";

/// Iterates over encoded elements.
#[derive(Clone, Debug)]
pub(super) struct Elements<'a> {
    /// The remaining bodies, with the links between and around them.
    pub(super) bytes: &'a [u8],
    /// The marks of the elements before and after `bytes`.
    before: u8,
    after: u8,
}

impl<'a> Elements<'a> {
    #[inline]
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, before: 0, after: 0 }
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        let (link, rest) = self.bytes.split_first().filter(|(_, rest)| !rest.is_empty())?;
        self.bytes = rest;
        self.before ^= link;
        Some(Element::take_first(self.before, &mut self.bytes))
    }
}

impl DoubleEndedIterator for Elements<'_> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        let (link, rest) = self.bytes.split_last().filter(|(_, rest)| !rest.is_empty())?;
        self.bytes = rest;
        self.after ^= link;
        Some(Element::take_last(self.after, &mut self.bytes))
    }
}

/// Some consecutive elements, which occupy `buffer[start..end]`.
#[derive(Clone, Debug, Default)]
pub(super) struct Chunk {
    pub(super) buffer: Box<[u8]>,
    pub(super) start: u32,
    pub(super) end: u32,
    pub(super) len: usize,
}

/// The bytes that an element adds to a chunk: its body and one link.
#[inline]
pub(super) fn encoded_length(element: Element<'_>) -> usize {
    element.measure().1 + 1
}

impl Chunk {
    #[inline]
    pub(super) fn elements(&self) -> Elements<'_> {
        Elements::new(&self.buffer[self.start as usize..self.end as usize])
    }

    /// The used bytes. They include the first link, even if the chunk has no buffer yet.
    #[inline]
    pub(super) fn size(&self) -> usize {
        (self.end - self.start).max(1) as usize
    }

    pub(super) fn cost(&self) -> usize {
        self.buffer.len() + CHUNK_OVERHEAD
    }

    #[inline]
    pub(super) fn has_room(&self, element: Element<'_>, size_max: usize) -> bool {
        self.len == 0 || self.size() + encoded_length(element) <= size_max
    }

    #[inline]
    pub(super) fn push(&mut self, end: End, element: Element<'_>) {
        let length = encoded_length(element);
        let free =
            if end == End::Front { self.start as usize } else { self.buffer.len() - self.end as usize };
        if free < length {
            self.make_room(end, length);
        }
        let (body, inner_link, outer_link) = match end {
            End::Front => {
                self.start -= length as u32;
                let start = self.start as usize;
                (start + 1, start + length, start)
            }
            End::Back => {
                let old_end = self.end as usize;
                self.end += length as u32;
                (old_end, old_end - 1, old_end + length - 1)
            }
        };
        let (mark, body_length) = element.measure();
        self.buffer[inner_link] ^= mark;
        self.buffer[outer_link] = mark;
        element.write_body(&mut self.buffer[body..body + body_length]);
        self.len += 1;
    }

    /// Moves the elements to a new buffer that has at least `length` free bytes at `end`.
    fn make_room(&mut self, end: End, length: usize) {
        let needed = self.size() + length;
        let capacity = if needed > CHUNK_BYTES_MAX {
            needed
        } else {
            size_class(needed.next_multiple_of(CAPACITY_STEP))
        };
        self.resize(end, capacity);
    }

    /// Moves the elements to a new buffer whose free bytes are at `end`.
    pub(super) fn resize(&mut self, end: End, capacity: usize) {
        assert!(u32::try_from(capacity).is_ok(), "an element is shorter than 4 GiB");
        let used = self.size();
        let start = if end == End::Front { capacity - used } else { 0 };
        let mut buffer = vec![0; capacity].into_boxed_slice();
        let bytes = self.elements().bytes;
        buffer[start..start + bytes.len()].copy_from_slice(bytes);
        *self = Self { buffer, start: start as u32, end: (start + used) as u32, len: self.len };
    }

    /// Returns a chunk with the elements of two chunks, neither of which is empty.
    pub(super) fn followed_by(&self, other: &Self) -> Self {
        let (first, second) = (self.elements().bytes, other.elements().bytes);
        // The last link of this chunk and the first link of the other become one link.
        let (link, used) = (first.len() - 1, first.len() + second.len() - 1);
        let mut buffer = vec![0; size_class(used)].into_boxed_slice();
        buffer[..first.len()].copy_from_slice(first);
        buffer[link..used].copy_from_slice(second);
        buffer[link] ^= first[link];
        Self { buffer, start: 0, end: used as u32, len: self.len + other.len }
    }

    /// Returns a copy in which `element`, if any, replaces `removed` elements at `offset`. The other elements are copied without being
    /// encoded again.
    fn spliced(&self, offset: usize, removed: usize, element: Option<Element<'_>>) -> Self {
        let mut rest = self.elements();
        rest.by_ref().take(offset).for_each(drop);
        let head = &self.elements().bytes[..self.size() - rest.bytes.len()];
        let mut previous = rest.before;
        rest.by_ref().take(removed).for_each(drop);
        let tail_at = head.len() + element.map_or(0, encoded_length);
        let used = tail_at + rest.bytes.len();
        let mut buffer = vec![0; size_class(used)].into_boxed_slice();
        buffer[..head.len()].copy_from_slice(head);
        if let Some(element) = element {
            let (mark, _) = element.measure();
            buffer[head.len()] = core::mem::replace(&mut previous, mark) ^ mark;
            element.write_body(&mut buffer[head.len() + 1..tail_at]);
        }
        buffer[tail_at..used].copy_from_slice(rest.bytes);
        buffer[tail_at] ^= rest.before ^ previous;
        Self { buffer, start: 0, end: used as u32, len: self.len + usize::from(element.is_some()) - removed }
    }

    /// Like [`spliced`](Self::spliced), but returns several chunks if the elements do not fit into one.
    pub(super) fn spliced_or_split(&self, offset: usize, removed: usize, element: Element<'_>) -> Vec<Self> {
        let freed = || self.elements().skip(offset).take(removed).map(encoded_length).sum::<usize>();
        if self.has_room(element, CHUNK_BYTES_MAX) || self.has_room(element, CHUNK_BYTES_MAX + freed()) {
            return vec![self.spliced(offset, removed, Some(element))];
        }
        let elements =
            self.elements().take(offset).chain([element]).chain(self.elements().skip(offset + removed));
        let mut new = vec![Self::default()];
        for (position, element) in elements.enumerate() {
            // The chunk is split evenly, so that repeated insertions do not leave a trail of tiny chunks.
            let is_middle = removed == 0 && position == self.len.div_ceil(2);
            if is_middle || new.last().is_some_and(|last| !last.has_room(element, CHUNK_BYTES_MAX)) {
                new.push(Self::default());
            }
            new.last_mut().expect("there is a chunk").push(End::Back, element);
        }
        new
    }

    /// Returns a copy without the first `count_max` elements from `end` that equal `element`, or `None` if no element does.
    pub(super) fn without(&self, end: End, count_max: usize, element: Element<'_>) -> Option<Self> {
        let matches = self.elements().enumerate().filter(|(_, other)| other.equals(element));
        let found_max = if end == End::Front { count_max } else { usize::MAX };
        let offsets: SmallVec<usize, 2> = matches.map(|(offset, _)| offset).take(found_max).collect();
        match &offsets[offsets.len().saturating_sub(count_max)..] {
            [] => None,
            [offset] => Some(self.spliced(*offset, 1, None)),
            doomed => {
                let mut copy = Self::default();
                let kept =
                    self.elements().enumerate().filter(|(offset, _)| doomed.binary_search(offset).is_err());
                kept.for_each(|(_, other)| copy.push(End::Back, other));
                Some(copy)
            }
        }
    }

    pub(super) fn remove(&mut self, end: End, count: usize) {
        let mut elements = self.elements();
        if end == End::Front {
            elements.nth(count - 1).expect(VALID);
            let Elements { bytes, before, .. } = elements;
            self.start = self.end - bytes.len() as u32;
            self.buffer[self.start as usize] ^= before;
        } else {
            elements.nth_back(count - 1).expect(VALID);
            let Elements { bytes, after, .. } = elements;
            self.end = self.start + bytes.len() as u32;
            self.buffer[self.end as usize - 1] ^= after;
        }
        self.len -= count;
    }
}
