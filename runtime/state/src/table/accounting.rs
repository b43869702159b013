//! The table's bookkeeping. Every change to a segment goes through this file, which keeps the entry counts, the memory totals, the
//! directory, the expiry hints and the segment indexes correct. A segment's expiry hint is the time at which it must next be checked for
//! expired entries. The segment indexes list the segments from which random entries are drawn.

use super::Table;
use super::large::Large;
use super::record::NEVER;
use super::segment::{Segment, Totals};
use super::segment_index::{Scope, SegmentId};
use super::size_classes::SizeClasses;

impl Table {
    /// Removes an entry. Returns its [`Large`] allocation, if it has one.
    pub(super) fn take(&mut self, id: SegmentId, at: usize) -> Option<Large> {
        let deadline = self.segments[id].record(at).deadline();
        let mut large = None;
        self.change(id, NEVER, |segment, sizes| {
            let moved;
            (large, moved) = segment.remove(at, sizes);
            moved
        });
        self.after_removal(id, deadline);
        large
    }

    /// Applies `change` to a segment and updates the bookkeeping. If the change gives an entry a deadline, pass that deadline as
    /// `deadline`, so that the segment's expiry hint can be moved earlier. Otherwise pass `NEVER`. `change` returns the number of entries
    /// that it moved.
    pub(super) fn change(
        &mut self,
        id: SegmentId,
        deadline: u64,
        change: impl FnOnce(&mut Segment, &mut SizeClasses) -> usize,
    ) {
        let before = self.segments[id].totals();
        self.moved += change(&mut self.segments[id], &mut self.sizes) as u64;
        let after = self.segments[id].totals();
        self.count(id, before, after);
        self.sizes.count_turnover(after.bytes.abs_diff(before.bytes));
        let segment = &mut self.segments[id];
        let walk_at = if after.expiring == 0 { NEVER } else { deadline.min(segment.walk_at) };
        self.hints.set(id, segment, walk_at);
        if !Scope::BOTH.iter().all(|scope| segment.listings[*scope as usize].suits(segment.count(*scope))) {
            self.list(id, Segment::count);
        }
    }

    /// Updates the totals of the table and of a segment's slot, after the segment's totals have changed.
    #[inline]
    pub(super) fn count(&mut self, id: SegmentId, before: Totals, after: Totals) {
        self.len = self.len + after.len - before.len;
        self.expiring = self.expiring + after.expiring - before.expiring;
        self.bytes = self.bytes + after.bytes - before.bytes;
        if let Some(slot) = self.directory.totals_mut(self.segments[id].span) {
            slot.len = slot.len + after.len - before.len;
            slot.bytes = slot.bytes + after.bytes - before.bytes;
        }
    }

    /// Cleans up after entries were removed from a segment: corrects the expiry hint and merges sparse segments. `deadline` is the earliest
    /// deadline among the removed entries.
    pub(super) fn after_removal(&mut self, id: SegmentId, deadline: u64) {
        // If the hint was the deadline of a removed entry, the hint is now too early. The next expiry check would correct it, but the
        // `volatile-ttl` policy uses the hints to pick its victim and needs the correct value at once.
        if deadline != NEVER && self.segments[id].walk_at == deadline {
            let segment = &mut self.segments[id];
            let earliest = segment.earliest();
            self.hints.set(id, segment, earliest);
        }
        self.merge_while_sparse(id);
    }

    /// Adds a segment to the table. It takes over its span in the directory.
    pub(super) fn add_segment(&mut self, segment: Segment) -> SegmentId {
        let id = self.segments.push(segment);
        self.register(id);
        id
    }

    /// Removes a segment from the table, and gives its ID to the last segment. The caller must cover its span with another segment.
    pub(super) fn remove_segment(&mut self, id: SegmentId) -> Segment {
        self.unregister(id);
        let last = self.segments.last_id().filter(|last| *last != id);
        last.inspect(|last| self.unregister(*last));
        let mut segment = self.segments.pop().expect("the segment exists");
        if last.is_some() {
            core::mem::swap(&mut self.segments[id], &mut segment);
            self.register(id);
        }
        segment
    }

    /// Adds a segment to the directory, the totals, the hints and the indexes.
    pub(super) fn register(&mut self, id: SegmentId) {
        self.directory.assign(self.segments[id].span, id);
        self.count(id, Totals::default(), self.segments[id].totals());
        self.hints.insert(id, &self.segments[id]);
        self.list(id, Segment::count);
    }

    /// Removes a segment from the totals, the hints and the indexes.
    pub(super) fn unregister(&mut self, id: SegmentId) {
        self.count(id, self.segments[id].totals(), Totals::default());
        self.hints.remove(id, &self.segments[id]);
        self.list(id, |_, _| 0);
    }

    /// Updates a segment's level in both segment indexes (see `segment_index.rs`). For each index, `count` returns the entry count that
    /// determines the level. A count of 0 removes the segment from that index.
    fn list(&mut self, id: SegmentId, count: fn(&Segment, Scope) -> usize) {
        for (scope, index) in Scope::BOTH.into_iter().zip(&mut self.indexes) {
            let segment = &mut self.segments[id];
            let count = count(segment, scope);
            let old = segment.listings[scope as usize];
            if old.suits(count) {
                continue;
            }
            let successor = index.remove(old);
            segment.listings[scope as usize] = index.add(id, count);
            if let Some(successor) = successor {
                self.segments[successor].listings[scope as usize] = old;
            }
        }
    }
}
