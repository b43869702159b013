//! Splits full segments and merges sparse ones. The spans of a table's segments always cover all points, unless the table is empty.

use super::arena::Arena;
use super::directory::Directory;
use super::segment::Segment;
use super::segment_index::{SEGMENT_ENTRIES_MAX, SegmentId};
use super::span::{Span, slot_at};
use super::{Table, hash_by};
use crate::slot::Slot;

/// A sparse segment is merged with its sibling if the two have at most this many entries together. This is half the number of entries at
/// which a segment is split, so a table of steady size neither splits nor merges segments.
const MERGED_ENTRIES_MAX: usize = SEGMENT_ENTRIES_MAX / 2;

impl Table {
    /// Returns the segment for a slot and a hash, after splitting it for as long as `must_split` returns true.
    #[inline]
    pub(super) fn split_while(
        &mut self,
        slot: Slot,
        hash: u32,
        must_split: impl Fn(&Segment) -> bool,
    ) -> SegmentId {
        loop {
            match self.directory.find(slot, hash) {
                None => _ = self.add_segment(Segment::new(Span::WHOLE)),
                Some(id) if must_split(&self.segments[id]) => self.split(id),
                Some(id) => return id,
            }
        }
    }

    #[inline(never)]
    fn split(&mut self, id: SegmentId) {
        self.unregister(id);
        let (upper, moved) = self.segments[id].split(|key| hash_by(&self.hasher, key));
        self.moved += moved as u64;
        self.register(id);
        self.add_segment(upper);
    }

    /// Merges a segment with its sibling, and the result with its own sibling, for as long as the two segments together have few entries.
    pub(super) fn merge_while_sparse(&mut self, mut id: SegmentId) {
        while let Some(sibling) = self.sparse_sibling(id) {
            // The removal changes only the ID of the last segment.
            let removed = self.remove_segment(id.max(sibling));
            id = id.min(sibling);
            self.unregister(id);
            self.moved += self.segments[id].merge(removed) as u64;
            self.register(id);
        }
        if self.len == 0 && self.segments.len() == 1 {
            self.unregister(id);
            (self.segments, self.directory) = (Arena::default(), Directory::default());
        }
    }

    #[inline]
    fn sparse_sibling(&self, id: SegmentId) -> Option<SegmentId> {
        let segment = &self.segments[id];
        let span = segment.span.sibling().filter(|_| segment.len() <= MERGED_ENTRIES_MAX / 2)?;
        let other = self.segment_at_point(span.first())?;
        let sibling = &self.segments[other];
        (sibling.span == span && segment.len() + sibling.len() <= MERGED_ENTRIES_MAX).then_some(other)
    }

    /// Returns the segment that covers a point, or `None` if the table is empty or `point` is the end of all points.
    pub(super) fn segment_at_point(&self, point: u64) -> Option<SegmentId> {
        self.directory.find(slot_at(point)?, point as u32)
    }
}
