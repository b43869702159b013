//! Storage for the records (encoded entries) of a hash table segment, in chunks of a fixed size. Any segment can reuse a chunk that another
//! segment has freed, and a segment can grow without copying its records.
//!
//! One contiguous buffer per segment would waste more memory. Such buffers grow through a dozen of the allocator's size classes. In
//! measurements, that left a fifth of all memory in free blocks that the allocator could not reuse.

use super::relocation::Relocator;

/// The size of a chunk in bytes. Smaller chunks waste more space at their ends, where no record fits. Larger chunks
/// waste more space in the partly filled last chunk of each segment. This size wasted the least in measurements.
pub(super) const CHUNK: usize = 384;

/// The pointers to this many chunks are stored in the segment itself. That is enough for 56 records of 53 bytes, for example. Reaching
/// any further chunk costs an extra cache miss.
const FIRST_CHUNKS: usize = 8;

type Chunk = Box<[u8; CHUNK]>;

/// A byte store made of chunks and addressed by offset.
#[derive(Debug, Default)]
#[repr(C)]
pub(super) struct Chunks {
    first: [Option<Chunk>; FIRST_CHUNKS],
    /// The remaining chunks. They are boxed because few segments have any.
    #[expect(clippy::box_collection, reason = "sixteen bytes less in each segment")]
    more: Option<Box<Vec<Chunk>>>,
    /// The number of used bytes in the last chunk.
    end: u16,
    count: u8,
}

impl Chunks {
    /// Returns the bytes from an offset to the end of its chunk.
    #[inline]
    pub(super) fn at(&self, offset: u16) -> &[u8] {
        let (index, start) = split(offset);
        let chunk = match self.first.get(index) {
            Some(first) => first.as_ref(),
            None => self.more.as_ref().and_then(|more| more.get(index - FIRST_CHUNKS)),
        };
        &chunk.expect("an offset lies in a chunk")[start..]
    }

    /// The mutable version of [`at`](Self::at).
    #[inline]
    pub(super) fn at_mut(&mut self, offset: u16) -> &mut [u8] {
        let (index, start) = split(offset);
        let chunk = match self.first.get_mut(index) {
            Some(first) => first.as_mut(),
            None => self.more.as_mut().and_then(|more| more.get_mut(index - FIRST_CHUNKS)),
        };
        &mut chunk.expect("an offset lies in a chunk")[start..]
    }

    /// Returns whether `size` bytes fit without adding a chunk.
    pub(super) const fn has_room(&self, size: usize) -> bool {
        self.count > 0 && self.end as usize + size <= CHUNK
    }

    /// Reserves `size` bytes after the last record and returns their offset. `size` must not exceed [`CHUNK`].
    pub(super) fn take(&mut self, size: usize) -> u16 {
        if !self.has_room(size) {
            self.add_chunk();
        }
        let offset = (usize::from(self.count) - 1) * CHUNK + usize::from(self.end);
        self.end += size as u16;
        offset as u16
    }

    /// Returns the number of used bytes in the last chunk.
    pub(super) const fn end(&self) -> usize {
        self.end as usize
    }

    /// Returns the allocated memory in bytes.
    pub(super) fn allocated(&self) -> usize {
        let more =
            self.more.as_ref().map_or(0, |more| size_of_val(&**more) + more.capacity() * size_of::<Chunk>());
        usize::from(self.count) * CHUNK + more
    }

    pub(super) fn relocate(&mut self, relocator: &mut Relocator) {
        let more = self.more.iter_mut().flat_map(|more| more.iter_mut());
        self.first.iter_mut().flatten().chain(more).for_each(|chunk| relocator.boxed(chunk));
    }

    fn add_chunk(&mut self) {
        let chunk = Box::new([0; CHUNK]);
        let index = usize::from(self.count);
        match self.first.get_mut(index) {
            Some(first) => *first = Some(chunk),
            None => self.more.get_or_insert_default().push(chunk),
        }
        self.count += 1;
        self.end = 0;
    }
}

const fn split(offset: u16) -> (usize, usize) {
    (offset as usize / CHUNK, offset as usize % CHUNK)
}
