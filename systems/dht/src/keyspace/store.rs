//! Everything that one core keeps about its keys. A command on all keys borrows the whole store from each core.

use crate::config::DATABASES;
use crate::config::encoding_parameters::EncodingParameters;
use crate::keyspace::checksum::Checksum;
use crate::keyspace::databases::{BEFORE_ANY_EXPIRY, Databases};
use crate::keyspace::export::{Backlog, ExportId};
use crate::keyspace::field_expiries::FieldExpiries;
use crate::keyspace::pending_jobs::PendingJobs;
use crate::keyspace::programs::Programs;
use crate::keyspace::snapshot::{Effects, Output, Snapshot};
use crate::keyspace::tracked_keys::TrackedKeys;
use crate::keyspace::user_store::UserStore;
use crate::keyspace::waiters::Waiters;
use crate::keyspace::watches::Watches;
use crate::values::{self, ValueRef};
use machine::{CoreId, Rng, Seed};
use state::table::{Detached, EntryLocation, Object, Place};
use state::{Slot, SlotSet, Table};
use std::sync::Arc;

/// A removed object of at least this many bytes is freed in steps.
const FREE_LATER_MIN: usize = 256 * 1024;
/// The maximum number of objects that wait to be freed. Commands can remove objects faster than the steps free them, so beyond this number
/// each removal frees the smallest object at once.
const FREE_LATER_MAX: usize = 16;
/// The number of segments of a removed table that one step frees. Each segment has at most 64 entries.
const FREE_SEGMENTS: usize = 128;

/// Event counts since start-up.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counters {
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    pub(crate) expired: u64,
    pub(crate) expired_fields: u64,
    pub(crate) evicted: u64,
    pub(crate) evicted_scripts: u64,
    pub(crate) requeued_jobs: u64,
    pub(crate) unprotected_jobs: u64,
}

#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) core: CoreId,
    /// The slots that the core owns.
    pub(crate) slots: SlotSet,
    pub(crate) databases: Databases,
    pub(super) field_expiries: [FieldExpiries; DATABASES as usize],
    pub(super) watches: Watches,
    pub(crate) waiters: Waiters,
    pub(crate) pending_jobs: PendingJobs,
    pub(crate) tracked: TrackedKeys,
    pub(crate) programs: Programs,
    pub(crate) users: UserStore,
    /// The snapshot that is being copied, if there is one.
    pub(crate) snapshot: Option<Box<Snapshot<Effects>>>,
    /// The snapshots that clients are reading.
    pub(crate) exports: Vec<Snapshot<Backlog>>,
    /// The checksum that is being computed, if there is one.
    pub(crate) check: Option<Box<Snapshot<Checksum>>>,
    pub(crate) counters: Counters,
    pub(super) random: Rng,
    /// The hash seed for the tables of large hashes.
    pub(super) hash_seed: u64,
    /// The value of `hll-sparse-max-bytes`.
    pub(crate) hll_sparse_max: usize,
    /// The value of `stream-node-max-entries`.
    pub(crate) stream_chunk_max: usize,
    pub(super) garbage: Garbage,
}

/// Removed data that is freed in steps.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    objects: Vec<Box<dyn Object>>,
    tables: Vec<Table>,
}

impl Garbage {
    pub(super) fn add(&mut self, object: Option<Box<dyn Object>>) {
        self.objects.extend(object.filter(|object| object.bytes() >= FREE_LATER_MIN));
        if self.objects.len() > FREE_LATER_MAX {
            let smallest = (0..self.objects.len()).min_by_key(|index| self.objects[*index].bytes());
            self.objects.swap_remove(smallest.expect("there are objects"));
        }
    }

    /// Adds a table, unless a snapshot still shares it.
    fn add_table(&mut self, table: Arc<Table>) {
        if let Some(mut table) = Arc::into_inner(table) {
            table.clear();
            self.tables.push(table);
        }
    }

    fn add_snapshot(&mut self, snapshot: Snapshot<impl Output>) {
        let (tables, objects) = snapshot.into_remains();
        tables.for_each(|table| self.add_table(table));
        objects.for_each(|object| self.add(Some(object)));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.objects.is_empty() && self.tables.is_empty()
    }
}

impl Store {
    pub(crate) fn new(core: CoreId, slots: SlotSet, seed: Seed) -> Self {
        Self {
            core,
            slots,
            databases: Databases::new(seed.stream("look-ups")),
            field_expiries: Default::default(),
            watches: Watches::default(),
            waiters: Waiters::default(),
            pending_jobs: PendingJobs::default(),
            tracked: TrackedKeys::default(),
            programs: Programs::default(),
            users: UserStore::default(),
            snapshot: None,
            exports: Vec::new(),
            check: None,
            counters: Counters::default(),
            random: seed.stream("samples"),
            hash_seed: seed.stream("fields").next_u64(),
            hll_sparse_max: EncodingParameters::default().hll_sparse_max(),
            stream_chunk_max: EncodingParameters::default().stream_chunk_max(),
            garbage: Garbage::default(),
        }
    }

