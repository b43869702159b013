//! The table of one slot. A directory maps the leading bits of a hash to a segment (extendible hashing: Fagin,
//! Nievergelt, Pippenger, Strong 1979).
//!
//! The table grows by splitting one full segment, so no call moves more than 64 entries. Besides those entries, growth copies only two
//! things. First, the directory is copied when it doubles. That is cheap, because the directory has only about four bytes per thirty
//! entries. Second, when a vector of segments grows, its segments (at most 64) are copied, but their records are not.
//!
//! A small directory is stored inline, which saves a cache miss per lookup.

use super::cache_line::prefetch_line;
use super::relocation::Relocator;
use super::room::{make_room, moved};
use super::segment::{Segment, SegmentCursor};
use super::segment_index::SEGMENT_ENTRIES_MAX;
use super::segment_index::SegmentName;
use core::num::NonZeroU32;

/// The directory is indexed by at most this many leading bits of a hash. The number of bits in use is called the directory's depth. The
/// limit allows 2^24 segments, or about 750 million entries per slot. Beyond that, a full segment gets an overflow segment. The remaining
/// eight hash bits are used to find an entry within its segment.
const DEPTH_MAX: u8 = 24;

/// Up to this depth, the directory is stored inline. That is enough for 32 segments, or about 1,400 entries.
const NEAR_DEPTH_MAX: u8 = 5;

/// Segments are stored in vectors of at most this many segments.
const CHUNK_SEGMENTS: usize = 64;

/// Sibling segments are merged when they have at most this many entries together. This is half the number of entries at
/// which a segment is split, so a slot of steady size neither splits nor merges segments.
const MERGED_ENTRIES_MAX: usize = SEGMENT_ENTRIES_MAX / 2;

/// The entries of one slot. The fields that a lookup reads come first and share one cache line.
#[derive(Debug)]
#[repr(C, align(64))]
pub(super) struct SlotTable {
    depth: u8,
    directory: Directory,
    /// The first segment is stored inline, which saves a cache miss while the slot has few entries.
    first: Segment,
    /// The next [`CHUNK_SEGMENTS`] segments.
    near: Vec<Segment>,
    /// All further segments, in vectors of [`CHUNK_SEGMENTS`].
    far: Vec<Vec<Segment>>,
    pub(super) len: usize,
    pub(super) expiring: usize,
    /// The memory allocated by the table and its segments, in bytes.
    pub(super) bytes: usize,
}

/// Maps the leading `depth` bits of a hash to a segment index.
#[derive(Debug)]
enum Directory {
    Near([u8; 1 << NEAR_DEPTH_MAX]),
    Far(Vec<u32>),
}

impl SlotTable {
    pub(super) fn new() -> Self {
        let mut table = Self {
            directory: Directory::Near([0; 1 << NEAR_DEPTH_MAX]),
            depth: 0,
            first: Segment::new(0),
            near: Vec::new(),
            far: Vec::new(),
            len: 0,
            expiring: 0,
            bytes: 0,
        };
        table.bytes = table.structure();
        table
    }

    pub(super) fn segments(&self) -> usize {
        match self.far.last() {
            None => 1 + self.near.len(),
            Some(last) => 1 + self.far.len() * CHUNK_SEGMENTS + last.len(),
        }
    }

    #[inline]
    pub(super) fn segment(&self, index: u32) -> &Segment {
        if index == 0 { &self.first } else { self.further(index as usize - 1) }
    }

    /// Returns a segment that is stored in `near` or `far`. If this function were inlined, every lookup would read
    /// those vectors speculatively. The vectors are in a cache line that a lookup in the first segment does not
    /// otherwise touch.
    #[inline(never)]
    fn further(&self, index: usize) -> &Segment {
        match index / CHUNK_SEGMENTS {
            0 => &self.near[index],
            chunk => &self.far[chunk - 1][index % CHUNK_SEGMENTS],
        }
    }

    #[inline]
    pub(super) fn segment_mut(&mut self, index: u32) -> &mut Segment {
        if index == 0 { &mut self.first } else { self.further_mut(index as usize - 1) }
    }

    #[inline(never)]
    fn further_mut(&mut self, index: usize) -> &mut Segment {
        match index / CHUNK_SEGMENTS {
            0 => &mut self.near[index],
            chunk => &mut self.far[chunk - 1][index % CHUNK_SEGMENTS],
        }
    }

