//! Chooses the keys to evict among the stores of one core. An eviction is logged as a deletion.
//!
//! As in Redis, each eviction samples a few keys, and the best samples of recent evictions are kept as candidates. The samples come from
//! all stores and databases, each in proportion to its number of evictable keys. Unlike in Redis, a candidate is scored again before it is
//! evicted, because it may have been used since it was sampled.
//!
//! `volatile-ttl` samples too, although the tables know which key expires first. An exact choice would evict every new key with a short
//! expiry at once, and halved the hit rate when keys had mixed expiry times.

use super::Keyspace;
use crate::config::eviction_policy::{EvictionPolicy, SAMPLES};
use crate::config::keyspace_events::Class;
use crate::keyspace::databases::BEFORE_ANY_EXPIRY;
use crate::keyspace::saved_keys::Name;
use crate::keyspace::stores::Stores;
use machine::{Rng, WallTime};
use state::{Entry, Policy, Slot};

const CANDIDATES_MAX: usize = 16;
/// An eviction gives up after this many rounds of sampling in which it has found only locked keys.
const ROUNDS_MAX: usize = 16;

/// The [ranks](rank) of some random keys of a core, from which other cores estimate how much the policy wants to evict its keys.
pub type Ranks = [u8; 16];

/// The best samples of recent evictions, in ascending order of their scores.
#[derive(Debug, Default)]
pub struct Candidates(Vec<Candidate>);

#[derive(Debug)]
struct Candidate {
    score: u64,
    database: u8,
    slot: Slot,
    name: Name,
}

/// A key with its database and its slot.
type Sample<'a> = (u8, Slot, Entry<'a>);

impl Candidates {
    fn offer(&mut self, (database, slot, entry): Sample<'_>, policy: Policy, now: WallTime) {
        let Some(score) = policy.score(&entry, now) else { return };
        let mut position = self.0.partition_point(|other| other.score < score);
        if self.0.len() == CANDIDATES_MAX {
            let Some(after_first) = position.checked_sub(1) else { return };
            self.0.remove(0);
            position = after_first;
        }
        self.0.insert(position, Candidate { score, database, slot, name: Name::from_slice(entry.key) });
    }

    /// Removes and returns the best candidate that still deserves its score.
    fn take_best(&mut self, stores: &Stores, policy: Policy, now: WallTime) -> Option<Candidate> {
        while let Some(best) = self.0.pop() {
            let table = stores.of_slot(best.slot).databases.table(best.database);
            let Some(entry) = table.peek(best.slot, &best.name, BEFORE_ANY_EXPIRY) else { continue };
            if policy.score(&entry, now) >= Some(best.score) {
                return Some(best);
            }
            self.offer((best.database, best.slot, entry), policy, now);
        }
        None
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
        let (of_table, now) = (policy.of_table(), self.now);
        let victim = (0..ROUNDS_MAX).find_map(|_| {
            let samples = (0..of_table.samples(SAMPLES)).filter_map(|_| sample(self.stores, policy, random));
            samples.for_each(|sample| candidates.offer(sample, of_table, now));
            candidates.take_best(self.stores, of_table, now).filter(|best| !is_locked(best.slot))
        });
        let Some(Candidate { database, slot, name, .. }) = victim else { return false };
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
pub fn sample_ranks(stores: &mut Stores, policy: EvictionPolicy, random: &mut Rng, now: WallTime) -> Ranks {
    stores.measure();
    core::array::from_fn(|_| {
        sample(stores, policy, random).map_or(0, |(.., entry)| rank(&entry, policy, now))
    })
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

/// Returns a uniformly random evictable key. The stores must have been measured.
fn sample<'a>(stores: &'a Stores, policy: EvictionPolicy, random: &mut Rng) -> Option<Sample<'a>> {
    let drawn = random.below(stores.size().evictable(policy).max(1));
    let (store, drawn) = pick(stores.iter().map(|store| (store, store.measured.evictable(policy))), drawn)?;
    let tables = store.databases.iter().map(|(database, table)| {
        ((database, table), policy.evictable(table.len() as u64, table.expiring() as u64))
    });
    let ((database, table), _) = pick(tables, drawn)?;
    let (slot, entry) = table.sample_for(policy.of_table(), random)?;
    Some((database, slot, entry))
}

/// Returns the item at the position `drawn`, where each item takes up as many positions as its weight, and the offset within that item.
pub fn pick<T>(mut items: impl Iterator<Item = (T, u64)>, mut drawn: u64) -> Option<(T, u64)> {
    let (item, _) =
        items.find(|(_, weight)| drawn.checked_sub(*weight).map(|rest| drawn = rest).is_none())?;
    Some((item, drawn))
}
