//! The table of one slot: segments in a directory by the leading bits of the hash (extendible hashing: Fagin,
//! Nievergelt, Pippenger, Strong 1979). It grows by splitting one full segment in two, so no call moves more than
//! its 64 entries however large the slot has become; only the directory, four bytes for some thirty entries, is at
//! times copied as a whole, and up to 64 segments, without their records, are copied to where there is room for one
//! more. While there are few segments the directory lies here, which saves a look-up a wait for memory.

use super::cache_line::prefetch_line;
use super::relocation::Relocator;
use super::room::{make_room, moved};
use super::segment::{Segment, SegmentCursor};
use super::segment_index::SEGMENT_ENTRIES_MAX;
use super::segment_index::SegmentName;
use core::num::NonZeroU32;

/// Leading bits that the directory may tell apart: 2^24 segments, some 750 million entries a slot. Past that, a
/// full segment is followed by another. The eight bits left are those that a segment itself goes by.
const DEPTH_MAX: u8 = 24;

/// Leading bits that the directory in place tells apart: 32 segments, about 1,400 entries.
const NEAR_DEPTH_MAX: u8 = 5;

/// Segments that lie in one piece.
const CHUNK_SEGMENTS: usize = 64;

/// Sibling segments are merged when they have at most this many entries together. It is half of the number at which
/// they are split, so a slot of steady size does neither.
const MERGED_ENTRIES_MAX: usize = SEGMENT_ENTRIES_MAX / 2;

/// Entries of one slot. What a look-up reads comes first, and in one line.
#[derive(Debug)]
#[repr(C, align(64))]
pub(super) struct SlotTable {
    depth: u8,
    directory: Directory,
    /// In place: while a slot has few entries a look-up has one wait for memory less.
    first: Segment,
    /// The next segments.
    near: Vec<Segment>,
    /// Those after the next [`CHUNK_SEGMENTS`], so many in each.
    far: Vec<Vec<Segment>>,
    pub(super) len: usize,
    pub(super) expiring: usize,
    /// What all of this has allocated.
    pub(super) bytes: usize,
}

/// Which segment has the hashes with these leading `depth` bits.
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

    /// Not inlined: what leads to the further segments would be read before it is known to be needed, and lies in a
    /// line that a look-up in the first one does not touch.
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

    /// Has brought near what a look-up reads of it first, with the whole of its first segment's index if that is short.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch_line(&self.depth);
        prefetch_line(&self.first);
        prefetch_line(&self.near);
    }

    /// Which segment a hash falls into.
    #[inline]
    pub(super) fn index_of(&self, hash: u32) -> u32 {
        let prefix = (u64::from(hash) >> (32 - self.depth)) as usize;
        match &self.directory {
            Directory::Near(near) => u32::from(near[prefix]),
            Directory::Far(far) => far[prefix],
        }
    }

    /// Segment and place of the entry of a key.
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

    /// The first segment with room for an entry of that hash, or else the last that it may be in.
    pub(super) fn open_index(&self, hash: u32) -> u32 {
        let mut index = self.index_of(hash);
        while let Some(next) = self.segment(index).next.filter(|_| self.segment(index).is_full()) {
            index = next.get();
        }
        index
    }

    /// Whether the segment of that index can be split, as it should be when it is full.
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

    /// Returns the other half of the split that made this segment, if the two should be merged again.
    #[inline]
    pub(super) fn sparse_sibling(&self, index: u32) -> Option<u32> {
        let segment = self.segment(index);
        // At the greatest depth, segments may be chained by index, and a merge changes indexes.
        if segment.len() > MERGED_ENTRIES_MAX / 2 || segment.depth == 0 || self.depth == DEPTH_MAX {
            return None;
        }
        let other = self.index_of(segment.prefix ^ (1 << (32 - segment.depth)));
        let sibling = self.segment(other);
        (sibling.depth == segment.depth && segment.len() + sibling.len() <= MERGED_ENTRIES_MAX)
            .then_some(other)
    }

    /// Merges two siblings into `kept`, the lower index. The last segment takes the index `removed`. Returns how many
    /// entries moved.
    pub(super) fn merge(&mut self, kept: u32, removed: u32) -> usize {
        let before = self.structure() + self.segment(kept).allocated() + self.segment(removed).allocated();
        let mut sibling = self.pop().expect("a slot with siblings has two segments");
        // `shrink_to_fit` would keep the block unless it shrinks by half.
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
        // Each vector of segments moves when the pass reaches its first segment.
        if index as usize % CHUNK_SEGMENTS == 1 && cursor.is_at_start() {
            match index as usize / CHUNK_SEGMENTS {
                0 => relocator.vec(&mut self.near),
                chunk => relocator.vec(&mut self.far[chunk - 1]),
            }
        }
        self.segment_mut(index).relocate(cursor, relocator)
    }

    /// Has a full segment that cannot be split followed by an empty one. Returns the index of that.
    pub(super) fn follow(&mut self, index: u32) -> u32 {
        let before = self.structure();
        let new = self.add(Segment::new(self.segment(index).depth));
        self.segment_mut(index).next = NonZeroU32::new(new);
        self.bytes = self.bytes + self.structure() - before;
        new
    }

    /// Changes a segment and puts the sums right.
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

    /// The first and the last hash that fall into the same segment as `hash`.
    pub(super) fn alike(&self, hash: u32) -> (u32, u32) {
        let depth = self.segment(self.index_of(hash)).depth;
        let rest = u32::MAX.checked_shr(u32::from(depth)).unwrap_or(0);
        (hash & !rest, hash | rest)
    }

    /// Removes the last segment, unless it is the first. The directory and the sums are not updated.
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

    /// What it has allocated beside what its segments have, and what their names take, in bytes.
    pub(super) fn structure(&self) -> usize {
        let directory = match &self.directory {
            Directory::Near(_) => 0,
            Directory::Far(far) => far.capacity() * size_of::<u32>(),
        };
        // All but the last are full.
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

    /// Directs all hashes that have the prefix of a segment to that segment.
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
