//! Lists: a queue of copy-on-write chunks. A short list is packed, which means that it is stored as the bytes of one chunk.

mod chunk;

use crate::values::block_size::BlockSize;
use crate::values::element::Element;
use crate::values::{Collection, Type};
use chunk::{CAPACITY_STEP, CHUNK_BYTES_MAX, Chunk, Elements, encoded_length};
use state::table::{Object, Relocator};
use std::collections::VecDeque;
use std::sync::Arc;

/// The maximum size of a packed list, in bytes. The limit is low because every change copies the whole packed list.
const PACKED_BYTES_MAX: usize = 1024;
/// In a list with fewer chunks than this, a chunk's buffer grows in small steps. In a longer list the unused bytes hardly matter, so a new
/// chunk is allocated at its full size.
const GROWING_CHUNKS_MAX: usize = 8;
/// A chunk that grows in small steps takes no more short elements once it has this many bytes. Above this size, the allocator's size
/// classes are so far apart that rounding up wastes more memory than starting another chunk.
const GROWING_BYTES_MAX: usize = 2048;

/// One of the two ends of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Front,
    Back,
}

/// A list that is borrowed for reading.
#[derive(Clone, Copy, Debug)]
pub enum ListRef<'a> {
    Packed(&'a [u8]),
    Chunked(&'a List),
}

impl<'a> ListRef<'a> {
    /// The value of a key that does not exist.
    pub(crate) const EMPTY: Self = Self::Packed(&[]);

    pub(crate) fn len(self) -> usize {
        match self {
            Self::Packed(bytes) => Elements::new(bytes).count(),
            Self::Chunked(list) => list.len,
        }
    }

    /// Iterates over the elements, which are canonical.
    pub fn iter(self) -> impl DoubleEndedIterator<Item = Element<'a>> {
        self.iter_chunks(0)
    }

    /// Calls `visit` with the bytes of each element.
    pub(crate) fn for_each(self, mut visit: impl FnMut(&[u8])) {
        self.iter().for_each(|element| element.with_bytes(&mut visit));
    }

    /// Iterates from the element with this index on.
    pub(crate) fn iter_from(self, index: usize) -> impl Iterator<Item = Element<'a>> {
        let (chunk, offset) = match self {
            Self::Packed(_) => (0, index),
            Self::Chunked(list) => list.locate(index),
        };
        self.iter_chunks(chunk).skip(offset)
    }

    /// Iterates from one end to the other.
    #[inline]
    pub(crate) fn iter_at(self, end: End) -> impl Iterator<Item = Element<'a>> {
        let mut elements = self.iter();
        core::iter::from_fn(move || if end == End::Front { elements.next() } else { elements.next_back() })
    }

    #[inline]
    fn iter_chunks(self, first: usize) -> impl DoubleEndedIterator<Item = Element<'a>> {
        let (packed, chunks) = match self {
            Self::Packed(bytes) => (bytes, Default::default()),
            Self::Chunked(list) => (&[][..], list.chunks.range(first..)),
        };
        Elements::new(packed).chain(chunks.flat_map(|chunk| chunk.elements()))
    }
}

/// A list that can be changed. No chunk is empty.
#[derive(Clone, Debug, Default)]
pub struct List {
    /// The outer `Arc` makes a copy for another core O(1).
    chunks: Arc<VecDeque<Arc<Chunk>>>,
    len: usize,
    bytes: usize,
    block: BlockSize,
}

impl List {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The index of the chunk at one end, or 0 if there is none.
    #[inline]
    fn chunk_at(&self, end: End) -> usize {
        if end == End::Front { 0 } else { self.chunks.len().saturating_sub(1) }
    }

