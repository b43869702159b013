//! The keys and values, and the typed methods by which commands use them.
//!
//! Every change goes through these methods, so logging, snapshots, memory accounting and WATCH are all handled here. A method appends an
//! [effect](effect::Effect) to the [journal](journal::Journal), and recovery [applies](apply) effects through the same methods. Nothing
//! here requests I/O.

pub mod apply;
mod blocking;
mod changed_keys;
pub mod checksum;
mod collections;
pub mod common;
pub mod compaction;
pub mod databases;
pub mod definitions;
pub mod directory;
pub mod effect;
pub mod events;
pub mod eviction;
pub mod export;
mod field_expiries;
pub mod field_prefetch;
mod functions;
pub(crate) mod hashes;
pub mod invalidations;
mod job_queues;
pub mod journal;
pub(crate) mod libraries;
pub(crate) mod lists;
pub mod loan;
pub mod moves;
mod moving_slots;
mod notifications;
pub mod ownership;
pub(crate) mod pending_jobs;
mod prefetch;
pub mod programs;
mod reclaim;
mod saved_keys;
pub(crate) mod scan;
mod scripts;
pub(crate) mod sets;
mod settings;
pub mod slot_scan;
pub mod snapshot;
pub(crate) mod sorted_sets;
pub mod store;
pub mod stores;
pub(crate) mod streams;
mod strings;
#[cfg(test)]
mod tests;
pub(crate) mod tracked_keys;
mod tracking;
mod undo;
pub mod upstream;
pub mod user_store;
mod users;
pub mod waiters;
mod watches;

use crate::config::keyspace_events::Class;
use crate::keyspace::store::StoreId;
use crate::values::ValueRef;
use effect::{Effect, Move};
use events::Events;
use journal::Journal;
use machine::{Rng, WallTime};
use saved_keys::Part;
use state::table::{Detached, EntryLocation, Place};
use state::{Entry, Slot, Table};
use store::Store;
use stores::Stores;

/// The latest expiry, in milliseconds, that the table can represent.
const EXPIRY_MAX_MS: u64 = u64::MAX / 1000 - 1;

/// Converts Unix milliseconds to an expiry. A time before 1970 becomes 1970, which is also in the past.
pub fn expiry_at(at_ms: i64) -> WallTime {
    WallTime::from_millis(u64::try_from(at_ms).unwrap_or(0).min(EXPIRY_MAX_MS))
}

/// The data that a command can use. The clock does not advance while the command runs.
#[derive(Debug)]
pub struct Keyspace<'a> {
    /// Usually these are the stores of the executing core. For a command on all keys, they are the stores of all cores.
    stores: &'a mut Stores,
    journal: &'a mut Journal,
    /// The time at which keys and fields are checked for expiry.
    pub now: WallTime,
    /// The time that commands read, in Unix milliseconds. It normally equals `now`. While commands from an imported file or from a
    /// REPLICAOF primary are replayed, nothing may expire, so only this field has the real time.
    pub clock_ms: u64,
    /// The database that the client has selected.
    pub database: u8,
    /// Identifies the client for WATCH.
    pub client: u64,
    /// A scan continues in the next store only if that store's number is below this value.
    pub scan_end: u16,
    /// If set, commands on all keys see only this store, because the client is connected to that store's port.
    pub port: Option<StoreId>,
    /// Set if the request comes from a cluster client. Such a client sends a change of the functions or users to every port that it knows,
    /// so the same request may already have been executed.
    pub may_be_repeated: bool,
    /// Whether some slots belong to other nodes. This field is set only for commands on whole stores.
    pub has_other_nodes: bool,
    /// Whether the keys of other cores are copies, whose changes are discarded.
    pub has_copies: bool,
    /// Whether a script has called the command.
    pub is_in_script: bool,
}

/// A key with its location in the table. The key need not exist.
#[derive(Clone, Copy, Debug)]
pub struct Key<'k> {
    pub(crate) name: &'k [u8],
    location: EntryLocation,
    store: u16,
    pub(crate) database: u8,
}

impl Key<'_> {
    /// The key with the same name in another database.
    pub fn in_database(self, database: u8) -> Self {
        Self { database, ..self }
    }

    pub(crate) fn is(self, other: Key<'_>) -> bool {
        self.database == other.database && self.name == other.name
    }
}

