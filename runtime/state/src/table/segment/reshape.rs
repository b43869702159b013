//! Operations on whole segments: splitting, merging and relocating.

use super::Segment;
use crate::table::record::{self, Record};
use crate::table::relocation::Relocator;

/// How much of the relocator's work budget is charged for visiting a segment. A visit usually causes a cache miss.
const VISIT_WORK: usize = 4;

/// The position of a relocation within a segment.
#[derive(Debug, Default)]
pub(in crate::table) struct SegmentCursor {
    /// The index of the next large entry.
    place: usize,
    /// The position within the object at that index.
    part: u64,
}

impl SegmentCursor {
    pub(in crate::table) const fn is_at_start(&self) -> bool {
        self.place == 0 && self.part == 0
    }
}

impl Segment {
    /// Splits the segment on the next bit of the hash. Entries with that bit set move to `upper`, and the rest are
    /// compacted into `self`. Returns how many entries moved.
    pub(in crate::table) fn split_into(&mut self, upper: &mut Self, hash_of: impl Fn(&[u8]) -> u32) -> usize {
        let bit = 1u32 << (31 - self.depth);
        let Self { next, walk_at, listings, prefix, .. } = *self;
        let lower = Self { next, walk_at, listings, prefix, ..Self::new(self.depth + 1) };
        let mut whole = core::mem::replace(self, lower);
        upper.depth = self.depth;
        upper.prefix = prefix | bit;
        for at in 0..whole.len() {
            let half = if hash_of(whole.key(at)) & bit == 0 { &mut *self } else { &mut *upper };
            whole.move_entry(at, half);
        }
        whole.len()
    }

    /// Takes over the entries and the hash range of `sibling`. Both segments must first be removed from the expiry
    /// hints and the segment indexes. Returns the number of entries moved, which is the length of the smaller segment.
    pub(in crate::table) fn merge(&mut self, mut sibling: Self) -> usize {
        if sibling.len() > self.len() {
            core::mem::swap(self, &mut sibling);
        }
        for at in 0..sibling.len() {
            sibling.move_entry(at, self);
        }
        self.depth -= 1;
        self.prefix &= sibling.prefix;
        sibling.len()
    }

    /// Relocates the segment's heap blocks, starting at `cursor`. Returns true if the segment is finished.
    pub(in crate::table) fn relocate(
        &mut self,
        cursor: &mut SegmentCursor,
        relocator: &mut Relocator,
    ) -> bool {
        if cursor.is_at_start() {
            relocator.charge(VISIT_WORK);
            self.chunks.relocate(relocator);
            self.large_entries.iter_mut().for_each(|large_entries| large_entries.relocate_places(relocator));
        }
        let Some(large_entries) = &mut self.large_entries else { return true };
        for large in large_entries.places_from(cursor.place) {
            if let Some(part) = large.relocate(cursor.part, relocator) {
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

    /// Moves the entry at a position to another segment, which must have room. The old position must not be used again.
    fn move_entry(&mut self, at: usize, to: &mut Self) {
        let bytes = self.chunks.at(self.offset(at));
        let record = Record::at(bytes);
        let (size, outside) = (record.size(), record.outside());
        let place = to.len();
        to.set_expiring(place, record.expires());
        let offset = to.chunks.take(size);
        to.set_tag(place, self.tag_at(at));
        to.set_offset(place, offset);
        to.len += 1;
        let destination = to.chunks.at_mut(offset);
        destination[..size].copy_from_slice(&bytes[..size]);
        if let Some(outside) = outside {
            let large = self.take_large(outside);
            record::set_outside(destination, to.large_entries.get_or_insert_default().put(large));
        }
    }
}
