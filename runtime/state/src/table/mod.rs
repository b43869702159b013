//! The key-value table of one core. Its entries are ordered by slot, so slots can be moved, counted, snapshotted and scanned independently.
//!
//! The entries are stored in segments of up to 64 entries. No call moves more than [`MOVES_MAX`] entries in memory, regardless of the
//! table's size, so there are no long pauses for rehashing. To keep that bound, the table grows by splitting one segment and shrinks by
//! merging sparse segments. Expired entries are removed one segment at a time, and cleared data is set aside and freed incrementally.
//!
//! The hash function for lookups gets a random seed at startup, because clients choose the table's keys and could otherwise cause
//! collisions. The order of a scan depends only on that seed and on the operations applied to the table so far.

mod accounting;
mod arena;
mod cache_line;
mod chunks;
mod compaction;
mod content;
mod directory;
mod entry;
mod entry_location;
mod evict;
mod growth;
mod hints;
mod large;
mod place;
mod prefetch;
mod record;
mod relocation;
mod room;
mod sampling;
mod segment;
mod segment_index;
mod size_classes;
mod slots;
mod span;
mod usage;
mod walk;

pub use compaction::Compactor;
pub use content::Attributes;
pub use content::{Content, Detached, TAG_MAX};
pub use entry::{ENTRY_OVERHEAD, Entry, Object, Value, View};
pub use entry_location::EntryLocation;
pub use evict::Policy;
pub use place::Place;
pub use prefetch::{PREFETCH_MAX, Warming};
pub use relocation::{Relocator, purge_free_pages};
pub use sampling::Sample;
pub use usage::Tracking;
pub use walk::Expired;

use crate::slot::Slot;
use ahash::RandomState;
use arena::Arena;
use core::hash::{BuildHasher, Hasher};
use directory::Directory;
use hints::Hints;
use machine::{Rng, WallTime};
use record::NEVER;
use segment_index::SEGMENT_ENTRIES_MAX;
use segment_index::{SegmentId, SegmentIndex};
use size_classes::SizeClasses;
use usage::Usage;

/// The maximum number of entries that one call moves. For [`Table::expire_some`], the limit applies to each segment that it visits.
/// Clearing or moving a slot that shares a segment with other slots first splits that segment, at most once for each bit of the slot.
/// The limit then applies to each split.
pub const MOVES_MAX: usize = SEGMENT_ENTRIES_MAX;

/// The expiry of a value that is being set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The value does not expire.
    Never,
    /// The value keeps the expiry of the previous value. It does not expire if the key is new.
    Keep,
    /// The value expires at this time.
    At(WallTime),
}

/// The result of [`Table::set`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Set {
    /// The key did not exist.
    New,
    /// The key existed and its value was replaced.
    Replaced,
}

/// All entries of a core, by slot.
#[derive(Debug)]
pub struct Table {
    directory: Directory,
    segments: Arena,
    hasher: RandomState,
    hints: Hints,
    /// One segment index for each [`segment_index::Scope`].
    indexes: [SegmentIndex; 2],
    track: Tracking,
    /// The random generator that decides whether an access increments the entry's frequency counter.
    rng: Rng,
    /// Cleared segments that are waiting to be freed incrementally.
    pending_free: Vec<Arena>,
    sizes: SizeClasses,
    len: usize,
    expiring: usize,
    bytes: usize,
    expired: u64,
    moved: u64,
}

impl Table {
    /// Creates an empty table. It allocates nothing until the first insertion.
    ///
    /// The secret seed of the hash function is drawn from the random generator `keys`. That generator must be seeded by the operating
    /// system in production, and from the simulation's seed in a simulation.
    #[must_use]
    pub fn new(keys: &mut Rng) -> Self {
        let [a, b, c, d] = core::array::from_fn(|_| keys.next_u64());
        Self {
            directory: Directory::default(),
            segments: Arena::default(),
            hasher: RandomState::with_seeds(a, b, c, d),
            hints: Hints::default(),
            indexes: Default::default(),
            track: Tracking::default(),
            rng: keys.clone(),
            pending_free: Vec::new(),
            sizes: SizeClasses::default(),
            len: 0,
            expiring: 0,
            bytes: 0,
            expired: 0,
            moved: 0,
        }
    }

