//! Incremental operations on a table: expiry, scanning and clearing. Each call handles one or a few segments, which are groups of up to 64
//! entries.
//!
//! The table itself records the progress of expiry and clearing. A scan's cursor is a hash value: all entries with a
//! lower hash have been visited. An entry's hash never changes, so growth or removals between calls cannot make a scan
//! miss or repeat an entry.

use super::entry::{Entry, Object};
use super::entry_location::EntryLocation;
use super::hints::Hints;
use super::record::NEVER;
use super::segment_index::SegmentName;
use super::slot_table::SlotTable;
use super::{Table, of_slot};
use crate::slot::Slot;
use machine::WallTime;

/// The result of [`Table::expire_some`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expired {
    /// How many entries were removed.
    pub removed: usize,
    /// Whether the table may still contain expired entries.
    pub more: bool,
}

impl Table {
    /// Removes entries that have expired at `now`, and passes the slot and key of each to `on_expired`. It visits whole
    /// segments, of at most [`MOVES_MAX`](super::MOVES_MAX) entries each, until it has examined `budget` entries. Even with a budget of 0,
    /// one segment is visited if any segment is due for an expiry check.
    pub fn expire_some(
        &mut self,
        now: WallTime,
        budget: usize,
        mut on_expired: impl FnMut(Slot, &[u8]),
    ) -> Expired {
        self.take_expired(now, budget, |slot, key, _| on_expired(slot, key))
    }

    /// Does the same as [`expire_some`](Self::expire_some), and also passes each value that is an object to `on_expired`.
    pub fn take_expired(
        &mut self,
        now: WallTime,
        budget: usize,
        mut on_expired: impl FnMut(Slot, &[u8], Option<Box<dyn Object>>),
    ) -> Expired {
        let mut seen = 0;
        let mut removed = 0;
        while let Some(name) = self.hints.due(now) {
            if seen > 0 && seen >= budget {
                return Expired { removed, more: true };
            }
            let before = self.len;
            seen += self.walk_expired(name, now, |key, object| on_expired(name.slot, key, object)).max(1);
            removed += before - self.len;
        }
        Expired { removed, more: false }
    }

    /// Returns when [`Table::expire_some`] should next be called. This is never after the earliest expiry.
    #[must_use]
    pub fn next_expiry(&self) -> Option<WallTime> {
        self.hints.earliest()
    }

