//! Operations on whole slots. A slot that shares a segment with other slots has at most 64 entries, which are handled one by one. A larger
//! slot is handled a segment at a time.

use super::arena::Arena;
use super::directory::SlotTotals;
use super::entry_location::EntryLocation;
use super::segment::{Segment, bits};
use super::span::{Span, point};
use super::{Place, Table};
use crate::slot::Slot;

impl Table {
    /// Returns the number of entries in a slot.
    #[must_use]
    pub fn slot_len(&self, slot: Slot) -> usize {
        self.slot_totals(slot).len
    }

    /// Returns the memory used by the entries of a slot, in bytes. Memory that small slots share is divided by their numbers of entries.
    #[must_use]
    pub fn slot_bytes(&self, slot: Slot) -> usize {
        self.slot_totals(slot).bytes
    }

    fn slot_totals(&self, slot: Slot) -> SlotTotals {
        let in_one_segment = || Some(self.segments[self.directory.find(slot, 0)?].slot_totals(slot));
        self.directory.totals(slot).or_else(in_one_segment).unwrap_or_default()
    }

    /// Returns the first slot at or after `from` that has an entry, even an expired one.
    #[must_use]
    pub fn occupied_from(&self, from: Slot) -> Option<Slot> {
        let mut next = point(from, 0);
        loop {
            let segment = &self.segments[self.segment_at_point(next)?];
            if let Some(slot) = segment.occupied_from(from) {
                return Some(slot);
            }
            next = segment.span.end();
        }
    }

    /// Empties a slot, in time proportional to its number of segments. The memory is freed by later calls of [`Table::free_some`]. Returns
    /// how many entries the slot had.
    pub fn clear_slot(&mut self, slot: Slot) -> usize {
        let len = self.slot_len(slot);
        if len > 0 {
            let mut cleared = Arena::default();
            self.replace_slot(slot, vec![empty(slot)])
                .into_iter()
                .for_each(|segment| _ = cleared.push(segment));
            self.pending_free.push(cleared);
        }
        len
    }

    /// Moves the entries of a slot to another table, in time proportional to the number of its segments and large entries. At most 64
    /// entries are copied. A scan of the slot can continue in the other table.
    ///
    /// # Panics
    /// Panics if `to` has entries in the slot, or if the two tables hash keys differently. To get the same hash function, create both
    /// tables from random generators that are in the same state.
    pub fn move_slot(&mut self, slot: Slot, to: &mut Self) {
        assert_eq!(to.slot_len(slot), 0, "the slot is empty in the receiving table");
        if self.slot_len(slot) == 0 {
            return;
        }
        assert_eq!(self.hash(b"key"), to.hash(b"key"), "both tables have the same hash function");
        if self.directory.totals(slot).is_none() {
            return self.move_entries(slot, to);
        }
        let segments = self.replace_slot(slot, vec![empty(slot)]);
        for segment in &segments {
            segment.remove_from_size_classes(&mut self.sizes);
            segment.footprints().for_each(|footprint| to.sizes.add(footprint));
            self.sizes.count_turnover(segment.totals().bytes);
            to.sizes.count_turnover(segment.totals().bytes);
        }
        to.replace_slot(slot, segments);
    }

    fn move_entries(&mut self, slot: Slot, to: &mut Self) {
        while let Some(id) = self.directory.find(slot, 0)
            && let Some(at) = bits(self.segments[id].positions_in(slot)).next()
        {
            let key = self.segments[id].key(at).to_vec();
            to.attach(EntryLocation { slot, hash: self.hash(&key) }, &key, self.detach(Place::new(id, at)));
        }
    }

    /// Replaces the segments of a slot by `new`, which must cover the slot. Returns the previous segments.
    fn replace_slot(&mut self, slot: Slot, new: Vec<Segment>) -> Vec<Segment> {
        self.split_while(slot, 0, |segment| segment.span.is_shared());
        let whole = Span::of_slot(slot);
        let mut old = Vec::new();
        let mut next = whole.first();
        while next < whole.end() {
            let segment = self.remove_segment(self.segment_at_point(next).expect("the spans cover the slot"));
            next = segment.span.end();
            old.push(segment);
        }
        let last = new.into_iter().fold(None, |_, segment| Some(self.add_segment(segment)));
        self.merge_while_sparse(last.expect("the spans cover the slot"));
        old
    }
}

fn empty(slot: Slot) -> Segment {
    Segment::new(Span::of_slot(slot))
}
