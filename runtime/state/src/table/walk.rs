//! What goes over a table in pieces: expiry, scans, samples, clearing. Each call does a bounded part, a segment or
//! a few, and the place to go on from is either kept in the table or, for a scan, is a hash: the cursor says which
//! hashes were passed, and since an entry never changes its hash, no growth or removal between calls can make a
//! scan miss or repeat it.

use super::entry::{Entry, Object};
use super::entry_location::EntryLocation;
use super::hints::Hints;
use super::record::NEVER;
use super::segment_index::SegmentName;
use super::slot_table::SlotTable;
use super::{Table, of_slot};
use crate::slot::Slot;
use machine::WallTime;

/// What [`Table::expire_some`] did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expired {
    /// How many entries were removed.
    pub removed: usize,
    /// Whether more may be due already.
    pub more: bool,
}

impl Table {
    /// Removes entries that are expired at `now`, telling slot and key of each. Walks segments of at most
    /// [`MOVES_MAX`](super::MOVES_MAX) entries until `budget` entries were looked at, at least one segment.
    pub fn expire_some(
        &mut self,
        now: WallTime,
        budget: usize,
        mut gone: impl FnMut(Slot, &[u8]),
    ) -> Expired {
        self.take_expired(now, budget, |slot, key, _| gone(slot, key))
    }

    /// Does the same as [`expire_some`](Self::expire_some), and also passes on each value that is an object.
    pub fn take_expired(
        &mut self,
        now: WallTime,
        budget: usize,
        mut gone: impl FnMut(Slot, &[u8], Option<Box<dyn Object>>),
    ) -> Expired {
        let mut seen = 0;
        let mut removed = 0;
        while let Some(name) = self.hints.due(now) {
            if seen > 0 && seen >= budget {
                return Expired { removed, more: true };
            }
            let before = self.len;
            seen += self.walk_expired(name, now, |key, object| gone(name.slot, key, object)).max(1);
            removed += before - self.len;
        }
        Expired { removed, more: false }
    }

    /// When [`Table::expire_some`] next has something to look at: not after the earliest expiry.
    #[must_use]
    pub fn next_expiry(&self) -> Option<WallTime> {
        self.hints.earliest()
    }

    /// Shows some entries of a slot (those of one segment, at most 64) that are not expired at `now`, and returns
    /// the cursor from which to go on: 0 to begin, 0 at the end, under 2^32 between.
    ///
    /// An entry that is there from the first call to the last is shown exactly once, whatever is set and removed
    /// between calls, and no key is ever shown twice. A cursor means the same as long as this `Table` lives; after
    /// a restart, begin again.
    pub fn scan(&self, slot: Slot, cursor: u64, now: WallTime, mut visit: impl FnMut(Entry<'_>)) -> u64 {
        let (Some(table), Ok(from)) = (of_slot(&self.slots, slot), u32::try_from(cursor)) else { return 0 };
        let (first, last) = table.alike(from);
        let mut index = Some(table.index_of(from));
        while let Some(segment) = index.map(|index| table.segment(index)) {
            (0..segment.len())
                .filter(|at| !segment.record(*at).is_expired(now))
                // A cursor within a segment is from when there were more of them. Rare, so the hash is not kept.
                .filter(|at| from == first || self.hash(segment.key(*at)) >= from)
                .for_each(|at| visit(segment.entry(at, self.track, now)));
            index = segment.next.map(core::num::NonZeroU32::get);
        }
        match last {
            u32::MAX => 0,
            last => u64::from(last) + 1,
        }
    }

    /// Shows the entries of a slot that have the hash of this aim and are not expired at `now`: nearly always one at
    /// most. Looks at one segment.
    pub fn twins(&self, aim: EntryLocation, now: WallTime, mut visit: impl FnMut(Entry<'_>)) {
        let Some(table) = of_slot(&self.slots, aim.slot) else { return };
        let mut index = Some(table.index_of(aim.hash));
        while let Some(segment) = index.map(|index| table.segment(index)) {
            (0..segment.len())
                .filter(|at| !segment.record(*at).is_expired(now) && self.hash(segment.key(*at)) == aim.hash)
                .for_each(|at| visit(segment.entry(at, self.track, now)));
            index = segment.next.map(core::num::NonZeroU32::get);
        }
    }

    /// The first slot from `from` on, that one included, with an entry, expired ones counted. O([`Slot::COUNT`]).
    #[must_use]
    pub fn occupied_from(&self, from: Slot) -> Option<Slot> {
        let after = self.slots.get(from.index()..)?.iter().position(Option::is_some)?;
        Slot::new((from.index() + after) as u16)
    }

    /// Empties a slot, in time proportional to its number of segments. [`Table::free_some`] frees the memory. Returns
    /// how many entries the slot had.
    pub fn clear_slot(&mut self, slot: Slot) -> usize {
        for segment in 0..of_slot(&self.slots, slot).map_or(0, SlotTable::segments) as u32 {
            self.unregister(SegmentName { slot, segment });
        }
        self.free_later(slot)
    }

    /// Empties all slots at once: O([`Slot::COUNT`]). [`Table::free_some`] frees the memory.
    pub fn clear(&mut self) {
        self.hints = Hints::default();
        self.indexes = Default::default();
        for slot in Slot::all() {
            self.free_later(slot);
        }
    }

    /// Frees up to `budget` cleared segments, of at most 64 entries each. Returns true if more are left.
    pub fn free_some(&mut self, budget: usize) -> bool {
        for _ in 0..budget {
            let Some(table) = self.buried.last_mut() else { return false };
            let last = table.segment(table.segments() as u32 - 1);
            last.write_off(&mut self.sizes);
            self.sizes.count_turnover(last.allocated());
            if table.pop().is_none() {
                self.buried.pop();
            }
        }
        !self.buried.is_empty()
    }

    /// Sets aside the table of a slot whose segments are no longer registered. Returns how many entries it had.
    fn free_later(&mut self, slot: Slot) -> usize {
        let Some(table) = self.slots.get_mut(slot.index()).and_then(Option::take) else { return 0 };
        let len = table.len;
        self.len -= len;
        self.expiring -= table.expiring;
        self.bytes -= table.bytes;
        self.buried.push(table);
        len
    }

    /// Removes the expired entries of one segment and passes them to `gone`. Returns how many entries it examined.
    fn walk_expired(
        &mut self,
        name: SegmentName,
        now: WallTime,
        gone: impl FnMut(&[u8], Option<Box<dyn Object>>),
    ) -> usize {
        let segment = self.named(name);
        let (walked, deadline) = (segment.len(), segment.walk_at);
        let mut removed = 0;
        self.change(name.slot, name.segment, NEVER, |segment, sizes| {
            let (count, moved) = segment.take_expired(now, sizes, gone);
            removed = count;
            moved
        });
        self.expired += removed as u64;
        self.after_removal(name, deadline);
        walked
    }
}
