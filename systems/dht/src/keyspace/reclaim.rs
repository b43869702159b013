//! Removals that no client asks for: active expiry and eviction. Both are logged as deletions.

use super::Keyspace;
use crate::config::eviction_policy::{EvictionPolicy, SAMPLES};
use crate::config::keyspace_events::Class;
use crate::keyspace::effect::Effect;
use crate::keyspace::saved_keys::Name;
use crate::keyspace::store::Store;
use machine::{Rng, WallTime};
use state::table::Policy;
use state::{Slot, Table};

/// The number of table entries that one step of active expiry examines. Such a step takes some tens of microseconds.
const EXPIRY_ENTRIES: usize = 1024;
/// To find expired hash fields, one step examines at most this many segments of hashes in each database. A segment has at most 64 fields.
const EXPIRY_SEGMENTS: usize = 32;
/// An eviction gives up after this many attempts to pick a key that is not locked.
const DRAWS_MAX: usize = 16;

impl Store {
    /// Returns a lower bound on the time at which the next key or hash field expires.
    pub(crate) fn next_expiry(&self) -> Option<WallTime> {
        let of_database = |(database, table): (u8, &Table)| {
            let of_keys = if table.expiring() > 0 { table.next_expiry() } else { None };
            let of_fields = self.field_expiries[usize::from(database)].first();
            [of_keys, of_fields.map(|(due, _)| WallTime::from_millis(*due))]
        };
        self.databases.iter().flat_map(of_database).flatten().min()
    }

    /// Whether there is removed data that [`free_some`](Self::free_some) has yet to free.
    pub(crate) fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
            || self.moving.staging.as_ref().is_some_and(|staging| !staging.garbage.is_empty())
    }

    /// Returns the database whose table needs the next step of a compaction. It must be called after each batch of changes.
    #[inline]
    pub(crate) fn next_to_compact(&mut self) -> Option<u8> {
        let tables = self.databases.numbers().map(|database| self.databases.table(database));
        self.compactor.next_table(tables).map(|database| database as u8)
    }

    /// Runs one step of a compaction, and returns whether one was needed.
    pub(crate) fn compact_some(&mut self) -> bool {
        let database = self.next_to_compact();
        database.inspect(|database| self.compactor.step(self.databases.table_mut(*database))).is_some()
    }
}

fn evictable(table: &Table, policy: EvictionPolicy) -> u64 {
    policy.evictable(table.len() as u64, table.expiring() as u64)
}

/// Returns the item at the position `drawn`, where each item takes up as many positions as its weight, and the offset within that item.
fn pick<T>(mut items: impl Iterator<Item = (T, u64)>, mut drawn: u64) -> Option<(T, u64)> {
    let (item, _) =
        items.find(|(_, weight)| drawn.checked_sub(*weight).map(|rest| drawn = rest).is_none())?;
    Some((item, drawn))
}

impl Keyspace<'_> {
    /// Removes a bounded number of expired keys and fields.
    pub(crate) fn expire_some(&mut self) {
        if self.journal.are_removals_suspended {
            return;
        }
        for database in 0..self.stores.iter().map(|store| store.databases.numbers().end).max().unwrap_or(0) {
            self.expire_keys(database);
            (0..self.stores.len()).for_each(|store| self.expire_fields(store, database));
        }
    }

    /// Removes a bounded number of expired keys. A snapshot in progress may miss these keys, which is harmless because they have expired.
    pub(super) fn expire_keys(&mut self, database: u8) {
        if self.journal.are_removals_suspended || self.journal.keeps_expired {
            return;
        }
        if self.journal.undo.is_some() {
            // The current changes may still be rolled back, and a rollback could not restore the keys that are removed here.
            return;
        }
        let budget = EXPIRY_ENTRIES / self.stores.len();
        for store in self.stores.iter_mut().filter(|store| store.databases.table(database).expiring() > 0) {
            let Store { databases, field_expiries, watches, waiters, tracked, garbage, .. } = store;
            databases.table_mut(database).take_expired(self.now, budget, |slot, key, object| {
                self.journal.begin_key(database, slot, key);
                self.journal.record(&Effect::Delete);
                watches.touch(database, key);
                waiters.signal(database, key, &mut self.journal.ready);
                tracked.invalidate(key, None, &mut self.journal.invalidations);
                self.journal.invalidations.broadcast(key, None);
                self.journal.notify(Class::EXPIRED, "expired", database, key);
                field_expiries[usize::from(database)].set(key, None);
                garbage.add(object);
                self.journal.counters.expired += 1;
            });
        }
    }

    fn expire_fields(&mut self, store: usize, database: u8) {
        for _ in 0..EXPIRY_SEGMENTS.div_ceil(self.stores.len()) {
            let first = self.stores[store].field_expiries[usize::from(database)].first();
            let Some((_, name)) = first.filter(|(due, _)| *due <= self.now.millis()).cloned() else { return };
            let key = self.key(&name).in_database(database);
            if self.remove_expired_fields(key, 1).is_err() {
                // The index entry is stale, and its key holds a value that is not a hash. This can happen because replaying a flush during
                // recovery does not clear the index of field expiries.
                self.stores[store].field_expiries[usize::from(database)].set(&name, None);
            }
        }
    }

    /// Evicts one key from any of the stores, skipping keys in locked slots. Returns false if no key to evict was found.
    pub(crate) fn evict(&mut self, policy: EvictionPolicy, is_locked: impl Fn(Slot) -> bool) -> bool {
        self.stores.measure();
        let mut random = self.stores[0].random.clone();
        let draws = (0..DRAWS_MAX).map_while(|_| self.choose_victim(policy, &mut random));
        let victim = draws
            .filter(|(_, slot, _)| !is_locked(*slot))
            .map(|(database, slot, name)| (database, slot, Name::from_slice(name)))
            .next();
        self.stores[0].random = random;
        let Some((database, slot, name)) = victim else { return false };
        // A victim that had already expired is counted as expired, not as evicted.
        let key = self.key_in_slot(&name, slot).in_database(database);
        if self.remove(key) {
            self.journal.counters.evicted += 1;
            self.notify(Class::EVICTED, "evicted", key);
        }
        true
    }

    /// Returns the database, the slot and the name of the key that the policy prefers among a few samples. The samples come from all
    /// stores and databases, each in proportion to its number of evictable keys.
    fn choose_victim(&self, policy: EvictionPolicy, random: &mut Rng) -> Option<(u8, Slot, &[u8])> {
        let count = self.stores.size().evictable(policy);
        let draw_table = |random: &mut Rng| {
            let stores = self.stores.iter().map(|store| (store, store.measured.evictable(policy)));
            let (store, drawn) = pick(stores, random.below(count.max(1)))?;
            let tables =
                store.databases.iter().map(|(database, table)| ((database, table), evictable(table, policy)));
            pick(tables, drawn).map(|(table, _)| table)
        };
        let of_table = policy.of_table();
        let samples = (0..of_table.samples(SAMPLES)).filter_map(|_| {
            let (database, table) = match of_table {
                // The key that expires first can be found exactly.
                Policy::VolatileTtl => {
                    let tables = self.stores.iter().flat_map(|store| store.databases.iter());
                    tables
                        .filter(|(_, table)| table.expiring() > 0)
                        .min_by_key(|(_, table)| table.next_expiry())
                }
                _ => draw_table(random),
            }?;
            Some((database, table.draw_victim(of_table, random, self.now)?))
        });
        samples
            .max_by_key(|(_, (score, ..))| *score)
            .map(|(database, (_, slot, name))| (database, slot, name))
    }
}