impl<'a> Keyspace<'a> {
    #[inline]
    pub fn new(stores: &'a mut Stores, journal: &'a mut Journal, now: WallTime) -> Self {
        Self {
            stores,
            journal,
            now,
            clock_ms: now.millis(),
            database: 0,
            client: 0,
            scan_end: 0,
            port: None,
            may_be_repeated: false,
            has_other_nodes: false,
            has_copies: false,
            is_in_script: false,
        }
    }

    /// Locates a key in the selected database.
    pub fn key<'k>(&self, name: &'k [u8]) -> Key<'k> {
        self.key_in_slot(name, Slot::of(name))
    }

    #[inline]
    fn key_in_slot<'k>(&self, name: &'k [u8], slot: Slot) -> Key<'k> {
        let store = self.stores.index_of(slot);
        Key {
            name,
            location: self.stores[store].locate(slot, name),
            store: store as u16,
            database: self.database,
        }
    }

    /// Whether one of the stores owns a key.
    pub fn owns(&self, name: &[u8]) -> bool {
        let slot = Slot::of(name);
        self.stores.of_slot(slot).slots.contains(slot)
    }

    /// Locates a key whose slot is known.
    #[inline]
    pub fn locate(&self, slot: Slot, name: &[u8]) -> EntryLocation {
        self.stores.of_slot(slot).locate(slot, name)
    }

    /// Returns a key in the selected database, given the location that `locate` has returned.
    #[inline]
    pub(crate) fn located_key<'k>(&self, name: &'k [u8], location: EntryLocation) -> Key<'k> {
        Key { name, location, store: self.stores.index_of(location.slot()) as u16, database: self.database }
    }

    /// Returns the stores that a command on all keys covers.
    fn visible_stores(&self) -> impl Iterator<Item = &Store> {
        self.stores.iter().filter(|store| self.port.is_none_or(|port| port == store.id))
    }

    #[inline]
    pub(crate) fn now_ms(&self) -> i64 {
        self.clock_ms as i64
    }

    #[inline]
    pub fn events(&mut self) -> &mut Events {
        &mut self.journal.events
    }

    /// Returns a generator for one command's random choices.
    pub fn random(&mut self) -> Rng {
        machine::Seed::new(self.stores[0].random.next_u64()).stream("command")
    }

    /// Returns the entry of a key without marking it as used.
    pub fn peek(&mut self, key: Key<'_>) -> Option<Entry<'_>> {
        let place = self.find(key)?;
        Some(self.entry(key, place))
    }

    /// Like [`peek`](Self::peek), for a command that only reads. An expired key stays stored while removals are suspended.
    pub(crate) fn peek_for_read(&mut self, key: Key<'_>) -> Option<Entry<'_>> {
        let place = self.find_for_read(key)?;
        Some(self.entry(key, place))
    }

    /// The same as [`peek_for_read`](Self::peek_for_read), but counted as a hit or a miss.
    pub(crate) fn inspect(&mut self, key: Key<'_>) -> Option<Entry<'_>> {
        let place = self.find_for_read(key);
        self.count_look_up(key, place.is_some());
        Some(self.entry(key, place?))
    }

    /// Returns the value of a key, marks it as used, and counts a hit or a miss.
    #[inline]
    pub(crate) fn read(&mut self, key: Key<'_>) -> Option<ValueRef<'_>> {
        let now = self.now;
        let place = self.find_stored(key).and_then(|place| {
            if self.table_mut(key).touch(place, now) { Some(place) } else { self.expire_on_read(key, place) }
        });
        self.count_look_up(key, place.is_some());
        Some(ValueRef::of(&self.entry(key, place?)))
    }

    /// Returns the value that [`read`](Self::read) has just returned, without borrowing the keyspace mutably. An expired key may still be
    /// stored, because removals can be suspended.
    fn read_again(&self, key: Key<'_>) -> Option<ValueRef<'_>> {
        let table = self.stores[usize::from(key.store)].databases.table(key.database);
        let entry = table.entry_at(table.place_of(key.location, key.name)?, self.now);
        entry.expiry.is_none_or(|expiry| expiry > self.now).then(|| ValueRef::of(&entry))
    }

    pub fn exists(&mut self, key: Key<'_>) -> bool {
        self.find(key).is_some()
    }

    /// Returns whether the key existed.
    pub fn remove(&mut self, key: Key<'_>) -> bool {
        self.find(key).map(|place| self.remove_at(key, place)).is_some()
    }

    /// Sets or removes the expiry of a key, if the key exists. An expiry in the past removes the key.
    pub(crate) fn set_expiry(&mut self, key: Key<'_>, expiry: Option<WallTime>) {
        let Some(place) = self.find_and_touch(key) else { return };
        if expiry.is_some_and(|expiry| expiry <= self.now) {
            return self.remove_at(key, place);
        }
        self.record(key, &Effect::Expiry(expiry));
        self.table_mut(key).set_expiry(place, expiry);
    }

    /// Sets the idle time or the access counter of a key, whichever the eviction policy uses. Neither is logged.
    pub(crate) fn set_usage(&mut self, key: Key<'_>, idle_seconds: Option<u64>, frequency: Option<u8>) {
        let Some(place) = self.find(key) else { return };
        let now = self.now;
        self.table_mut(key).set_usage(place, idle_seconds, frequency, now);
    }

    /// Moves the value and the expiry of `from` to the different key `to`, replacing any value of `to`. Returns whether `from` existed.
    pub(crate) fn rename(&mut self, from: Key<'_>, to: Key<'_>) -> bool {
        let Some(place) = self.find(from) else { return false };
        let moved = self.move_effect(from, place, to, false);
        if moved.is_some() {
            self.save(from);
            self.begin_change(from);
            self.journal.changes += 1;
        } else {
            self.record(from, &Effect::Delete);
        }
        let entry = self.store(from).detach(from.database, from.name, place);
        self.replace(to, entry, moved);
        true
    }

    /// The same as [`rename`](Self::rename), but `from` keeps its value.
    pub(crate) fn copy(&mut self, from: Key<'_>, to: Key<'_>) -> bool {
        let Some(place) = self.find_and_touch(from) else { return false };
        let entry = self.table_mut(from).duplicate(place);
        self.replace(to, entry, self.move_effect(from, place, to, true));
        true
    }

    /// Removes all keys of one database.
    pub fn flush(&mut self, database: u8) {
        self.stores[0].moving.flushed_at = Some(self.now);
        let count: usize = self.visible_stores().map(|store| store.databases.table(database).len()).sum();
        if count == 0 {
            return;
        }
        let slots = &effect::bitmap(self.visible_stores().map(|store| &store.slots));
        self.journal.record_for_all(count, &Effect::Flush { database, slots });
        self.journal.counters.flushed += count as u64;
        let reached = self.stores.iter_mut().filter(|store| self.port.is_none_or(|port| port == store.id));
        for store in reached.filter(|store| !store.databases.table(database).is_empty()) {
            store.flush(database);
            store.waiters.signal_all(database, &mut self.journal.ready);
        }
    }

    /// Exchanges two databases. The keyspace must have the stores of all cores.
    pub(crate) fn swap(&mut self, one: u8, other: u8) {
        self.journal.record_for_all(1, &Effect::Swap(one, other));
        for store in self.stores.iter_mut() {
            store.swap(one, other);
            store.waiters.signal_all(one, &mut self.journal.ready);
            store.waiters.signal_all(other, &mut self.journal.ready);
        }
    }

    /// Starts watching a key on behalf of `self.client`.
    pub(crate) fn watch(&mut self, key: Key<'_>) {
        // The look-up removes the key if it has already expired. Otherwise its later removal would count as a change.
        let exists = self.exists(key);
        let client = self.client;
        self.store(key).watches.add(client, key.database, key.name, exists);
    }

    /// Stops watching a key. Returns whether the key has changed, expired or moved to another shard since the client began to watch it.
    pub fn unwatch(&mut self, key: Key<'_>) -> bool {
        self.save(key);
        let exists = self.exists(key);
        let client = self.client;
        self.store(key).watches.remove(client, key.database, key.name, exists)
            || !self.serves(key.location.slot())
    }

    /// Returns the effect that [moves] the value at `place`, or `None` if the whole value must be logged.
    fn move_effect<'k>(
        &self,
        from: Key<'k>,
        place: Place,
        to: Key<'k>,
        keeps_source: bool,
    ) -> Option<Move<'k>> {
        let slots = [from, to].map(|key| key.location.slot());
        moves::is_allowed(&self.entry(from, place), slots, &self.stores[0]).then_some(Move {
            from_database: from.database,
            to_database: to.database,
            keeps_source,
            from: from.name,
            to: to.name,
        })
    }

    /// Stores a whole value under a key. Logs `moved` if it is given, and otherwise every element.
    fn replace(&mut self, key: Key<'_>, entry: Detached, moved: Option<Move<'_>>) {
        self.remove(key);
        self.record(key, &moved.map_or(Effect::Delete, Effect::Move));
        let store = &mut self.stores[usize::from(key.store)];
        let place = store.attach(key.database, key.location, key.name, entry);
        if moved.is_none() {
            self.journal.record_value(&store.databases.table(key.database).entry_at(place, self.now));
        }
        self.notify(Class::NEW_KEY, "new", key);
    }

    /// Finds a key that has not expired. An expired key is removed, and the removal is logged.
    #[inline]
    fn find(&mut self, key: Key<'_>) -> Option<Place> {
        let place = self.find_stored(key)?;
        let now = self.now;
        if self.entry(key, place).expiry.is_some_and(|expiry| expiry <= now) {
            return self.expire(key, place);
        }
        Some(place)
    }

    #[inline]
    fn find_for_read(&mut self, key: Key<'_>) -> Option<Place> {
        let place = self.find_stored(key)?;
        let is_live = self.entry(key, place).expiry.is_none_or(|expiry| expiry > self.now);
        if is_live { Some(place) } else { self.expire_on_read(key, place) }
    }

    #[inline]
    fn find_and_touch(&mut self, key: Key<'_>) -> Option<Place> {
        let place = self.find_stored(key)?;
        let now = self.now;
        if self.table_mut(key).touch(place, now) { Some(place) } else { self.expire(key, place) }
    }

    #[inline]
    fn find_stored(&mut self, key: Key<'_>) -> Option<Place> {
        self.journal.observe(key.name);
        self.store(key).databases.table(key.database).place_of(key.location, key.name)
    }

    #[cold]
    fn expire(&mut self, key: Key<'_>, place: Place) -> Option<Place> {
        if self.journal.keeps_expired {
            return None;
        }
        self.journal.counters.expired += 1;
        self.as_expiry(key, |keyspace| {
            keyspace.remove_at(key, place);
            keyspace.notify(Class::EXPIRED, "expired", key);
        });
        None
    }

    /// Like `expire`, but leaves the key in the table while removals are suspended, for example during CLIENT PAUSE. Only reads may use
    /// this method. A write must remove the expired key, because it may create a new key with the same name.
    #[cold]
    fn expire_on_read(&mut self, key: Key<'_>, place: Place) -> Option<Place> {
        /// A key with this expiry stays expired even if the clock is set back.
        const LONG_AGO: Option<WallTime> = Some(WallTime::from_millis(1));
        if !self.journal.are_removals_suspended {
            return self.expire(key, place);
        }
        if self.journal.is_only_paused && self.entry(key, place).expiry != LONG_AGO {
            self.as_expiry(key, |keyspace| keyspace.record(key, &Effect::Expiry(LONG_AGO)));
            self.table_mut(key).set_expiry(place, LONG_AGO);
        }
        None
    }

    fn remove_at(&mut self, key: Key<'_>, place: Place) {
        self.record(key, &Effect::Delete);
        self.store(key).remove(key.database, key.name, place);
    }

    /// Prepares a change of a key: saves the old value for a rollback and for snapshots, signals the change, and logs the effect.
    /// It must be called before the table changes.
    #[inline]
    fn record(&mut self, key: Key<'_>, effect: &Effect<'_>) {
        match *effect {
            Effect::Patch { offset, bytes } if self.journal.undo.is_some() => {
                self.save_part(key, Part::Bytes(offset as usize..offset as usize + bytes.len()))
            }
            _ => self.save(key),
        }
        self.begin_change(key);
        self.journal.record(effect);
    }

    /// The part of [`record`](Self::record) that does not depend on the effect.
    #[inline(always)]
    fn begin_change(&mut self, key: Key<'_>) {
        let store = &mut self.stores[usize::from(key.store)];
        store.preserve(key.database, key.location);
        store.signal_change(key.database, key.name, self.journal);
        self.journal.begin_key(key.database, key.location.slot(), key.name);
    }

    #[inline]
    fn count_look_up(&mut self, key: Key<'_>, is_hit: bool) {
        let counters = &mut self.journal.counters;
        if is_hit {
            counters.hits += 1;
        } else {
            counters.misses += 1;
            self.notify(Class::KEY_MISS, "keymiss", key)
        }
    }

    #[inline(always)]
    fn entry(&self, key: Key<'_>, place: Place) -> Entry<'_> {
        self.stores[usize::from(key.store)].databases.table(key.database).entry_at(place, self.now)
    }

    #[inline]
    fn store(&mut self, key: Key<'_>) -> &mut Store {
        &mut self.stores[usize::from(key.store)]
    }

    #[inline]
    fn table_mut(&mut self, key: Key<'_>) -> &mut Table {
        self.store(key).databases.table_mut(key.database)
    }
}
