//! The table's bookkeeping. Every change to a segment goes through this file, which keeps the entry counts, the memory
//! totals, the expiry hints and the segment indexes correct. This file also splits full segments, merges sparse ones
//! and releases the tables of empty slots. A segment holds up to 64 entries of one slot. Its expiry hint is the time at which it must next
//! be checked for expired entries. The segment indexes list the segments from which random entries are drawn.

use super::large::Large;
use super::record::NEVER;
use super::segment::Segment;
use super::segment_index::{Scope, SegmentName};
use super::size_classes::SizeClasses;
use super::slot_table::SlotTable;
use super::{FREED_AT_ONCE_MAX, Table, hash_by, named_mut, of_slot, of_slot_mut};
use crate::slot::Slot;

impl Table {
    #[inline]
    pub(super) fn allocate_slots(&mut self) {
        if self.slots.is_empty() {
            self.slots = core::iter::repeat_with(|| None).take(Slot::COUNT).collect();
        }
    }

    /// Returns a segment with room for an entry of this hash, creating one if necessary.
    pub(super) fn make_room(&mut self, slot: Slot, hash: u32) -> u32 {
        self.allocate_slots();
        // One split usually makes room. Another split is needed only if all 64 entries end up in the same half as the new hash.
        loop {
            let table = self.slots[slot.index()].get_or_insert_with(|| {
                let table = Box::new(SlotTable::new());
                self.bytes += table.bytes;
                table
            });
            let index = table.open_index(hash);
            if !table.segment(index).is_full() {
                return index;
            }
            let before = table.bytes;
            let new = if table.can_split(index) {
                let (new, moved) = table.split(hash, |key| hash_by(&self.hasher, key));
                self.moved += moved as u64;
                new
            } else {
                table.add_overflow(index)
            };
            self.bytes = self.bytes + table.bytes - before;
            self.register(SegmentName { slot, segment: index });
            self.register(SegmentName { slot, segment: new });
        }
    }

    /// Removes an entry. Returns its [`Large`] allocation, if it has one.
    pub(super) fn take(&mut self, slot: Slot, segment: u32, at: usize) -> Option<Large> {
        let deadline = self.deadline_of(slot, segment, at).unwrap_or(NEVER);
        let mut large = None;
        self.change(slot, segment, NEVER, |segment, sizes| {
            let moved;
            (large, moved) = segment.remove(at, sizes);
            moved
        });
        self.after_removal(SegmentName { slot, segment }, deadline);
        large
    }

    /// Applies `change` to a segment and updates the bookkeeping. If the change gives an entry a deadline, pass that deadline as
    /// `deadline`, so that the segment's expiry hint can be moved earlier. Otherwise pass `NEVER`. `change` returns the number of entries
    /// that it moved.
    pub(super) fn change(
        &mut self,
        slot: Slot,
        segment: u32,
        deadline: u64,
        change: impl FnOnce(&mut Segment, &mut SizeClasses) -> usize,
    ) {
        let Some(table) = of_slot_mut(&mut self.slots, slot) else { return };
        let (len, expiring, bytes) = (table.len, table.expiring, table.bytes);
        self.moved += table.change(segment, |segment| change(segment, &mut self.sizes)) as u64;
        self.len = self.len + table.len - len;
        self.expiring = self.expiring + table.expiring - expiring;
        self.bytes = self.bytes + table.bytes - bytes;
        self.sizes.count_turnover(table.bytes.abs_diff(bytes));
        let name = SegmentName { slot, segment };
        let segment = table.segment_mut(segment);
        let walk_at = if segment.expiring() == 0 { NEVER } else { deadline.min(segment.walk_at) };
        self.hints.set(name, segment, walk_at);
        if !Scope::BOTH.iter().all(|scope| segment.listings[*scope as usize].suits(segment.count(*scope))) {
            self.list(name, Segment::count);
        }
    }

    /// Cleans up after entries were removed from a segment: corrects the expiry hint, merges sparse segments and releases the slot's table
    /// if it is empty. `deadline` is the earliest deadline among the removed entries.
    pub(super) fn after_removal(&mut self, name: SegmentName, deadline: u64) {
        let segment = named_mut(&mut self.slots, name);
        // If the hint was the deadline of a removed entry, the hint is now too early. The next expiry check would correct it, but the
        // `volatile-ttl` policy uses the hints to pick its victim and needs the correct value at once.
        if deadline != NEVER && segment.walk_at == deadline {
            let earliest = segment.earliest();
            self.hints.set(name, segment, earliest);
        }
        self.merge_while_sparse(name);
        let Some(table) = self.slots[name.slot.index()].take_if(|table| table.len == 0) else { return };
        self.bytes -= table.bytes;
        if table.segments() > FREED_AT_ONCE_MAX {
            self.pending_free.push(table);
        }
    }

    /// Merges a segment with its sibling, and the result with its own sibling, for as long as the two segments together
    /// have few entries.
    fn merge_while_sparse(&mut self, SegmentName { slot, mut segment }: SegmentName) {
        while let Some(table) = of_slot(&self.slots, slot)
            && let Some(sibling) = table.sparse_sibling(segment)
        {
            let (kept, removed) = (segment.min(sibling), segment.max(sibling));
            // The merge moves the last segment to the index of the removed segment.
            let last = table.segments() as u32 - 1;
            for segment in [kept, removed, last] {
                self.unregister(SegmentName { slot, segment });
            }
            let Some(table) = of_slot_mut(&mut self.slots, slot) else { return };
            let before = table.bytes;
            self.moved += table.merge(kept, removed) as u64;
            self.bytes = self.bytes + table.bytes - before;
            self.register(SegmentName { slot, segment: kept });
            if removed != last {
                self.register(SegmentName { slot, segment: removed });
            }
            segment = kept;
        }
    }

    /// Updates a segment's expiry hint and its positions in the segment indexes.
    pub(super) fn register(&mut self, name: SegmentName) {
        let segment = named_mut(&mut self.slots, name);
        let earliest = segment.earliest();
        self.hints.set(name, segment, earliest);
        self.list(name, Segment::count);
    }

    /// Removes a segment from the hints and the indexes.
    pub(super) fn unregister(&mut self, name: SegmentName) {
        self.hints.set(name, named_mut(&mut self.slots, name), NEVER);
        self.list(name, |_, _| 0);
    }

    /// Updates a segment's level in both segment indexes (see `segment_index.rs`). For each index, `count` returns the entry count that
    /// determines the level. A count of 0 removes the segment from that index.
    fn list(&mut self, name: SegmentName, count: fn(&Segment, Scope) -> usize) {
        for (scope, index) in Scope::BOTH.into_iter().zip(&mut self.indexes) {
            let segment = named_mut(&mut self.slots, name);
            let count = count(segment, scope);
            let old = segment.listings[scope as usize];
            if old.suits(count) {
                continue;
            }
            let successor = index.remove(old);
            segment.listings[scope as usize] = index.add(name, count);
            if let Some(successor) = successor {
                named_mut(&mut self.slots, successor).listings[scope as usize] = old;
            }
        }
    }
}
