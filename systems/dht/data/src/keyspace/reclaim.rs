//! Work that no client asks for: active expiry, which is logged as a deletion.

use super::{EXPIRY_MAX_MS, Keyspace};
use crate::config::keyspace_events::Class;
use crate::keyspace::effect::Effect;
use crate::keyspace::store::Store;
use crate::values::Type;
use machine::WallTime;
use state::Table;

/// The number of table entries that one step of active expiry examines. Such a step takes some tens of microseconds.
const EXPIRY_ENTRIES: usize = 1024;
/// To find expired hash fields, one step examines at most this many segments of hashes in each database. A segment has at most 64 fields.
const EXPIRY_SEGMENTS: usize = 32;
/// Removing this many messages of idempotent producers counts as one segment.
const EXPIRY_MESSAGES: u64 = 16;

impl Store {
    /// Returns a lower bound on the time at which the next key, hash field or message of a producer expires.
    pub fn next_expiry(&self) -> Option<WallTime> {
        let of_database = |(database, table): (u8, &Table)| {
            let of_keys = if table.expiring() > 0 { table.next_expiry() } else { None };
            let of_fields = self.field_expiries[usize::from(database)].first();
            [of_keys, of_fields.map(|(due, _)| WallTime::from_millis(EXPIRY_MAX_MS.min(*due)))]
        };
        self.databases.iter().flat_map(of_database).flatten().min()
    }

    /// Whether there is removed data that [`free_some`](Self::free_some) has yet to free.
    pub fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
            || self.moving.staging.as_ref().is_some_and(|staging| !staging.garbage.is_empty())
    }
}

impl Keyspace<'_> {
    /// Removes a bounded number of expired keys and fields.
    pub fn expire_some(&mut self) {
        if self.journal.are_removals_suspended {
            return;
        }
        for database in 0..self.stores.iter().map(|store| store.databases.numbers().end).max().unwrap_or(0) {
            self.expire_keys(database);
            let budget =
                self.share(EXPIRY_SEGMENTS, |store| store.may_have_due_fields(database, self.now.millis()));
            (0..self.stores.len()).for_each(|store| self.expire_fields(store, database, budget));
        }
    }

    /// Removes the keys with this name that have expired, and the expired fields of the others.
    pub fn expire_in_all_databases(&mut self, name: &[u8]) {
        let key = self.key(name);
        for key in self.store(key).databases.numbers().map(|database| key.in_database(database)) {
            if self.find_for_read(key).is_some()
                && (!self.journal.are_removals_suspended || self.journal.is_only_paused)
            {
                self.remove_due_fields(key).expect("only a hash has due fields");
            }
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
        let budget = self.share(EXPIRY_ENTRIES, |store| {
            store.databases.table(database).next_expiry().is_some_and(|expiry| expiry <= self.now)
        });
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
                self.journal.counters.expired_actively += 1;
            });
        }
    }

    /// Divides the budget of a step among the stores that have work.
    fn share(&self, budget: usize, has_work: impl Fn(&Store) -> bool) -> usize {
        budget.div_ceil(self.stores.iter().filter(|store| has_work(store)).count().max(1))
    }

    fn expire_fields(&mut self, store: usize, database: u8, segments: usize) {
        for _ in 0..segments {
            let first = self.stores[store].field_expiries[usize::from(database)].first();
            let Some((_, name)) = first.filter(|(due, _)| *due <= self.now.millis()).cloned() else { return };
            let key = self.key(&name).in_database(database);
            let now_ms = self.now.millis();
            let removed = match self.peek(key).as_ref().map(Type::of) {
                Some(Type::Hash) => self.remove_expired_fields(key, 1).ok(),
                Some(Type::Stream) => self
                    .edit_stream(key, |editor| {
                        editor.forget_expired(now_ms, EXPIRY_MESSAGES);
                        editor.stream().producers().map(drop)
                    })
                    .ok()
                    .flatten(),
                _ => None,
            };
            if removed.is_none() {
                // The key has expired or was replaced.
                self.stores[store].field_expiries[usize::from(database)].set(&name, None);
            }
        }
    }
}
