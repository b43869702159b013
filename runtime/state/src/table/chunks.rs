//! Storage for the records (encoded entries) of a segment. Records are appended to the last chunk, which grows in small steps until it is
//! full. No record crosses the end of a chunk.
//!
//! Small chunks of one size would waste up to a third of their memory at their ends, where no record fits. One contiguous buffer for each
//! segment would grow through a dozen of the allocator's size classes. In measurements, that left a fifth of all memory in free blocks
//! that the allocator could not reuse.

use super::relocation::Relocator;
use super::room::size_class_bytes;

/// The size of a full chunk in bytes.
const CHUNK: usize = 2048;

/// A chunk grows by this many bytes. Each multiple up to [`CHUNK`] is one of the allocator's size classes.
pub(super) const STEP: usize = 256;

/// The last of these chunks is never full. It grows beyond [`CHUNK`] if the segment has many long records.
const CHUNKS: usize = 4;

/// A byte store made of chunks and addressed by offset.
#[derive(Debug, Default)]
#[repr(C)]
pub(super) struct Chunks {
    /// The offset after the last record.
    end: u16,
    /// The sum of the chunks' sizes.
    allocated: u16,
    chunks: [Box<[u8]>; CHUNKS],
}

impl Chunks {
    /// Returns the bytes from an offset to the end of its chunk.
    #[inline]
    pub(super) fn at(&self, offset: u16) -> &[u8] {
        let (index, start) = split(offset.into());
        &self.chunks[index][start..]
    }

    /// The mutable version of [`at`](Self::at).
    #[inline]
    pub(super) fn at_mut(&mut self, offset: u16) -> &mut [u8] {
        let (index, start) = split(offset.into());
        &mut self.chunks[index][start..]
    }

    /// Returns whether `size` bytes fit without an allocation.
    pub(super) fn has_room(&self, size: usize) -> bool {
        let (index, start) = split(self.end.into());
        start + size <= self.chunks[index].len()
    }

    /// Reserves `size` bytes after the last record and returns their offset. `following` is the size of the records that the caller will
    /// add next, for which room is made in the same allocation.
    pub(super) fn take(&mut self, size: usize, following: usize) -> u16 {
        let (mut index, mut start) = split(self.end.into());
        if index < CHUNKS - 1 && start + size > CHUNK {
            (index, start) = (index + 1, 0);
        }
        let chunk = &mut self.chunks[index];
        if start + size > chunk.len() {
            let wanted = size_class_bytes((start + size + following).next_multiple_of(STEP));
            let len = if index < CHUNKS - 1 { wanted.min(CHUNK) } else { wanted };
            let mut grown = Vec::with_capacity(len);
            grown.extend_from_slice(&chunk[..start]);
            grown.resize(len, 0);
            self.allocated += (len - chunk.len()) as u16;
            *chunk = grown.into();
        }
        let offset = index * CHUNK + start;
        self.end = u16::try_from(offset + size).expect("a segment is compacted before its offsets overflow");
        offset as u16
    }

    /// Returns the offset at which the chunk of `offset` ends, unless records are still appended to that chunk.
    pub(super) fn end_of_closed(&self, offset: u16) -> Option<u16> {
        let index = split(offset.into()).0;
        (index < split(self.end.into()).0).then_some(((index + 1) * CHUNK) as u16)
    }

    /// Like [`take`](Self::take), but returns `None` instead of beginning another chunk.
    pub(super) fn extend(&mut self, size: usize) -> Option<u16> {
        let (index, start) = split(self.end.into());
        (index == CHUNKS - 1 || start + size <= CHUNK).then(|| self.take(size, 0))
    }

    /// Releases the `size` bytes at `offset` if they are the last record. Returns whether they were.
    pub(super) fn give_back(&mut self, offset: u16, size: usize) -> bool {
        let is_last = usize::from(offset) + size == self.end.into();
        if is_last {
            self.end = offset;
        }
        is_last
    }

    /// Copies `size` bytes from one offset to another.
    pub(super) fn copy(&mut self, from: u16, to: u16, size: usize) {
        let ((source, from), (target, to)) = (split(from.into()), split(to.into()));
        match self.chunks.get_disjoint_mut([source, target]) {
            Ok([source, target]) => target[to..][..size].copy_from_slice(&source[from..][..size]),
            Err(_) => self.chunks[source].copy_within(from..from + size, to),
        }
    }

    /// Returns the allocated memory in bytes.
    pub(super) const fn allocated(&self) -> usize {
        self.allocated as usize
    }

    /// Returns the allocated bytes after the last record.
    pub(super) const fn spare(&self) -> usize {
        (self.allocated - self.end) as usize
    }

    pub(super) fn relocate(&mut self, relocator: &mut Relocator) {
        self.chunks.iter_mut().filter(|chunk| !chunk.is_empty()).for_each(|chunk| relocator.boxed(chunk));
    }
}

/// Returns the index of an offset's chunk, and the position within that chunk.
#[inline]
fn split(offset: usize) -> (usize, usize) {
    let index = (offset / CHUNK).min(CHUNKS - 1);
    (index, offset - index * CHUNK)
}
