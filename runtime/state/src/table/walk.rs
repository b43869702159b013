//! Incremental operations on a table: expiry, scanning and clearing. Each call handles one or a few segments, which are groups of up to 64
//! entries.
//!
//! The table itself records the progress of expiry and clearing. A scan's cursor is a hash value: all entries with a
//! lower hash have been visited. An entry's hash never changes, so growth or removals between calls cannot make a scan
//! miss or repeat an entry.

use super::Table;
use super::arena::Arena;
use super::directory::Directory;
use super::entry::{Entry, Object};
use super::entry_location::EntryLocation;
use super::hints::Hints;
use super::record::NEVER;
use super::segment::bits;
use super::segment_index::SegmentId;
use super::span::{Span, point};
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
        while let Some(id) = self.hints.due(now) {
            if seen > 0 && seen >= budget {
                return Expired { removed, more: true };
            }
            let before = self.len;
            seen += self.walk_expired(id, now, &mut on_expired).max(1);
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
        let Ok(from) = u32::try_from(cursor) else { return 0 };
        let Some(id) = self.directory.find(slot, from) else { return 0 };
        let segment = &self.segments[id];
        if point(slot, from) == segment.span.first() {
            segment.prefetch_keys();
        }
        // The cursor points into the middle of a segment only after a merge. Only then must the keys be hashed again to skip those already
        // visited, and that is rare enough to be cheap.
        let is_at_start = from == 0 || point(slot, from) == segment.span.first();
        bits(segment.positions_in(slot))
            .filter(|at| !segment.record(*at).is_expired(now))
            .filter(|at| is_at_start || self.hash(segment.key(*at)) >= from)
            .for_each(|at| visit(segment.entry(at, self.track, now)));
        let end = segment.span.end();
        if end < Span::of_slot(slot).end() { end - point(slot, 0) } else { 0 }
    }

    /// Visits the entries whose keys `is_wanted` accepts, even expired ones, in the order of a scan. Returns false as soon as `visit` does.
    pub fn select(
        &self,
        is_wanted: impl Fn(&[u8]) -> bool,
        mut visit: impl FnMut(&Entry<'_>) -> bool,
    ) -> bool {
        let segment_at = |point| self.segment_at_point(point).map(|id| &self.segments[id]);
        let mut next = segment_at(0);
        let mut found = Vec::new();
        while let Some(segment) = next {
            next = segment_at(segment.span.end());
            if let Some(next) = next {
                next.prefetch_keys();
                segment_at(next.span.end()).inspect(|after| after.prefetch());
            }
            found.extend(
                (0..segment.len()).filter(|at| is_wanted(segment.key(*at))).map(|at| (segment.slot(at), at)),
            );
            found.sort_unstable();
            if !found.drain(..).all(|(_, at)| visit(&segment.entry(at, self.track, WallTime::default()))) {
                return false;
            }
        }
        true
    }

    /// Visits the unexpired entries that have the slot and hash of `location`. There is more than one such entry only if the hashes of two
    /// keys collide, which is very rare. Only the segment for that hash is searched.
    pub fn twins(&self, location: EntryLocation, now: WallTime, mut visit: impl FnMut(Entry<'_>)) {
        let Some(id) = self.directory.find(location.slot, location.hash) else { return };
        let segment = &self.segments[id];
        segment
            .tagged(location.hash)
            .filter(|at| segment.slot(*at) == location.slot && self.hash(segment.key(*at)) == location.hash)
            .filter(|at| !segment.record(*at).is_expired(now))
            .for_each(|at| visit(segment.entry(at, self.track, now)));
    }

    /// Empties all slots, without visiting their entries. The memory is freed by later calls of [`Table::free_some`].
    pub fn clear(&mut self) {
        self.hints = Hints::default();
        self.indexes = Default::default();
        self.directory = Directory::default();
        self.pending_free.extend(self.segments.last_id().map(|_| core::mem::take(&mut self.segments)));
        (self.len, self.expiring, self.bytes) = (0, 0, 0);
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
            let Some(mut segment) = self.pending_free.last_mut().and_then(Arena::pop) else { return false };
            self.pending_free.pop_if(|segments| segments.len() == 0);
            segment.remove_from_size_classes(&mut self.sizes);
            self.sizes.count_turnover(segment.totals().bytes);
            segment.take_objects().for_each(&mut on_object);
        }
        !self.pending_free.is_empty()
    }

    /// Removes the expired entries of one segment and passes them to `on_expired`. Returns how many entries it examined.
    fn walk_expired(
        &mut self,
        id: SegmentId,
        now: WallTime,
        on_expired: impl FnMut(Slot, &[u8], Option<Box<dyn Object>>),
    ) -> usize {
        let segment = &self.segments[id];
        let (walked, deadline) = (segment.len(), segment.walk_at);
        let mut removed = 0;
        self.change(id, NEVER, |segment, sizes| {
            let (count, moved) = segment.take_expired(now, sizes, on_expired);
            removed = count;
            moved
        });
        self.expired += removed as u64;
        self.after_removal(id, deadline);
        walked
    }
}
