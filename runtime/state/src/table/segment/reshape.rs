//! Operations on whole segments: splitting, merging and relocating.

use super::{Segment, bits};
use crate::table::record::{self, Record};
use crate::table::relocation::Relocator;
use crate::table::span::{Span, point};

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
    /// Keeps the lower half of the span, and returns a segment for the upper half and how many entries moved. The segment must be
    /// unregistered.
    pub(in crate::table) fn split(&mut self, hash_of: impl Fn(&[u8]) -> u32) -> (Self, usize) {
        let [lower, upper] = self.span.halves();
        let is_upper = |at: &usize| {
            let hash = if self.span.is_shared() { 0 } else { hash_of(self.key(*at)) };
            point(self.slot(*at), hash) >= upper.first()
        };
        let in_upper = (0..self.len()).filter(is_upper).fold(0, |positions, at| positions | 1 << at);
        let in_lower = self.positions() & !in_upper;
        // With hash tags, many splits in a row can leave all entries on one side.
        if in_upper == 0 {
            self.set_span(lower);
            return (Self::new(upper), 0);
        }
        let mut whole = core::mem::replace(self, Self::new(lower));
        if in_lower == 0 {
            whole.set_span(upper);
            return (whole, 0);
        }
        let mut upper = Self::new(upper);
        let moved = whole.move_entries(in_lower, self) + whole.move_entries(in_upper, &mut upper);
        (upper, moved)
    }

    /// Takes over the entries and the span of `sibling`. Both segments must be unregistered. Returns the number of entries moved, which is
    /// the length of the smaller segment.
    pub(in crate::table) fn merge(&mut self, mut sibling: Self) -> usize {
        if sibling.len() > self.len() {
            core::mem::swap(self, &mut sibling);
        }
        self.set_span(self.span.parent());
        sibling.move_entries(sibling.positions(), self)
    }

    /// Changes the span to one that covers all entries.
    fn set_span(&mut self, span: Span) {
        let own_slot = || Box::new([self.span.first_slot(); _]);
        self.slots = span.is_shared().then(|| self.slots.take().unwrap_or_else(own_slot));
        self.span = span;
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

    /// Moves the entries at some positions to another segment, which must have room, and returns their number. The old positions must not
    /// be used again.
    fn move_entries(&mut self, positions: u64, to: &mut Self) -> usize {
        let mut following: usize = bits(positions).map(|at| self.record(at).size()).sum();
        for at in bits(positions) {
            let bytes = self.chunks.at(self.offsets[at]);
            let record = Record::at(bytes);
            let (size, outside) = (record.size(), record.outside());
            following -= size;
            let position = to.add_position(self.slot(at), self.tags[at]);
            to.set_expiring(position, record.expires());
            to.walk_at = to.walk_at.min(record.deadline());
            to.offsets[position] = to.chunks.take(size, following);
            let destination = to.chunks.at_mut(to.offsets[position]);
            destination[..size].copy_from_slice(&bytes[..size]);
            if let Some(outside) = outside {
                let large = self.take_large(outside);
                record::set_outside(destination, to.large_entries.get_or_insert_default().put(large));
            }
        }
        positions.count_ones() as usize
    }
}