    /// Returns the element at one end.
    #[inline]
    pub(crate) fn peek(&self, end: End) -> Option<Element<'_>> {
        let mut elements = self.chunks.get(self.chunk_at(end))?.elements();
        if end == End::Front { elements.next() } else { elements.next_back() }
    }

    #[inline]
    pub(crate) fn push(&mut self, end: End, element: &[u8]) {
        let element = Element::new(element);
        let length = encoded_length(element);
        let is_small = self.chunks.len() < GROWING_CHUNKS_MAX && length <= CAPACITY_STEP;
        let size_max = if is_small { GROWING_BYTES_MAX } else { CHUNK_BYTES_MAX };
        if !self.chunks.get(self.chunk_at(end)).is_some_and(|chunk| chunk.has_room(element, size_max)) {
            self.add_chunk(end, length);
        }
        let number = self.chunk_at(end);
        let chunk = Arc::make_mut(&mut Arc::make_mut(&mut self.chunks)[number]);
        self.bytes -= chunk.cost();
        chunk.push(end, element);
        self.bytes += chunk.cost();
        self.len += 1;
        self.block.update(self.bytes, self.chunks.len());
    }

    /// Adds an empty chunk for an element of `length` bytes. The chunk that was at that end is shrunk if much of its buffer is unused.
    fn add_chunk(&mut self, end: End, length: usize) {
        self.merge_at(end);
        let number = self.chunk_at(end);
        let chunks = Arc::make_mut(&mut self.chunks);
        if let Some(full) = chunks.get_mut(number).and_then(Arc::get_mut) {
            let (used, capacity) = (full.size(), full.buffer.len());
            if used < capacity - capacity / 8 {
                full.resize(end, used);
                self.bytes -= capacity - used;
            }
        }
        let mut chunk = Chunk::default();
        if chunks.len() >= GROWING_CHUNKS_MAX && length <= CHUNK_BYTES_MAX / 2 {
            chunk.resize(end, CHUNK_BYTES_MAX);
        }
        self.bytes += chunk.cost();
        chunks.insert(if end == End::Front { 0 } else { chunks.len() }, Arc::new(chunk));
    }

    /// Merges the two chunks at one end if they fit into one. A chunk that grows in small steps reaches only half of the maximum size, so
    /// merging halves the overhead of such chunks.
    fn merge_at(&mut self, end: End) {
        let first = self.chunk_at(end).saturating_sub(1);
        let (Some(one), Some(other)) = (self.chunks.get(first), self.chunks.get(first + 1)) else { return };
        if one.len > 0 && other.len > 0 && one.size() + other.size() <= CHUNK_BYTES_MAX {
            let merged = one.followed_by(other);
            self.bytes = self.bytes + merged.cost() - one.cost() - other.cost();
            let chunks = Arc::make_mut(&mut self.chunks);
            chunks[first] = Arc::new(merged);
            chunks.remove(first + 1);
        }
    }

    /// Removes up to `count` elements from one end.
    #[inline]
    pub(crate) fn trim(&mut self, end: End, count: usize) {
        let mut left = count.min(self.len);
        self.len -= left;
        while left > 0 {
            let number = self.chunk_at(end);
            let chunks = Arc::make_mut(&mut self.chunks);
            let chunk = &mut chunks[number];
            if chunk.len > left {
                return Arc::make_mut(chunk).remove(end, left);
            }
            left -= chunk.len;
            self.bytes -= chunk.cost();
            chunks.remove(number);
            shrink_if_sparse(chunks);
        }
    }

    /// Replaces the element at an index that exists.
    pub(crate) fn set(&mut self, index: usize, element: &[u8]) {
        self.splice(index, 1, element);
    }

    /// Inserts an element at `index`, which must not exceed the length.
    pub(crate) fn insert(&mut self, index: usize, element: &[u8]) {
        if index == self.len { self.push(End::Back, element) } else { self.splice(index, 0, element) }
    }

    /// Removes up to `count_max` elements that equal `element`, searching from `end`. Returns the number of removed elements.
    pub(crate) fn remove_equal(&mut self, end: End, count_max: usize, element: &[u8]) -> usize {
        let element = Element::new(element);
        // Job queues usually remove their oldest element, which needs no new chunk.
        if count_max == 1 && self.peek(end) == Some(element) {
            self.trim(end, 1);
            return 1;
        }
        let mut left = count_max;
        let mut emptied = Vec::new();
        let chunks = Arc::make_mut(&mut self.chunks);
        for step in 0..chunks.len() {
            let number = if end == End::Front { step } else { chunks.len() - 1 - step };
            let chunk = &mut chunks[number];
            if let Some(kept) = chunk.without(end, left, element) {
                left -= chunk.len - kept.len;
                self.bytes = self.bytes - chunk.cost() + if kept.len > 0 { kept.cost() } else { 0 };
                emptied.extend((kept.len == 0).then_some(number));
                *chunk = Arc::new(kept);
            }
            if left == 0 {
                break;
            }
        }
        // Removing one chunk near an end is cheap, whereas `retain` reads every chunk.
        match emptied[..] {
            [] => {}
            [number] => _ = chunks.remove(number),
            _ => chunks.retain(|chunk| chunk.len > 0),
        }
        shrink_if_sparse(chunks);
        self.len -= count_max - left;
        count_max - left
    }

    /// Replaces `removed` elements at `index`, all in one chunk, with `element`.
    fn splice(&mut self, index: usize, removed: usize, element: &[u8]) {
        let element = Element::new(element);
        let (number, offset) = self.locate(index);
        let old = Arc::clone(&self.chunks[number]);
        let new = old.spliced_or_split(offset, removed, element);
        self.len = self.len + 1 - removed;
        self.bytes = self.bytes - old.cost() + new.iter().map(Chunk::cost).sum::<usize>();
        let chunks = Arc::make_mut(&mut self.chunks);
        for (step, chunk) in new.into_iter().map(Arc::new).enumerate() {
            if step == 0 { chunks[number] = chunk } else { chunks.insert(number + step, chunk) }
        }
    }

    /// Returns the chunk of an element and its offset there, searching from the nearer end.
    fn locate(&self, index: usize) -> (usize, usize) {
        let (mut number, mut first) =
            if index < self.len / 2 { (0, 0) } else { (self.chunks.len(), self.len) };
        while first > index {
            number -= 1;
            first -= self.chunks[number].len;
        }
        while let Some(chunk) = self.chunks.get(number).filter(|chunk| first + chunk.len <= index) {
            number += 1;
            first += chunk.len;
        }
        (number, index - first)
    }
}

