//! Chooses the keys to evict among the stores of one core. An eviction is logged as a deletion.
//!
//! As in Redis, each eviction samples a few keys, and the best samples of recent evictions are kept as candidates. The samples come from
//! all stores and databases, each in proportion to its number of evictable keys. Unlike in Redis, a candidate is scored again before it is
//! evicted, because it may have been used since it was sampled. A candidate is only a position in a table. If another key has taken that
//! position, the second score decides about that key.
//!
//! A large cache draws the samples for several evictions together, so that their cache misses overlap.
//!
//! `volatile-ttl` samples too, although the tables know which key expires first. An exact choice would evict every new key with a short
//! expiry at once, and halved the hit rate when keys had mixed expiry times.

use super::Keyspace;
use crate::config::eviction_policy::{EvictionPolicy, SAMPLES};
use crate::config::keyspace_events::Class;
use crate::keyspace::saved_keys::Name;
use crate::keyspace::stores::Stores;
use core::cmp::Reverse;
use machine::{Rng, WallTime};
use state::table::Sample;
use state::{Entry, Policy, Slot, Table};

/// New samples are drawn when at most this many candidates are left.
const CANDIDATES_KEPT: usize = 15;
/// The most evictions for which samples are drawn together.
const BATCH_MAX: usize = 8;
/// A batch evicts at most one in this many keys, because it cannot choose the keys that are written after it began.
const BATCH_SHARE: usize = 1024;
/// An eviction gives up after this many candidates. All earlier candidates may be outdated, and 16 more may be locked.
const ATTEMPTS_MAX: usize = CANDIDATES_KEPT + BATCH_MAX + 16;

/// The [ranks](rank) of some random keys of a core, from which other cores estimate how much the policy wants to evict its keys.
pub type Ranks = [u8; 16];

/// The best samples of recent evictions, in descending order of their scores.
#[derive(Debug, Default)]
pub struct Candidates(Vec<Candidate>);

#[derive(Clone, Copy, Debug)]
struct Candidate {
    score: u64,
    table: TableId,
    sample: Sample,
}

#[derive(Clone, Copy, Debug)]
struct TableId {
    /// An index into the stores of this core.
    store: u16,
    database: u8,
}

impl TableId {
    /// Returns `None` if the core now has fewer stores.
    fn find(self, stores: &Stores) -> Option<&Table> {
        let store = usize::from(self.store);
        (store < stores.len()).then(|| stores[store].databases.table(self.database))
    }
}

impl Candidates {
    /// Draws the samples for the next batch of evictions, and prefetches its likely victims.
    fn refill(&mut self, stores: &Stores, policy: EvictionPolicy, random: &mut Rng, now: WallTime) {
        let batch = (stores.size().evictable(policy) as usize / BATCH_SHARE).clamp(1, BATCH_MAX);
        let of_table = policy.of_table();
        let samples = sample(stores, policy, batch * of_table.samples(SAMPLES), random);
        self.0.extend(samples.into_iter().filter_map(|(id, table, sample)| {
            Some(Candidate { score: table.score_sample(sample, of_table, now)?, table: id, sample })
        }));
        self.0.sort_by_key(|candidate| Reverse(candidate.score));
        self.0.truncate(CANDIDATES_KEPT + batch);
        if batch > 1 {
            let victims = self.0.iter().take(batch);
            Table::prefetch_samples(victims.filter_map(|each| Some((each.table.find(stores)?, each.sample))));
        }
    }

    /// Removes the best candidate. If it still deserves its score, returns its database, slot and name.
    fn take_best(&mut self, stores: &Stores, policy: Policy, now: WallTime) -> Option<(u8, Slot, Name)> {
        let best = (!self.0.is_empty()).then(|| self.0.remove(0))?;
        let table = best.table.find(stores)?;
        if table.score_sample(best.sample, policy, now)? < best.score {
            return None;
        }
        let (slot, entry) = table.sampled_entry(best.sample)?;
        Some((best.table.database, slot, Name::from(entry.key)))
    }
}

impl Keyspace<'_> {
    /// Evicts one key from any of the stores, skipping keys in locked slots. Returns false if no key to evict was found.
    pub fn evict(
        &mut self,
        policy: EvictionPolicy,
        candidates: &mut Candidates,
        random: &mut Rng,
        is_locked: impl Fn(Slot) -> bool,
    ) -> bool {
        self.stores.measure();
        if self.stores.size().evictable(policy) == 0 {
            return false;
        }
        let victim = (0..ATTEMPTS_MAX).find_map(|_| {
            if candidates.0.len() <= CANDIDATES_KEPT {
                candidates.refill(self.stores, policy, random, self.now);
            }
            candidates
                .take_best(self.stores, policy.of_table(), self.now)
                .filter(|(_, slot, _)| !is_locked(*slot))
        });
        let Some((database, slot, name)) = victim else { return false };
        // A victim that had already expired is counted as expired, not as evicted.
        let key = self.key_in_slot(&name, slot).in_database(database);
        if self.remove(key) {
            self.journal.counters.evicted += 1;
            self.notify(Class::EVICTED, "evicted", key);
        }
        true
    }
}

/// Returns the ranks of random evictable keys.
pub fn sample_ranks(stores: &Stores, policy: EvictionPolicy, random: &mut Rng, now: WallTime) -> Ranks {
    let mut ranks = Ranks::default();
    for ((_, table, sample), into) in sample(stores, policy, ranks.len(), random).into_iter().zip(&mut ranks)
    {
        *into = table.sampled_entry(sample).map_or(0, |(_, entry)| rank(&entry, policy, now));
    }
    ranks
}

/// Returns a coarse score that fits into a byte. Times are on a logarithmic scale, with steps of about a tenth.
fn rank(entry: &Entry<'_>, policy: EvictionPolicy, now: WallTime) -> u8 {
    let scaled = |time: u64| (7.0 * (time as f64 + 1.0).log2()) as u8;
    match policy.of_table() {
        Policy::NoEviction | Policy::AllKeysRandom | Policy::VolatileRandom => 0,
        Policy::AllKeysLru | Policy::VolatileLru => scaled(policy.of_table().score(entry, now).unwrap_or(0)),
        Policy::AllKeysLfu | Policy::VolatileLfu => u8::MAX - entry.frequency(now).unwrap_or(0),
        Policy::VolatileTtl => {
            u8::MAX - entry.expiry.map_or(0, |expiry| scaled(expiry.millis().saturating_sub(now.millis())))
        }
    }
}

/// Returns `count` independent, uniformly random evictable keys, unless there is no such key.
fn sample<'a>(
    stores: &'a Stores,
    policy: EvictionPolicy,
    count: usize,
    random: &mut Rng,
) -> Vec<(TableId, &'a Table, Sample)> {
    // Each table is listed with the number of evictable keys in it and in all earlier tables.
    let mut tables = Vec::with_capacity(stores.len());
    let mut total = 0;
    for (index, store) in (0..).zip(stores.iter()) {
        for (database, table) in store.databases.iter() {
            total += policy.evictable(table.len() as u64, table.expiring() as u64);
            tables.push((total, (TableId { store: index, database }, table)));
        }
    }
    if total == 0 {
        return Vec::new();
    }
    let chosen = (0..count).map(|_| {
        let drawn = random.below(total);
        tables[tables.partition_point(|(end, _)| *end <= drawn)].1
    });
    Table::sample_each(chosen.collect(), policy.of_table(), random)
}
