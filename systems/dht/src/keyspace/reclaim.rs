//! Removals that no client asks for: active expiry and eviction. Both are logged as deletions.

use super::Keyspace;
use crate::config::eviction_policy::{EvictionPolicy, SAMPLES};
use crate::config::keyspace_events::Class;
use crate::keyspace::effect::Effect;
use crate::keyspace::store::Store;
use machine::WallTime;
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

    /// The number of keys that a policy may evict.
    pub(crate) fn evictable(&self, policy: EvictionPolicy) -> u64 {
        self.databases.iter().map(|(_, table)| evictable(table, policy)).sum()
    }
}

fn evictable(table: &Table, policy: EvictionPolicy) -> u64 {
    match policy {
        EvictionPolicy::NoEviction => 0,
        _ if policy.is_volatile() => table.expiring() as u64,
        _ => table.len() as u64,
    }
}

impl Keyspace<'_> {
    /// Removes a bounded number of expired keys and fields from the first store.
    pub(crate) fn expire_some(&mut self) {
        if self.journal.are_removals_suspended {
            return;
        }
        for database in self.stores[0].databases.numbers() {
            self.expire_keys(0, database);
            self.expire_fields(database);
        }
    }

    /// Removes a bounded number of expired keys. A snapshot in progress may miss these keys, which is harmless because they have expired.
    pub(super) fn expire_keys(&mut self, store: usize, database: u8) {
        if self.journal.are_removals_suspended || self.journal.keeps_expired {
            return;
        }
        if self.journal.undo.is_some() {
            // The current changes may still be rolled back, and a rollback could not restore the keys that are removed here.
            return;
        }
        let Store { databases, field_expiries, watches, waiters, tracked, counters, garbage, .. } =
            &mut *self.stores[store];
        databases.table_mut(database).take_expired(self.now, EXPIRY_ENTRIES, |slot, key, object| {
            self.journal.begin_key(database, slot, key);
            self.journal.record(&Effect::Delete);
            watches.touch(database, key);
            waiters.signal(database, key);
            tracked.invalidate(key, None, &mut self.journal.invalidations);
            self.journal.invalidations.broadcast(key, None);
            self.journal.notify(Class::EXPIRED, "expired", database, key);
            field_expiries[usize::from(database)].set(key, None);
            garbage.add(object);
            counters.expired += 1;
        });
    }

    fn expire_fields(&mut self, database: u8) {
        for _ in 0..EXPIRY_SEGMENTS {
            let first = self.stores[0].field_expiries[usize::from(database)].first();
            let Some((_, name)) = first.filter(|(due, _)| *due <= self.now.millis()).cloned() else { return };
            let key = self.key(&name).in_database(database);
            if self.remove_expired_fields(key, 1).is_err() {
                // The index entry is stale, and its key holds a value that is not a hash. This can happen because replaying a flush during
                // recovery does not clear the index of field expiries.
                self.stores[0].field_expiries[usize::from(database)].set(&name, None);
            }
        }
    }

    /// Evicts one key from the first store, skipping keys in locked slots. Returns false if no key to evict was found.
    pub(crate) fn evict(&mut self, policy: EvictionPolicy, is_locked: impl Fn(Slot) -> bool) -> bool {
        for _ in 0..DRAWS_MAX {
            let store = &mut *self.stores[0];
            let count = store.evictable(policy);
            if count == 0 {
                return false;
            }
            // The probability of choosing a database is proportional to its number of evictable keys.
            let mut drawn = store.random.below(count);
            let is_chosen = |(_, table): &(u8, &Table)| {
                drawn.checked_sub(evictable(table, policy)).map(|rest| drawn = rest).is_none()
            };
            let (database, table) =
                store.databases.iter().find(is_chosen).expect("the draw is below the sum");
            let victim = table.evict_candidate(policy.of_table(), &mut store.random, self.now, SAMPLES);
            if let Some((slot, name)) = victim.filter(|(slot, _)| !is_locked(*slot)) {
                // A victim that had already expired is counted as expired, not as evicted.
                let key = self.key_in_slot(&name, slot).in_database(database);
                if self.remove(key) {
                    self.stores[0].counters.evicted += 1;
                    self.notify(Class::EVICTED, "evicted", key);
                }
                return true;
            }
        }
        false
    }
}
