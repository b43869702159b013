//! The memory of a table's segments. The segments are numbered without gaps, and are stored in pages, so that growth never copies more than
//! one page.

use super::relocation::Relocator;
use super::room::{make_room, moved};
use super::segment::Segment;
use super::segment_index::SegmentId;
use core::ops::{Index, IndexMut};

/// A page of this many segments fills one of the allocator's size classes.
const PAGE_SEGMENTS: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Arena {
    /// All pages but the last are full, and no page is empty.
    pages: Vec<Vec<Segment>>,
}

impl Arena {
    pub(super) fn len(&self) -> usize {
        self.pages.last().map_or(0, |last| (self.pages.len() - 1) * PAGE_SEGMENTS + last.len())
    }

    #[inline]
    pub(super) fn get(&self, id: SegmentId) -> Option<&Segment> {
        self.pages.get(id.index() / PAGE_SEGMENTS)?.get(id.index() % PAGE_SEGMENTS)
    }

    pub(super) fn last_id(&self) -> Option<SegmentId> {
        self.len().checked_sub(1).map(|last| SegmentId(last as u32))
    }

    pub(super) fn push(&mut self, segment: Segment) -> SegmentId {
        let id = self.len();
        if id.is_multiple_of(PAGE_SEGMENTS) {
            // Only the first page grows gradually, so that a small table stays small.
            self.pages.push(Vec::with_capacity(if id == 0 { 1 } else { PAGE_SEGMENTS }));
        }
        let page = &mut self.pages[id / PAGE_SEGMENTS];
        make_room(page);
        page.push(segment);
        SegmentId(id as u32)
    }

    pub(super) fn pop(&mut self) -> Option<Segment> {
        let segment = self.pages.last_mut()?.pop();
        self.pages.pop_if(|page| page.is_empty());
        if let [only] = &mut self.pages[..]
            && only.len() * 4 <= only.capacity()
        {
            *only = moved(only, only.len());
        }
        segment
    }

    /// Relocates a page if `id` is its first segment.
    pub(super) fn relocate_page(&mut self, id: SegmentId, relocator: &mut Relocator) {
        if id.index().is_multiple_of(PAGE_SEGMENTS) {
            relocator.vec(&mut self.pages[id.index() / PAGE_SEGMENTS]);
        }
    }
}

impl Index<SegmentId> for Arena {
    type Output = Segment;

    #[inline]
    fn index(&self, id: SegmentId) -> &Segment {
        &self.pages[id.index() / PAGE_SEGMENTS][id.index() % PAGE_SEGMENTS]
    }
}

impl IndexMut<SegmentId> for Arena {
    #[inline]
    fn index_mut(&mut self, id: SegmentId) -> &mut Segment {
        &mut self.pages[id.index() / PAGE_SEGMENTS][id.index() % PAGE_SEGMENTS]
    }
}