    /// Prefetches the directory, the first cache line of the first segment, and the pointers to the other segments.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch_line(&self.depth);
        prefetch_line(&self.first);
        prefetch_line(&self.near);
    }

    /// Returns the index of the segment for a hash.
    #[inline]
    pub(super) fn index_of(&self, hash: u32) -> u32 {
        let prefix = (u64::from(hash) >> (32 - self.depth)) as usize;
        match &self.directory {
            Directory::Near(near) => u32::from(near[prefix]),
            Directory::Far(far) => far[prefix],
        }
    }

    /// Returns the segment and position of a key's entry.
    #[inline]
    pub(super) fn find(&self, hash: u32, key: &[u8]) -> Option<(u32, usize)> {
        let mut index = self.index_of(hash);
        loop {
            let segment = self.segment(index);
            if let Some(at) = segment.find(hash, key) {
                return Some((index, at));
            }
            index = segment.next?.get();
        }
    }

    /// Checks the segment that `hash` maps to and then its overflow segments, and returns the index of the first segment that has room. If
    /// all of them are full, returns the index of the last one.
    pub(super) fn open_index(&self, hash: u32) -> u32 {
        let mut index = self.index_of(hash);
        while let Some(next) = self.segment(index).next.filter(|_| self.segment(index).is_full()) {
            index = next.get();
        }
        index
    }

    /// Returns whether the segment is below the maximum depth and can therefore be split.
    pub(super) fn can_split(&self, index: u32) -> bool {
        self.segment(index).depth < DEPTH_MAX
    }

    /// Splits the segment of `hash`. Returns the index of the new upper half and how many entries moved.
    pub(super) fn split(&mut self, hash: u32, hash_of: impl Fn(&[u8]) -> u32) -> (u32, usize) {
        let index = self.index_of(hash);
        let before = self.structure() + self.segment(index).allocated();
        let depth = self.segment(index).depth;
        if depth == self.depth {
            self.deepen();
        }
        let mut upper = Segment::new(depth + 1);
        let moved = self.segment_mut(index).split_into(&mut upper, hash_of);
        let upper_bytes = upper.allocated();
        let new = self.add(upper);
        self.point_directory_at(new);
        let after = self.structure() + self.segment(index).allocated() + upper_bytes;
        self.bytes = self.bytes + after - before;
        (new, moved)
    }

    /// Returns the segment's sibling (the other half of the split that created it), if the two should be merged again.
    #[inline]
    pub(super) fn sparse_sibling(&self, index: u32) -> Option<u32> {
        let segment = self.segment(index);
        // Never merge once the directory has reached its maximum depth. The table may then have overflow segments,
        // which are linked by index, and a merge would change those indexes.
        if segment.len() > MERGED_ENTRIES_MAX / 2 || segment.depth == 0 || self.depth == DEPTH_MAX {
            return None;
        }
        let other = self.index_of(segment.prefix ^ (1 << (32 - segment.depth)));
        let sibling = self.segment(other);
        (sibling.depth == segment.depth && segment.len() + sibling.len() <= MERGED_ENTRIES_MAX)
            .then_some(other)
    }

    /// Merges the segment at index `removed` into its sibling at the lower index `kept`. The last segment is then moved
    /// to the index `removed`. Returns how many entries moved.
    pub(super) fn merge(&mut self, kept: u32, removed: u32) -> usize {
        let before = self.structure() + self.segment(kept).allocated() + self.segment(removed).allocated();
        let mut sibling = self.pop().expect("a slot with siblings has two segments");
        // Copy the vector to release its spare capacity. With `shrink_to_fit`, the allocator would keep the same block
        // unless the size had halved.
        let last = self.far.last_mut().unwrap_or(&mut self.near);
        if last.len() < last.capacity() {
            *last = moved(last, last.len());
        }
        if (removed as usize) < self.segments() {
            core::mem::swap(self.segment_mut(removed), &mut sibling);
            self.point_directory_at(removed);
        }
        let moved = self.segment_mut(kept).merge(sibling);
        self.point_directory_at(kept);
        self.bytes = self.bytes + self.structure() + self.segment(kept).allocated() - before;
        moved
    }

    /// Relocates the blocks of a segment from `cursor` on. Returns true if the segment is finished.
    pub(super) fn relocate(
        &mut self,
        index: u32,
        cursor: &mut SegmentCursor,
        relocator: &mut Relocator,
    ) -> bool {
        // Relocate each vector of segments when the pass reaches the first segment in that vector.
        if index as usize % CHUNK_SEGMENTS == 1 && cursor.is_at_start() {
            match index as usize / CHUNK_SEGMENTS {
                0 => relocator.vec(&mut self.near),
                chunk => relocator.vec(&mut self.far[chunk - 1]),
            }
        }
        self.segment_mut(index).relocate(cursor, relocator)
    }

    /// Adds an overflow segment to a full segment that cannot be split, and returns its index.
    pub(super) fn add_overflow(&mut self, index: u32) -> u32 {
        let before = self.structure();
        let new = self.add(Segment::new(self.segment(index).depth));
        self.segment_mut(index).next = NonZeroU32::new(new);
        self.bytes = self.bytes + self.structure() - before;
        new
    }

    /// Applies `change` to a segment and updates the table's totals.
    pub(super) fn change<R>(&mut self, index: u32, change: impl FnOnce(&mut Segment) -> R) -> R {
        let segment = self.segment_mut(index);
        let (len, expiring, bytes) = (segment.len(), segment.expiring(), segment.allocated());
        let result = change(segment);
        let (len_now, expiring_now, bytes_now) = (segment.len(), segment.expiring(), segment.allocated());
        self.len = self.len + len_now - len;
        self.expiring = self.expiring + expiring_now - expiring;
        self.bytes = self.bytes + bytes_now - bytes;
        result
    }

    /// Returns the first and last hash that map to the same segment as `hash`.
    pub(super) fn hash_range(&self, hash: u32) -> (u32, u32) {
        let depth = self.segment(self.index_of(hash)).depth;
        let rest = u32::MAX.checked_shr(u32::from(depth)).unwrap_or(0);
        (hash & !rest, hash | rest)
    }

    /// Removes the last segment, unless it is the only segment. The directory and the table's totals are not updated.
    pub(super) fn pop(&mut self) -> Option<Segment> {
        let Some(last) = self.far.last_mut() else {
            return self.near.pop();
        };
        let segment = last.pop();
        if last.is_empty() {
            self.far.pop();
        }
        segment
    }

    /// Returns the memory of the table's own structure in bytes: the directory, the `Segment` structs and one `SegmentName` per segment for
    /// the segment index. The memory that the segments allocate for their entries is not included.
    pub(super) fn structure(&self) -> usize {
        let directory = match &self.directory {
            Directory::Near(_) => 0,
            Directory::Far(far) => far.capacity() * size_of::<u32>(),
        };
        // All vectors except the last are full.
        let far = self.far.last().map_or(0, |last| (self.far.len() - 1) * CHUNK_SEGMENTS + last.capacity());
        size_of::<Self>()
            + directory
            + (self.near.capacity() + far) * size_of::<Segment>()
            + self.far.capacity() * size_of::<Vec<Segment>>()
            + self.segments() * size_of::<SegmentName>()
    }

    fn add(&mut self, segment: Segment) -> u32 {
        let index = self.segments() - 1;
        let chunk = match index / CHUNK_SEGMENTS {
            0 => &mut self.near,
            chunk => {
                if chunk > self.far.len() {
                    self.far.push(Vec::new());
                }
                &mut self.far[chunk - 1]
            }
        };
        make_room(chunk);
        chunk.push(segment);
        index as u32 + 1
    }

    /// Points all directory entries for a segment's hash prefix at that segment.
    fn point_directory_at(&mut self, index: u32) {
        let segment = self.segment(index);
        let start = (u64::from(segment.prefix) >> (32 - self.depth)) as usize;
        let span = start..start + (1 << (self.depth - segment.depth));
        match &mut self.directory {
            Directory::Near(near) => near[span].fill(index as u8),
            Directory::Far(far) => far[span].fill(index),
        }
    }

    fn deepen(&mut self) {
        match &mut self.directory {
            Directory::Near(near) if self.depth < NEAR_DEPTH_MAX => {
                let before = *near;
                *near = core::array::from_fn(|prefix| before[prefix / 2]);
            }
            Directory::Near(near) => {
                let near = near.iter().map(|index| u32::from(*index));
                self.directory = Directory::Far(near.flat_map(|index| [index, index]).collect());
            }
            Directory::Far(far) => *far = far.iter().flat_map(|index| [*index, *index]).collect(),
        }
        self.depth += 1;
    }
}
