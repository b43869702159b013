//! Eviction: which entry is removed when memory is full.
//!
//! LRU and LFU are approximated as in Redis: the table samples a few random entries and evicts the least recently or least frequently used
//! of them, so it needs no list in order of use. Finding the entry that expires first needs no sampling, because the segments (groups of up
//! to 64 entries) are kept in order of their expiry hints. A segment's hint is a lower bound on the expiry times of its entries.

use super::Table;
use super::entry::Entry;
use super::segment::{Segment, bits};
use super::segment_index::{Scope, SegmentName};
use crate::slot::Slot;
use machine::{Rng, WallTime};

/// Sampling picks a random position in a random segment. If that position holds no entry, sampling retries up to this many times. After
/// the last retry, it returns an existing entry from the segment that it picked last. More than a quarter of the positions that can be
/// picked hold an entry, so fewer than one sample in a million reaches this limit.
const REDRAWS_MAX: usize = 48;

/// Selects the entries to evict when memory is full. The names in parentheses are those of the Redis configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// Evicts nothing (`noeviction`).
    #[default]
    NoEviction,
    /// Evicts the least recently used entry (`allkeys-lru`).
    AllKeysLru,
    /// Evicts the least frequently used entry (`allkeys-lfu`). Requires [`Track::Frequency`](super::Track::Frequency).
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
    /// LRU and LFU compare `samples` random entries; the default of Redis is 5.
    #[must_use]
    pub fn evict_candidate(
        &self,
        policy: Policy,
        rng: &mut Rng,
        now: WallTime,
        samples: usize,
    ) -> Option<(Slot, Vec<u8>)> {
        let idle = |entry: &Entry<'_>| u64::from(entry.idle_seconds(now));
        // Evict the entry with the lowest access count. If the counts are equal, evict the entry that has been idle
        // longest.
        let rare = |entry: &Entry<'_>| u64::from(u8::MAX - entry.usage.count(now)) << 32 | idle(entry);
        let (slot, entry) = match policy {
            Policy::NoEviction => None,
            Policy::AllKeysRandom => self.draw(Scope::All, rng),
            Policy::VolatileRandom => self.draw(Scope::Expiring, rng),
            Policy::AllKeysLru => self.pick_victim(Scope::All, rng, samples, idle),
            Policy::VolatileLru => self.pick_victim(Scope::Expiring, rng, samples, idle),
            Policy::AllKeysLfu => self.pick_victim(Scope::All, rng, samples, rare),
            Policy::VolatileLfu => self.pick_victim(Scope::Expiring, rng, samples, rare),
            Policy::VolatileTtl => self.first_to_expire(),
        }?;
        Some((slot, entry.key.to_vec()))
    }

    /// Returns the entry with the highest score among `samples` random ones.
    fn pick_victim(
        &self,
        scope: Scope,
        rng: &mut Rng,
        samples: usize,
        score: impl Fn(&Entry<'_>) -> u64,
    ) -> Option<(Slot, Entry<'_>)> {
        (0..samples.max(1)).filter_map(|_| self.draw(scope, rng)).max_by_key(|(_, entry)| score(entry))
    }

    fn draw(&self, scope: Scope, rng: &mut Rng) -> Option<(Slot, Entry<'_>)> {
        let mut redraws = 0;
        loop {
            let (name, nth) = self.indexes[scope as usize].draw(rng)?;
            let segment = self.named(name);
            let count = segment.count(scope);
            if nth < count || redraws == REDRAWS_MAX {
                return Some(self.entry(name, place(scope, segment, nth % count)));
            }
            redraws += 1;
        }
    }

    /// Takes the segment with the earliest hint, and returns the entry in it that expires first. No entry in the table
    /// expires earlier, unless the hint is outdated because an expiry in that segment was postponed.
    fn first_to_expire(&self) -> Option<(Slot, Entry<'_>)> {
        let name = self.hints.first()?;
        let segment = self.named(name);
        let at = bits(segment.expiring).min_by_key(|at| segment.record(*at).deadline())?;
        Some(self.entry(name, at))
    }

    fn entry(&self, name: SegmentName, at: usize) -> (Slot, Entry<'_>) {
        (name.slot, self.named(name).entry(at, self.track, WallTime::default()))
    }
}

/// Returns the position of a segment's `nth` entry of this scope.
fn place(scope: Scope, segment: &Segment, nth: usize) -> usize {
    match scope {
        Scope::All => nth,
        Scope::Expiring => {
            bits(segment.expiring).nth(nth).expect("the segment has that many expiring entries")
        }
    }
}

#[cfg(test)]
#[path = "evict_tests.rs"]
mod tests;