    /// Selects whether accesses record recency or frequency. Call this at startup. A later change invalidates the usage data recorded so
    /// far, so eviction makes poor choices for a few minutes.
    pub fn set_tracking(&mut self, tracking: Tracking) {
        self.track = tracking;
    }

    /// Returns the entry of a key and marks it as used. If the entry has expired at `now`, it is removed and `None` is
    /// returned.
    #[inline]
    pub fn get(&mut self, slot: Slot, key: &[u8], now: WallTime) -> Option<Entry<'_>> {
        let (segment, at) = self.find_used(slot, key, now)?;
        Some(self.segments[segment].entry(at, self.track, now))
    }

    /// Returns the entry of a key without marking it as used. An entry that has expired at `now` is not returned, but
    /// it is not removed either.
    #[must_use]
    pub fn peek(&self, slot: Slot, key: &[u8], now: WallTime) -> Option<Entry<'_>> {
        let (segment, at) = self.find(self.aim(slot, key), key)?;
        let segment = &self.segments[segment];
        (!segment.record(at).is_expired(now)).then(|| segment.entry(at, self.track, now))
    }

    /// Returns the bytes of a value for modification in place, and marks the entry as used. Returns `None` if the key is missing or if the
    /// value is an object or a blob. A blob cannot be modified because it may be shared.
    pub fn get_mut(&mut self, slot: Slot, key: &[u8], now: WallTime) -> Option<&mut [u8]> {
        let (segment, at) = self.find_used(slot, key, now)?;
        self.segments[segment].value_mut(at)
    }

    /// Sets the value of a key. An expiry in the past is accepted, and the entry is then immediately treated as
    /// missing.
    ///
    /// A value of at least `BLOB_MIN` bytes is stored as a blob: an existing blob is shared, and plain bytes are copied
    /// once. Shorter values are always copied.
    pub fn set(&mut self, slot: Slot, key: &[u8], value: Value<'_>, expiry: Expiry, now: WallTime) -> Set {
        self.set_at(self.aim(slot, key), key, value, expiry, now)
    }

    /// Does the same as [`Table::set`], with a location from [`Table::aim`].
    #[inline]
    pub fn set_at(
        &mut self,
        location: EntryLocation,
        key: &[u8],
        value: Value<'_>,
        expiry: Expiry,
        now: WallTime,
    ) -> Set {
        let value = Content::bytes(0, value);
        let Some((segment, at)) = self.find(location, key) else {
            let deadline = Self::deadline_by(expiry, NEVER);
            self.insert(location, key, value, deadline, Usage::fresh(self.track, now));
            return Set::New;
        };
        let before = self.segments[segment].record(at).deadline();
        if self.mark_used(segment, at, now) {
            let deadline = Self::deadline_by(expiry, before);
            self.replace(segment, at, key, value, deadline);
            return Set::Replaced;
        }
        // The expired entry counts as missing, but its space is reused for the new one.
        self.expired += 1;
        let deadline = Self::deadline_by(expiry, NEVER);
        let used = Usage::fresh(self.track, now);
        self.change(segment, deadline, |segment, sizes| {
            segment.replace(at, key, value, deadline, used, sizes)
        });
        Set::New
    }

    /// Removes a key. Returns `true` if it existed and had not expired at `now`.
    pub fn remove(&mut self, slot: Slot, key: &[u8], now: WallTime) -> bool {
        let Some((segment, at)) = self.find_live(slot, key, now) else { return false };
        self.take(segment, at);
        true
    }

    /// Sets the expiry of a key, or removes the expiry if `at` is `None`. Returns `false` if the key is missing or has expired.
    pub fn expire_at(&mut self, slot: Slot, key: &[u8], at: Option<WallTime>, now: WallTime) -> bool {
        let Some((segment, place)) = self.find_live(slot, key, now) else { return false };
        let deadline = at.map_or(NEVER, WallTime::micros);
        self.change(segment, deadline, |segment, _| segment.set_deadline(place, deadline));
        true
    }

    /// Returns the number of entries, including expired entries that have not been removed yet.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the table has no entries.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the number of entries that have an expiry.
    #[must_use]
    pub const fn expiring(&self) -> usize {
        self.expiring
    }

    /// Returns the memory used by all entries, in bytes.
    ///
    /// The result is the allocated memory, rounded up to the allocator's size classes. The space of a removed entry is freed only later.
    /// Half of such unused space is subtracted, so that every removal lowers the result immediately.
    ///
    /// Resident memory is a few percent higher for a table that has only grown, and about 10% higher under constant eviction. Cleared
    /// entries are not counted, even before [`Table::free_some`] frees them.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the total number of entries that were removed because they had expired.
    #[must_use]
    pub const fn expired(&self) -> u64 {
        self.expired
    }

    /// Returns the total number of times that an entry was moved in memory.
    #[must_use]
    pub const fn moved(&self) -> u64 {
        self.moved
    }

    #[inline]
    fn hash(&self, key: &[u8]) -> u32 {
        hash_by(&self.hasher, key)
    }

    #[inline]
    fn find(&self, location: EntryLocation, key: &[u8]) -> Option<(SegmentId, usize)> {
        let id = self.directory.find(location.slot, location.hash)?;
        Some((id, self.segments[id].find(location, key)?))
    }

    /// Returns the segment and position of a key's entry. If the entry has expired, it is removed and `None` is
    /// returned.
    fn find_live(&mut self, slot: Slot, key: &[u8], now: WallTime) -> Option<(SegmentId, usize)> {
        let (segment, at) = self.find(self.aim(slot, key), key)?;
        if self.segments[segment].record(at).is_expired(now) {
            self.take(segment, at);
            self.expired += 1;
            return None;
        }
        Some((segment, at))
    }

    /// Like `find_live`, but also marks the entry as used.
    #[inline]
    fn find_used(&mut self, slot: Slot, key: &[u8], now: WallTime) -> Option<(SegmentId, usize)> {
        let (segment, at) = self.find(self.aim(slot, key), key)?;
        if self.mark_used(segment, at, now) {
            return Some((segment, at));
        }
        self.take(segment, at);
        self.expired += 1;
        None
    }

    /// Marks an entry as used. Returns `false`, and marks nothing, if it has expired at `now`.
    #[inline]
    fn mark_used(&mut self, segment: SegmentId, at: usize, now: WallTime) -> bool {
        self.segments[segment].mark_used(at, now, |used| used.after_access(self.track, &mut self.rng, now))
    }

    /// Returns the deadline for a new value. `kept` is the deadline of the value that it replaces.
    fn deadline_by(expiry: Expiry, kept: u64) -> u64 {
        match expiry {
            Expiry::Never => NEVER,
            Expiry::Keep => kept,
            // A time of `u64::MAX` would be mistaken for `NEVER`. That is harmless, because that time is about 580,000 years away.
            Expiry::At(at) => at.micros(),
        }
    }
}

#[inline]
fn hash_by(hasher: &RandomState, key: &[u8]) -> u32 {
    let mut hasher = hasher.build_hasher();
    hasher.write(key);
    (hasher.finish() >> 32) as u32
}

#[cfg(test)]
mod merge_tests;
#[cfg(test)]
mod place_tests;
#[cfg(test)]
mod slot_tests;
#[cfg(test)]
#[path = "tests.rs"]
mod tests;
