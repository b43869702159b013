//! The location of a key, computed once and reused for several operations.
//!
//! A single lookup does not need a precomputed location. A caller with a batch of keys computes all locations,
//! [prefetches](Table::prefetch) them and then looks up each key. A location holds only a slot and a hash, so changes
//! to the table cannot invalidate it.

use super::Table;
use crate::slot::Slot;
use crate::table::View;
use machine::WallTime;

/// The slot and hash of a key. It is valid only for the table that computed it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntryLocation {
    pub(super) slot: Slot,
    pub(super) hash: u32,
}

impl EntryLocation {
    /// Returns the slot.
    #[must_use]
    #[inline]
    pub const fn slot(self) -> Slot {
        self.slot
    }

    /// Returns the hash of the key. It is stable for the life of the table and determines the order of a
    /// [scan](Table::scan).
    #[must_use]
    #[inline]
    pub const fn hash(self) -> u32 {
        self.hash
    }
}

impl Table {
    /// Computes the location of a key, whether or not the key exists, and prefetches its slot's element of the directory.
    #[must_use]
    #[inline]
    pub fn aim(&self, slot: Slot, key: &[u8]) -> EntryLocation {
        self.directory.prefetch_slot(slot);
        EntryLocation { slot, hash: self.hash(key) }
    }

    /// Returns the value of a key and marks it as used, like [`Table::get`] but without the rest of the entry. Returns
    /// `None` if the key is missing or has expired at `now`. An expired entry is removed.
    #[inline]
    pub fn value_at(&mut self, location: EntryLocation, key: &[u8], now: WallTime) -> Option<View<'_>> {
        let (segment, at) = self.find(location, key)?;
        if !self.mark_used(segment, at, now) {
            self.take(segment, at);
            self.expired += 1;
            return None;
        }
        Some(self.segments[segment].value(at))
    }
}
