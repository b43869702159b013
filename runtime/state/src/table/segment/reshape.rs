//! Operations on whole segments: splitting, merging and relocating.

use super::Segment;
use crate::table::record::{self, Record};
use crate::table::relocation::Relocator;

/// The work that is charged for reaching a segment, which usually misses the cache.
const VISIT_WORK: usize = 4;

/// The position of a relocation within a segment.
#[derive(Debug, Default)]
pub(in crate::table) struct SegmentCursor {
    /// The next place among the larges.
    place: usize,
    /// The position within the object at that place.
    part: u64,
}

impl SegmentCursor {
    pub(in crate::table) const fn is_at_start(&self) -> bool {
        self.place == 0 && self.part == 0
    }
}

impl Segment {
    /// Moves every entry whose hash has the bit after the shared ones into `upper`, and the others together. Both
    /// then share that bit. Returns how many entries moved.
    pub(in crate::table) fn split_into(&mut self, upper: &mut Self, hash_of: impl Fn(&[u8]) -> u32) -> usize {
        let bit = 1u32 << (31 - self.depth);
        let Self { next, walk_at, listings, prefix, .. } = *self;
        let lower = Self { next, walk_at, listings, prefix, ..Self::new(self.depth + 1) };
        let mut whole = core::mem::replace(self, lower);
        upper.depth = self.depth;
        upper.prefix = prefix | bit;
        for at in 0..whole.len() {
            let half = if hash_of(whole.key(at)) & bit == 0 { &mut *self } else { &mut *upper };
            whole.hand_over(at, half);
        }
        whole.len()
    }

    /// Takes over the entries and the hashes of its sibling. Neither segment may have a hint or a listing. Returns how
    /// many entries moved, which is the smaller number of the two.
    pub(in crate::table) fn merge(&mut self, mut sibling: Self) -> usize {
        if sibling.len() > self.len() {
            core::mem::swap(self, &mut sibling);
        }
        for at in 0..sibling.len() {
            sibling.hand_over(at, self);
        }
        self.depth -= 1;
        self.prefix &= sibling.prefix;
        sibling.len()
    }

    /// Relocates its blocks from `cursor` on. Returns true if it is finished.
    pub(in crate::table) fn relocate(
        &mut self,
        cursor: &mut SegmentCursor,
        relocator: &mut Relocator,
    ) -> bool {
        if cursor.is_at_start() {
            relocator.charge(VISIT_WORK);
            self.chunks.relocate(relocator);
            self.larges.iter_mut().for_each(|larges| larges.relocate_places(relocator));
        }
        let Some(larges) = &mut self.larges else { return true };
        for place in larges.places_from(cursor.place) {
            if let Some(part) = place.as_mut().and_then(|large| large.relocate(cursor.part, relocator)) {
                cursor.part = part;
                return false;
            }
            *cursor = SegmentCursor { place: cursor.place + 1, part: 0 };
            if relocator.is_exhausted() {
                return false;
            }
        }
        true
    }

    /// Gives the entry at a place to another segment, where there must be room. It must not be used here any more.
    fn hand_over(&mut self, at: usize, to: &mut Self) {
        let bytes = self.chunks.at(self.offset(at));
        let record = Record::at(bytes);
        let (size, outside) = (record.size(), record.outside());
        let place = to.len();
        to.note_expiring(place, record.expires());
        let offset = to.chunks.take(size);
        to.set_tag(place, self.tag_at(at));
        to.set_offset(place, offset);
        to.len += 1;
        let there = to.chunks.at_mut(offset);
        there[..size].copy_from_slice(&bytes[..size]);
        if let Some(outside) = outside {
            let large = self.take_large(outside);
            record::set_outside(there, to.larges.get_or_insert_default().put(large));
        }
    }
}