    /// Visits the unexpired entries of one segment of a slot, and returns the cursor for the next call. A segment has at most 64 entries. A
    /// scan starts with the cursor 0 and is complete when 0 is returned. All cursors are below 2^32.
    ///
    /// An entry that exists for the whole scan is visited exactly once, regardless of changes between calls, and no key
    /// is visited twice. A cursor is valid for the life of this `Table`, so a scan must start over after a restart.
    pub fn scan(&self, slot: Slot, cursor: u64, now: WallTime, mut visit: impl FnMut(Entry<'_>)) -> u64 {
        let (Some(table), Ok(from)) = (of_slot(&self.slots, slot), u32::try_from(cursor)) else { return 0 };
        let (first, last) = table.hash_range(from);
        let mut index = Some(table.index_of(from));
        while let Some(segment) = index.map(|index| table.segment(index)) {
            (0..segment.len())
                .filter(|at| !segment.record(*at).is_expired(now))
                // The cursor points into the middle of a segment only after a merge. Only then must the keys be hashed
                // again to skip those already visited, and that is rare enough to be cheap.
                .filter(|at| from == first || self.hash(segment.key(*at)) >= from)
                .for_each(|at| visit(segment.entry(at, self.track, now)));
            index = segment.next.map(core::num::NonZeroU32::get);
        }
        match last {
            u32::MAX => 0,
            last => u64::from(last) + 1,
        }
    }

    /// Visits the unexpired entries that have the slot and hash of `location`. There is more than one such entry only if the hashes of two
    /// keys collide, which is very rare. Only the segment for that hash is searched.
    pub fn twins(&self, location: EntryLocation, now: WallTime, mut visit: impl FnMut(Entry<'_>)) {
        let Some(table) = of_slot(&self.slots, location.slot) else { return };
        let mut index = Some(table.index_of(location.hash));
        while let Some(segment) = index.map(|index| table.segment(index)) {
            (0..segment.len())
                .filter(|at| {
                    !segment.record(*at).is_expired(now) && self.hash(segment.key(*at)) == location.hash
                })
                .for_each(|at| visit(segment.entry(at, self.track, now)));
            index = segment.next.map(core::num::NonZeroU32::get);
        }
    }

    /// Returns the first slot at or after `from` that has an entry, even an expired one. Takes O([`Slot::COUNT`]) time.
    #[must_use]
    pub fn occupied_from(&self, from: Slot) -> Option<Slot> {
        let after = self.slots.get(from.index()..)?.iter().position(Option::is_some)?;
        Slot::new((from.index() + after) as u16)
    }

    /// Empties a slot, in time proportional to its number of segments. The memory is freed by later calls of [`Table::free_some`]. Returns
    /// how many entries the slot had.
    pub fn clear_slot(&mut self, slot: Slot) -> usize {
        for segment in 0..of_slot(&self.slots, slot).map_or(0, SlotTable::segments) as u32 {
            self.unregister(SegmentName { slot, segment });
        }
        self.free_later(slot)
    }

    /// Moves the entries of a slot to another table without copying them, in time proportional to the number of its
    /// segments and large entries. A scan of the slot can continue in the other table.
    ///
    /// # Panics
    /// Panics if `to` has entries in the slot, or if the two tables hash keys differently. To get the same hash function, create both
    /// tables from random generators that are in the same state.
    pub fn move_slot(&mut self, slot: Slot, to: &mut Self) {
        assert_eq!(to.slot_len(slot), 0, "the slot is empty in the receiving table");
        if self.clear_slot(slot) == 0 {
            return;
        }
        assert_eq!(self.hash(b"key"), to.hash(b"key"), "both tables have the same hash function");
        let table = self.pending_free.pop().expect("the slot was just cleared");
        let segments = 0..table.segments() as u32;
        for footprint in segments.clone().flat_map(|segment| table.segment(segment).footprints()) {
            self.sizes.remove(footprint);
            to.sizes.add(footprint);
        }
        self.sizes.count_turnover(table.bytes);
        to.sizes.count_turnover(table.bytes);
        to.len += table.len;
        to.expiring += table.expiring;
        to.bytes += table.bytes;
        to.allocate_slots();
        to.slots[slot.index()] = Some(table);
        segments.for_each(|segment| to.register(SegmentName { slot, segment }));
    }

    /// Empties all slots, in O([`Slot::COUNT`]) time. The memory is freed by later calls of [`Table::free_some`].
    pub fn clear(&mut self) {
        self.hints = Hints::default();
        self.indexes = Default::default();
        for slot in Slot::all().take(self.slots.len()) {
            self.free_later(slot);
        }
    }

    /// Frees up to `budget` cleared segments, of at most 64 entries each. Returns true if more are left.
    pub fn free_some(&mut self, budget: usize) -> bool {
        self.free_some_except_objects(budget, drop)
    }

    /// Does the same as [`free_some`](Self::free_some), but passes each object to `on_object` instead of dropping it.
    pub fn free_some_except_objects(
        &mut self,
        budget: usize,
        mut on_object: impl FnMut(Box<dyn Object>),
    ) -> bool {
        for _ in 0..budget {
            let Some(table) = self.pending_free.last_mut() else { return false };
            let last = table.segment_mut(table.segments() as u32 - 1);
            last.remove_from_size_classes(&mut self.sizes);
            self.sizes.count_turnover(last.allocated());
            last.take_objects().for_each(&mut on_object);
            if table.pop().is_none() {
                self.pending_free.pop();
            }
        }
        !self.pending_free.is_empty()
    }

    /// Moves a slot's table to `pending_free`, and returns how many entries the slot had. The slot's segments must already have been
    /// removed from the expiry hints and the segment indexes.
    fn free_later(&mut self, slot: Slot) -> usize {
        let Some(table) = self.slots.get_mut(slot.index()).and_then(Option::take) else { return 0 };
        let len = table.len;
        self.len -= len;
        self.expiring -= table.expiring;
        self.bytes -= table.bytes;
        self.pending_free.push(table);
        len
    }

    /// Removes the expired entries of one segment and passes them to `on_expired`. Returns how many entries it examined.
    fn walk_expired(
        &mut self,
        name: SegmentName,
        now: WallTime,
        on_expired: impl FnMut(&[u8], Option<Box<dyn Object>>),
    ) -> usize {
        let segment = self.named(name);
        let (walked, deadline) = (segment.len(), segment.walk_at);
        let mut removed = 0;
        self.change(name.slot, name.segment, NEVER, |segment, sizes| {
            let (count, moved) = segment.take_expired(now, sizes, on_expired);
            removed = count;
            moved
        });
        self.expired += removed as u64;
        self.after_removal(name, deadline);
        walked
    }
}