/// Frees the spare capacity of a queue that has lost most of its chunks. That capacity must stay small, because the reported memory use of
/// a list does not include it.
fn shrink_if_sparse(chunks: &mut VecDeque<Arc<Chunk>>) {
    let needed = chunks.len().max(GROWING_CHUNKS_MAX);
    if chunks.capacity() > 4 * needed {
        chunks.shrink_to(2 * needed);
    }
}

impl Collection for List {
    const TYPE: Type = Type::List;

    fn free_some(&mut self) -> bool {
        let Some(chunks) = Arc::get_mut(&mut self.chunks) else { return false };
        chunks.truncate(chunks.len().saturating_sub(512));
        !chunks.is_empty()
    }

    fn unpack(bytes: &[u8]) -> Self {
        let chunk = Chunk {
            buffer: bytes.into(),
            start: 0,
            end: bytes.len() as u32,
            len: Elements::new(bytes).count(),
        };
        Self {
            len: chunk.len,
            bytes: chunk.cost(),
            chunks: Arc::new([Arc::new(chunk)].into()),
            block: BlockSize::default(),
        }
    }

    fn packed(&self) -> Option<&[u8]> {
        let only = self.chunks.front().filter(|_| self.chunks.len() == 1)?;
        Some(only.elements().bytes).filter(|bytes| bytes.len() <= PACKED_BYTES_MAX)
    }

    fn is_empty(&self) -> bool {
        self.len == 0
    }
}

impl Object for List {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.bytes
    }

    fn duplicate(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }

    fn block_bytes(&self) -> usize {
        self.block.get()
    }

    fn relocate(&mut self, from: u64, relocator: &mut Relocator) -> Option<u64> {
        for (number, chunk) in Arc::get_mut(&mut self.chunks)?.iter_mut().enumerate().skip(from as usize) {
            if let Some(chunk) = Arc::get_mut(chunk) {
                relocator.boxed(&mut chunk.buffer);
            }
            if relocator.is_exhausted() {
                return Some(number as u64 + 1);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests;
