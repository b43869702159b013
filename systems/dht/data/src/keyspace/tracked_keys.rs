//! The keys that clients with CLIENT TRACKING have read. When such a key next changes, its clients receive an invalidation and the key is
//! removed from this table.
//!
//! As in Redis, the table ignores databases, and a client that has disconnected stays listed under a key until that key is invalidated.

use crate::keyspace::invalidations::{Invalidation, Invalidations, Tracker};
use crate::sharding::slot_ranges::SlotRanges;
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Included, Unbounded};

/// If a key already has this many tracking clients, the next tracked read invalidates the key first. Otherwise a key that never changes
/// would collect disconnected clients forever.
const TRACKERS_MAX: usize = 1 << 16;
/// The number of keys that one call of `sweep_some` examines.
const SWEEP_KEYS: usize = 4096;

/// The clients that track one key, in ascending order.
pub(super) type Trackers = SmallVec<Tracker, 1>;

#[derive(Debug, Default)]
pub struct TrackedKeys {
    keys: BTreeMap<Box<[u8]>, Trackers>,
    /// The total number of trackers of all keys.
    items: usize,
    /// The last key that was evicted. Eviction rotates through the table, so that it does not always hit the same keys.
    evicted: Box<[u8]>,
    /// A sweep invalidates the tracked keys of slots that have left the shard. This queue holds the running sweep and at most one waiting
    /// sweep. Each sweep consists of its slots and the key at which it continues.
    sweeps: VecDeque<(SlotRanges, Box<[u8]>)>,
}

impl TrackedKeys {
    #[inline]
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn items(&self) -> usize {
        self.items
    }

    pub(super) fn add(&mut self, key: &[u8], tracker: Tracker, invalidations: &mut Invalidations) {
        if self.keys.get(key).is_some_and(|trackers| trackers.len() >= TRACKERS_MAX) {
            self.invalidate(key, None, invalidations);
        }
        self.restore(key, [tracker]);
    }

    /// Stops tracking a key, and queues an invalidation for each client that tracked the key, except `writer`.
    pub(super) fn invalidate(
        &mut self,
        key: &[u8],
        writer: Option<Tracker>,
        invalidations: &mut Invalidations,
    ) {
        for tracker in self.take(key).into_iter().filter(|tracker| Some(*tracker) != writer) {
            invalidations.add(tracker.home, Invalidation::Read { conn: tracker.conn, key: key.into() });
        }
    }

    /// Invalidates keys until at most `count_max` are left.
    pub fn shrink_to(&mut self, count_max: usize, invalidations: &mut Invalidations) {
        while self.len() > count_max {
            let mut rotated =
                self.keys.range::<[u8], _>((Included(&*self.evicted), Unbounded)).chain(&self.keys);
            let key = rotated.next().expect("the table is not empty").0.clone();
            self.invalidate(&key, None, invalidations);
            self.evicted = key;
        }
    }

    /// Begins a sweep, which invalidates the tracked keys of slots that have left the shard. All slots that leave while a sweep is running
    /// are combined into one further sweep.
    pub fn begin_sweep(&mut self, slots: &SlotRanges) {
        match self.sweeps.get_mut(1) {
            Some((waiting, _)) => *waiting = waiting.union(slots),
            None => self.sweeps.push_back((slots.clone(), Box::default())),
        }
    }

    pub fn is_sweeping(&self) -> bool {
        !self.sweeps.is_empty()
    }

    pub fn sweep_some(&mut self, invalidations: &mut Invalidations) {
        let Some((slots, from)) = self.sweeps.pop_front() else { return };
        let mut keys = self.keys.range(from..).map(|(key, _)| key);
        let moved: Vec<_> =
            keys.by_ref().take(SWEEP_KEYS).filter(|key| slots.contains_key(key)).cloned().collect();
        if let Some(next) = keys.next() {
            self.sweeps.push_front((slots, next.clone()));
        }
        moved.iter().for_each(|key| self.invalidate(key, None, invalidations));
    }

    /// Removes the trackers of a key, so that they can move to another core with the key's value.
    pub(super) fn take(&mut self, key: &[u8]) -> Trackers {
        let trackers = self.keys.remove(key).unwrap_or_default();
        self.items -= trackers.len();
        trackers
    }

    pub(super) fn restore(&mut self, key: &[u8], added: impl IntoIterator<Item = Tracker>) {
        let mut added = added.into_iter().peekable();
        if added.peek().is_none() {
            return;
        }
        let trackers = self.keys.entry(key.into()).or_default();
        for tracker in added {
            if let Err(index) = trackers.binary_search(&tracker) {
                trackers.insert(index, tracker);
                self.items += 1;
            }
        }
    }
}