    /// The memory that counts towards the limit, in bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        let indexes =
            self.databases.numbers().map(|database| self.field_expiries[usize::from(database)].bytes());
        self.databases.bytes() + indexes.sum::<usize>() + self.pending_jobs.bytes()
    }

    /// Returns the location of a key, which is the same in all databases.
    #[inline]
    pub(crate) fn locate(&self, slot: Slot, key: &[u8]) -> EntryLocation {
        self.databases.table(0).aim(slot, key)
    }

    /// Lets the snapshots in progress copy a key before it changes.
    #[inline]
    pub(super) fn preserve(&mut self, database: u8, location: EntryLocation) {
        if (self.snapshot.is_some() || self.check.is_some() || !self.exports.is_empty())
            && self.slots.contains(location.slot())
        {
            self.preserve_in_snapshots(database, location);
        }
    }

    #[inline(never)]
    fn preserve_in_snapshots(&mut self, database: u8, location: EntryLocation) {
        let table = self.databases.table(database);
        self.snapshot.iter_mut().for_each(|snapshot| snapshot.preserve(database, table, location));
        self.exports.iter_mut().for_each(|export| export.preserve(database, table, location));
        self.check.iter_mut().for_each(|check| check.preserve(database, table, location));
    }

    /// Whether a hash may have fields that expire.
    pub(crate) fn has_field_expiries(&self) -> bool {
        self.field_expiries.iter().any(|expiries| expiries.first().is_some())
    }

    pub(super) fn remove(&mut self, database: u8, key: &[u8], place: Place) {
        self.field_expiries[usize::from(database)].set(key, None);
        self.garbage.add(self.databases.table_mut(database).remove_at(place));
    }

    /// Frees a collection that is not in a table, in steps if it is large.
    pub(crate) fn discard(&mut self, object: Box<dyn Object>) {
        self.garbage.add(Some(object));
    }

    pub(super) fn detach(&mut self, database: u8, key: &[u8], place: Place) -> Detached {
        self.field_expiries[usize::from(database)].set(key, None);
        self.databases.table_mut(database).detach(place)
    }

    /// Stores an entry under a key that does not exist yet.
    pub(super) fn attach(
        &mut self,
        database: u8,
        location: EntryLocation,
        key: &[u8],
        entry: Detached,
    ) -> Place {
        let table = self.databases.table_mut(database);
        table.attach(location, key, entry);
        let place = table.place_of(location, key).expect("the entry was just stored");
        if let ValueRef::Hash(hash) = ValueRef::of(&table.entry_at(place, BEFORE_ANY_EXPIRY)) {
            self.field_expiries[usize::from(database)].set(key, hash.next_expiry());
        }
        place
    }

    pub(crate) fn flush(&mut self, database: u8) {
        let table = Arc::new(self.databases.take(database));
        self.watches.touch_all(database, |key| contains(&table, key));
        self.waiters.signal_all(database);
        self.field_expiries[usize::from(database)] = FieldExpiries::default();
        self.snapshot.iter_mut().for_each(|snapshot| snapshot.adopt(database, &table));
        self.exports.iter_mut().for_each(|export| export.adopt(database, &table));
        self.check.iter_mut().for_each(|check| check.adopt(database, &table));
        self.garbage.add_table(table);
    }

    /// Removes all keys, pending jobs, libraries and scripts, before a snapshot is loaded. The users stay until the snapshot replaces them.
    pub(crate) fn clear(&mut self) {
        self.databases.numbers().for_each(|database| self.flush(database));
        self.pending_jobs = PendingJobs::default();
        self.programs.clear_libraries();
        self.programs.clear_scripts();
    }

    pub(super) fn swap(&mut self, one: u8, other: u8) {
        let exists =
            |key: &[u8]| [one, other].iter().any(|database| contains(self.databases.table(*database), key));
        self.watches.touch_all(one, exists);
        self.watches.touch_all(other, exists);
        self.waiters.signal_all(one);
        self.waiters.signal_all(other);
        self.databases.swap(one, other);
        self.field_expiries.swap(usize::from(one), usize::from(other));
        self.snapshot.iter_mut().for_each(|snapshot| snapshot.swap(one, other));
        self.exports.iter_mut().for_each(|export| export.swap(one, other));
        self.check.iter_mut().for_each(|check| check.swap(one, other));
    }

    /// Ends the snapshot in progress, whether or not it is complete.
    pub(crate) fn end_snapshot(&mut self) {
        if let Some(snapshot) = self.snapshot.take() {
            self.garbage.add_snapshot(*snapshot);
        }
    }

    /// Ends the checksum in progress, whether or not it is complete.
    pub(crate) fn end_check(&mut self) {
        if let Some(check) = self.check.take() {
            self.garbage.add_snapshot(*check);
        }
    }

    /// Ends an export, whether or not it is complete.
    pub(crate) fn end_export(&mut self, id: ExportId) {
        let ended = self.exports.extract_if(.., |export| export.output.id == id);
        ended.for_each(|export| self.garbage.add_snapshot(export));
    }

    /// Frees a bounded amount of removed data. Returns whether more is left.
    pub(crate) fn free_some(&mut self) -> bool {
        let Garbage { objects, tables } = &mut self.garbage;
        objects.pop_if(|object| !values::free_some(&mut **object));
        tables.pop_if(|table| !table.free_some(FREE_SEGMENTS));
        let mut has_more = !self.garbage.is_empty();
        for database in self.databases.numbers() {
            has_more |= self.databases.table_mut(database).free_some(FREE_SEGMENTS);
        }
        has_more
    }
}

fn contains(table: &Table, key: &[u8]) -> bool {
    table.peek(Slot::of(key), key, BEFORE_ANY_EXPIRY).is_some()
}
