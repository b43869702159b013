//! Eviction: which entry is removed when memory is full.
//!
//! LRU and LFU are approximated as in Redis: the table samples a few random entries and evicts the least recently or least frequently used
//! of them, so it needs no list in order of use. The entry that expires first is usually found exactly, because the segments (groups of
//! up to 64 entries) are kept in order of their expiry hints. A segment's hint is only a lower bound on the expiry times of its entries, so
//! samples are compared too.

use super::Table;
use super::entry::Entry;
use super::segment::bits;
use super::segment_index::{Scope, SegmentId};
use super::usage::{Tracking, Usage};
use crate::slot::Slot;
use machine::{Rng, WallTime};

/// Selects the entries to evict when memory is full. The names in parentheses are those of the Redis configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// Evicts nothing (`noeviction`).
    #[default]
    NoEviction,
    /// Evicts the least recently used entry (`allkeys-lru`).
    AllKeysLru,
    /// Evicts the least frequently used entry (`allkeys-lfu`). Requires [`Tracking::Frequency`].
    AllKeysLfu,
    /// Evicts a random entry (`allkeys-random`).
    AllKeysRandom,
    /// Evicts the least recently used entry that has an expiry (`volatile-lru`).
    VolatileLru,
    /// Evicts the least frequently used entry that has an expiry (`volatile-lfu`).
    VolatileLfu,
    /// Evicts a random entry that has an expiry (`volatile-random`).
    VolatileRandom,
    /// Evicts the entry that expires first (`volatile-ttl`).
    VolatileTtl,
}

impl Policy {
    /// Returns the number of samples that one eviction compares, given the number that is `configured`.
    #[must_use]
    pub fn samples(self, configured: usize) -> usize {
        match self {
            Self::NoEviction | Self::AllKeysRandom | Self::VolatileRandom => 1,
            Self::AllKeysLru
            | Self::AllKeysLfu
            | Self::VolatileLru
            | Self::VolatileLfu
            | Self::VolatileTtl => configured.max(1),
        }
    }

    /// Returns the score of an entry, or `None` if the policy may not evict it. The entry with the highest score should be evicted first.
    #[must_use]
    pub fn score(self, entry: &Entry<'_>, now: WallTime) -> Option<u64> {
        self.score_of(entry.usage, entry.track, entry.expiry, now)
    }

    #[inline]
    pub(super) fn score_of(
        self,
        usage: Usage,
        track: Tracking,
        expiry: Option<WallTime>,
        now: WallTime,
    ) -> Option<u64> {
        let idle = || u64::from(usage.staleness(track, now));
        // Among entries with the same access count, the one that has been idle longest is evicted.
        let rarity = || u64::from(u8::MAX - usage.count(now)) << 32 | idle();
        match self {
            Self::NoEviction => None,
            Self::AllKeysRandom => Some(0),
            Self::AllKeysLru => Some(idle()),
            Self::AllKeysLfu => Some(rarity()),
            Self::VolatileRandom => expiry.map(|_| 0),
            Self::VolatileLru => expiry.map(|_| idle()),
            Self::VolatileLfu => expiry.map(|_| rarity()),
            Self::VolatileTtl => expiry.map(|expiry| !expiry.micros()),
        }
    }

    /// Returns the entries that the policy may evict.
    pub(super) fn scope(self) -> Option<Scope> {
        match self {
            Self::NoEviction => None,
            Self::AllKeysRandom | Self::AllKeysLru | Self::AllKeysLfu => Some(Scope::All),
            Self::VolatileRandom | Self::VolatileLru | Self::VolatileLfu | Self::VolatileTtl => {
                Some(Scope::Expiring)
            }
        }
    }
}

impl Table {
    /// Returns a uniformly random entry, which may have expired, or `None` if the table is empty.
    pub fn sample(&self, rng: &mut Rng) -> Option<(Slot, Entry<'_>)> {
        self.draw(Scope::All, rng)
    }

    /// Returns a uniformly random entry among those with an expiry, or `None` if no entry has an expiry. The returned entry may already
    /// have expired.
    pub fn sample_expiring(&self, rng: &mut Rng) -> Option<(Slot, Entry<'_>)> {
        self.draw(Scope::Expiring, rng)
    }

    /// Returns the slot and key of the entry to evict next, or `None` if the policy allows no entry to be evicted. The caller must remove
    /// the entry.
    ///
    /// All policies but the random ones compare `samples` random entries; the default of Redis is 5.
    #[must_use]
    pub fn evict_candidate(
        &self,
        policy: Policy,
        rng: &mut Rng,
        now: WallTime,
        samples: usize,
    ) -> Option<(Slot, Vec<u8>)> {
        let first = (policy == Policy::VolatileTtl).then(|| self.first_to_expire()).flatten();
        let victims = (0..policy.samples(samples)).filter_map(|_| self.sample_for(policy, rng)).chain(first);
        victims
            .max_by_key(|(_, entry)| policy.score(entry, now))
            .map(|(slot, entry)| (slot, entry.key.to_vec()))
    }

    /// Returns a uniformly random entry among those that the policy may evict.
    fn sample_for(&self, policy: Policy, rng: &mut Rng) -> Option<(Slot, Entry<'_>)> {
        self.draw(policy.scope()?, rng)
    }

    /// Takes the segment with the earliest hint, and returns the entry in it that expires first. No entry in the table
    /// expires earlier, unless the hint is outdated because an expiry in that segment was postponed.
    fn first_to_expire(&self) -> Option<(Slot, Entry<'_>)> {
        let id = self.hints.first()?;
        let segment = &self.segments[id];
        let at = bits(segment.expiring).min_by_key(|at| segment.record(*at).deadline())?;
        Some(self.entry(id, at))
    }

    pub(super) fn entry(&self, id: SegmentId, at: usize) -> (Slot, Entry<'_>) {
        (self.segments[id].slot(at), self.segments[id].entry(at, self.track, WallTime::default()))
    }
}

#[cfg(test)]
#[path = "evict_tests.rs"]
mod tests;
