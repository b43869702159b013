//! Everything that is kept about the keys of one core's slots. A store can move to another core, and a command on all keys borrows all
//! stores.

use crate::config::DATABASES;
use crate::config::encoding_parameters::EncodingParameters;
use crate::config::eviction_policy::EvictionPolicy;
use crate::config::message_window::MessageWindow;
use crate::config::stored_settings::StoredSettings;
use crate::keyspace::checksum::Checksum;
use crate::keyspace::databases::{BEFORE_ANY_EXPIRY, Databases};
use crate::keyspace::export::{Backlog, ExportId};
use crate::keyspace::field_expiries::FieldExpiries;
use crate::keyspace::ownership::Ownership;
use crate::keyspace::pending_jobs::PendingJobs;
use crate::keyspace::programs::Programs;
use crate::keyspace::snapshot::{Effects, Output, Snapshot};
use crate::keyspace::tracked_keys::TrackedKeys;
use crate::keyspace::upstream::Upstream;
use crate::keyspace::user_store::UserStore;
use crate::keyspace::waiters::Waiters;
use crate::keyspace::watches::Watches;
use crate::sharding::slot_ranges::SlotRanges;
use crate::values::{self, PartExpiry, ValueRef};
use machine::{Rng, Seed, WallTime};
use state::table::{Compactor, Detached, EntryLocation, Object, Place};
use state::{Slot, SlotSet, Table};
use std::sync::Arc;

/// A value of up to this many bytes is logged whole when its key is renamed, moved or copied.
pub const WHOLE_BYTES_MAX: usize = 64 * 1024;

/// A removed object of at least this many bytes is freed in steps.
const FREE_LATER_MIN: usize = 256 * 1024;
/// The maximum number of objects that wait to be freed. The limit is needed because commands can remove objects faster than the steps free
/// them. At the limit, each further removal frees the smallest waiting object at once.
const FREE_LATER_MAX: usize = 16;
/// The number of segments of a removed table that one step frees. Each segment has at most 64 entries.
const FREE_SEGMENTS: usize = 128;
/// The number of keys that one step looks up while it rebuilds an index of field expiries.
const REINDEXED_KEYS: usize = 256;

/// Identifies a store by the number of the core that loads it, and at whose port it answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoreId(pub u16);

/// Calls a closure with each snapshot of a store. This is a macro because the snapshots have different types.
macro_rules! for_each_snapshot {
    ($store:ident, $visit:expr) => {
        [&mut $store.snapshot, &mut $store.moving.outgoing, &mut $store.moving.import_copy]
            .into_iter()
            .flatten()
            .for_each($visit);
        $store.exports.iter_mut().for_each($visit);
        $store.check.iter_mut().for_each($visit);
    };
}

#[derive(Debug)]
pub struct Store {
    pub id: StoreId,
    pub slots: SlotSet,
    /// The slots that the whole shard owns. This value is the same in every store.
    pub ownership: Arc<Ownership>,
    pub moving: Moving,
    pub databases: Databases,
    pub(super) field_expiries: [FieldExpiries; DATABASES as usize],
    pub(super) watches: Watches,
    pub waiters: Waiters,
    pub pending_jobs: PendingJobs,
    pub tracked: TrackedKeys,
    pub programs: Programs,
    pub users: UserStore,
    pub upstream: Arc<Upstream>,
    /// `None` if the shard has never stored a setting. This value is the same in every store.
    pub settings: Option<Arc<StoredSettings>>,
    /// The snapshot that is being copied, if there is one.
    pub snapshot: Option<Box<Snapshot<Effects>>>,
    /// The snapshots that are being exported to clients.
    pub exports: Vec<Snapshot<Backlog>>,
    /// The checksum that is being computed, if there is one.
    pub check: Option<Box<Snapshot<Checksum>>>,
    /// The size at the last call of [`Stores::measure`](super::stores::Stores::measure), and the most bytes that any call has found.
    pub(super) measured: Size,
    pub bytes_peak: u64,
    pub(super) compaction: Compaction,
    pub(super) random: Rng,
    /// The hash seed for the tables of large collections.
    pub hash_seed: u64,
    /// The value of `hll-sparse-max-bytes`.
    pub hll_sparse_max: usize,
    /// The value of `stream-node-max-entries`.
    pub stream_chunk_max: usize,
    /// The window of new streams.
    pub message_window: MessageWindow,
    /// Larger values are logged as [moves](super::moves).
    pub whole_bytes_max: usize,
    /// Whether this is one of several static nodes, which may own other slots after a restart.
    pub has_other_nodes: bool,
    pub(super) garbage: Garbage,
}

/// The state that one store keeps for the [compaction](super::compaction) of its core's memory.
#[derive(Debug, Default)]
pub(super) struct Compaction {
    /// The turnover of the store's tables when it was last read.
    pub(super) turnover: usize,
    /// The store's share of the wasted bytes, which it takes along to another core.
    pub(super) waste: usize,
    /// Only the first store of a core has this.
    pub(super) of_core: Option<Box<CoreCompaction>>,
}

#[derive(Debug)]
pub(super) struct CoreCompaction {
    pub(super) compactor: Compactor,
    /// The number of stores for which the compactor was created.
    pub(super) stores: usize,
    /// The turnover of those stores since the compactor last saw their tables.
    pub(super) unseen: usize,
    /// The index of the store, and the database, that need the next step.
    pub(super) next: Option<(usize, u8)>,
}

/// The state that one store keeps for [slots that are moving](super::moving_slots) between shards.
#[derive(Debug, Default)]
pub struct Moving {
    /// The copy of the slots that are being sent to another shard. `attempt` identifies the transfer for which the copy is made.
    pub outgoing: Option<Box<Snapshot<Effects>>>,
    pub attempt: u64,
    /// The slots of that transfer, including those of other stores.
    pub(super) outgoing_slots: SlotRanges,
    /// A separate store that collects the keys of the slots that are being imported from another shard.
    pub(super) staging: Option<Box<Store>>,
    /// How many bytes of effects the current import has received, in total for all cores.
    pub imported_bytes: u64,
    pub(super) imported_bytes_at_snapshot: u64,
    /// If an import ends while its staging store is being copied, the unfinished copy moves here. The copy must still be completed, because
    /// it is a part of the node's snapshot.
    pub(super) import_copy: Option<Box<Snapshot<Effects>>>,
    /// The time of the last FLUSHDB or FLUSHALL. Only the first store records it.
    pub flushed_at: Option<WallTime>,
}

/// Removed data that is freed in steps.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    objects: Vec<Box<dyn Object>>,
    tables: Vec<Table>,
    /// Indexes of field expiries that became outdated when slots left or arrived. `reindex_some` empties these indexes in steps, and adds
    /// each key that still exists to the store's current index.
    indexes: Vec<FieldExpiries>,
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

    pub(super) fn add_index(&mut self, index: FieldExpiries) {
        self.indexes.extend(index.any_key().is_some().then_some(index));
    }

    pub(super) fn append(&mut self, mut other: Self) {
        self.tables.append(&mut other.tables);
        other.objects.into_iter().for_each(|object| self.add(Some(object)));
    }

    fn add_snapshot(&mut self, snapshot: Snapshot<impl Output>) {
        let (tables, objects) = snapshot.into_remains();
        tables.for_each(|table| self.add_table(table));
        objects.for_each(|object| self.add(Some(object)));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.objects.is_empty() && self.tables.is_empty() && self.indexes.is_empty()
    }
}

impl Store {
    pub fn new(id: StoreId, slots: SlotSet, seed: Seed) -> Self {
        Self {
            id,
            slots,
            ownership: Arc::default(),
            moving: Moving::default(),
            databases: Databases::new(seed.stream("look-ups")),
            field_expiries: Default::default(),
            watches: Watches::default(),
            waiters: Waiters::default(),
            pending_jobs: PendingJobs::default(),
            tracked: TrackedKeys::default(),
            programs: Programs::default(),
            users: UserStore::default(),
            upstream: Arc::default(),
            settings: None,
            snapshot: None,
            exports: Vec::new(),
            check: None,
            measured: Size::default(),
            bytes_peak: 0,
            compaction: Compaction::default(),
            random: seed.stream("samples"),
            hash_seed: seed.stream("fields").next_u64(),
            hll_sparse_max: EncodingParameters::default().hll_sparse_max(),
            stream_chunk_max: EncodingParameters::default().stream_chunk_max(),
            message_window: MessageWindow::STANDARD,
            whole_bytes_max: WHOLE_BYTES_MAX,
            has_other_nodes: false,
            garbage: Garbage::default(),
        }
    }

    /// Creates a store with all slots, for work on data outside a running node.
    pub fn whole(seed: Seed) -> Self {
        Self::new(StoreId(0), Slot::all().collect(), seed)
    }

    /// The memory that counts towards the limit, in bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.own_bytes() + self.moving.staging.as_ref().map_or(0, |staging| staging.own_bytes())
    }

    #[inline]
    fn own_bytes(&self) -> usize {
        let indexes =
            self.databases.numbers().map(|database| self.field_expiries[usize::from(database)].bytes());
        self.databases.bytes() + indexes.sum::<usize>() + self.pending_jobs.bytes()
    }

    /// Returns the location of a key, which is the same in all databases.
    #[inline]
    pub(crate) fn locate(&self, slot: Slot, key: &[u8]) -> EntryLocation {
        self.databases.table(0).aim(slot, key)
    }

    /// Before a key changes, gives every unfinished snapshot the chance to copy it.
    #[inline]
    pub(super) fn preserve(&mut self, database: u8, location: EntryLocation) {
        if (self.snapshot.is_some()
            || self.check.is_some()
            || !self.exports.is_empty()
            || self.moving.outgoing.is_some()
            || self.moving.import_copy.is_some())
            && self.slots.contains(location.slot())
        {
            self.preserve_in_snapshots(database, location);
        }
    }

    #[inline(never)]
    fn preserve_in_snapshots(&mut self, database: u8, location: EntryLocation) {
        let table = self.databases.table(database);
        for_each_snapshot!(self, |snapshot| snapshot.preserve(database, table, location));
    }

    /// Whether any hash in the store may have fields that expire.
    pub(crate) fn has_field_expiries(&self) -> bool {
        self.field_expiries.iter().chain(&self.garbage.indexes).any(FieldExpiries::has_hashes)
    }

    /// Whether any stream in the store may track idempotent producers.
    pub(crate) fn has_producers(&self) -> bool {
        self.field_expiries.iter().chain(&self.garbage.indexes).any(FieldExpiries::has_streams)
    }

    /// Begins to rebuild the index of field expiries, after keys were removed without updating it.
    pub(super) fn reindex(&mut self, database: u8) {
        self.garbage.add_index(core::mem::take(&mut self.field_expiries[usize::from(database)]));
    }

    /// Whether any hash in `database` may have expired fields. While the index of field expiries is being rebuilt, the result is always
    /// true.
    #[inline]
    pub(super) fn may_have_due_fields(&self, database: u8, now_ms: u64) -> bool {
        self.field_expiries[usize::from(database)].first().is_some_and(|(due, _)| *due <= now_ms)
            || !self.garbage.indexes.is_empty()
    }

    pub(super) fn remove(&mut self, database: u8, key: &[u8], place: Place) {
        self.field_expiries[usize::from(database)].set(key, None);
        self.garbage.add(self.databases.table_mut(database).remove_at(place));
    }

    /// The number of large collections and of whole tables that wait to be freed.
    pub fn garbage_count(&self) -> usize {
        self.garbage.objects.len() + self.garbage.tables.len()
    }

    /// Frees a collection that is not in a table, in steps if it is large.
    pub fn discard(&mut self, object: Box<dyn Object>) {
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
        let expiry = PartExpiry::of(ValueRef::of(&table.entry_at(place, BEFORE_ANY_EXPIRY)));
        self.field_expiries[usize::from(database)].set(key, expiry);
        place
    }

    pub fn flush(&mut self, database: u8) {
        let table = Arc::new(self.databases.take(database));
        self.watches.touch_all(database, |key| contains(&table, key));
        self.field_expiries[usize::from(database)] = FieldExpiries::default();
        for_each_snapshot!(self, |snapshot| snapshot.adopt(database, &table));
        self.garbage.add_table(table);
    }

    /// Takes a table with the slots that were removed from `database`, and frees it once no snapshot needs it.
    pub(super) fn retire_slots(&mut self, database: u8, table: Table) {
        let table = Arc::new(table);
        for_each_snapshot!(self, |snapshot| snapshot.adopt_slots(database, &table));
        self.garbage.add_table(table);
    }

    pub(super) fn skip_in_snapshots(&mut self, slots: &SlotRanges) {
        for_each_snapshot!(self, |snapshot| snapshot.skip(slots));
    }

    /// Removes all keys, pending jobs, libraries and scripts, before a snapshot is loaded. The users and the settings stay until the
    /// snapshot replaces them.
    pub fn clear(&mut self) {
        self.set_ownership(Ownership::default());
        self.databases.numbers().for_each(|database| self.flush(database));
        self.pending_jobs = PendingJobs::default();
        self.programs.clear_libraries();
        self.programs.clear_scripts();
        self.upstream = Arc::default();
    }

    pub(super) fn swap(&mut self, one: u8, other: u8) {
        let exists =
            |key: &[u8]| [one, other].iter().any(|database| contains(self.databases.table(*database), key));
        self.watches.touch_all(one, exists);
        self.watches.touch_all(other, exists);
        self.databases.swap(one, other);
        self.field_expiries.swap(usize::from(one), usize::from(other));
        for_each_snapshot!(self, |snapshot| snapshot.swap(one, other));
    }

    /// Ends the snapshot in progress, whether or not it is complete.
    pub fn end_snapshot(&mut self) {
        self.end_import_copy();
        if let Some(snapshot) = self.snapshot.take() {
            self.garbage.add_snapshot(*snapshot);
        }
    }

    pub(super) fn end_import_copy(&mut self) {
        let staged = self.moving.staging.as_mut().and_then(|staging| staging.snapshot.take());
        if let Some(copy) = self.moving.import_copy.take().or(staged) {
            self.garbage.add_snapshot(*copy);
        }
    }

    /// Stops copying slots for another shard, whether or not the copy is complete.
    pub fn end_outgoing(&mut self) {
        self.moving.outgoing_slots = SlotRanges::default();
        if let Some(copy) = self.moving.outgoing.take() {
            self.garbage.add_snapshot(*copy);
        }
    }

    /// Ends the checksum in progress, whether or not it is complete.
    pub fn end_check(&mut self) {
        if let Some(check) = self.check.take() {
            self.garbage.add_snapshot(*check);
        }
    }

    /// Ends an export, whether or not it is complete.
    pub fn end_export(&mut self, id: ExportId) {
        let ended = self.exports.extract_if(.., |export| export.output.id == id);
        ended.for_each(|export| self.garbage.add_snapshot(export));
    }

    fn reindex_some(&mut self) {
        for _ in 0..REINDEXED_KEYS {
            let Some(index) = self.garbage.indexes.last_mut() else { return };
            let key = index.any_key().cloned().expect("an empty index is not kept");
            index.set(&key, None);
            self.garbage.indexes.pop_if(|index| index.any_key().is_none());
            for (database, table) in self.databases.iter() {
                if let Some(value) =
                    table.peek(Slot::of(&key), &key, BEFORE_ANY_EXPIRY).as_ref().map(ValueRef::of)
                {
                    self.field_expiries[usize::from(database)].set(&key, PartExpiry::of(value));
                }
            }
        }
    }

    /// Frees a bounded amount of removed data and of outdated indexes. Returns whether more is left.
    pub fn free_some(&mut self) -> bool {
        self.reindex_some();
        self.free_some_data() || !self.garbage.indexes.is_empty()
    }

    /// Like [`free_some`](Self::free_some), but keeps the outdated indexes.
    pub(super) fn free_some_data(&mut self) -> bool {
        self.garbage.objects.pop_if(|object| !values::free_some(&mut **object));
        if let Some(mut table) = self.garbage.tables.pop()
            && table.free_some_except_objects(FREE_SEGMENTS, |object| self.garbage.add(Some(object)))
        {
            self.garbage.tables.push(table);
        }
        let mut has_more = !self.garbage.objects.is_empty() || !self.garbage.tables.is_empty();
        has_more |= self.moving.staging.as_mut().is_some_and(|staging| staging.free_some());
        for database in self.databases.numbers() {
            has_more |= self.databases.table_mut(database).free_some(FREE_SEGMENTS);
        }
        has_more
    }
}

fn contains(table: &Table, key: &[u8]) -> bool {
    table.peek(Slot::of(key), key, BEFORE_ANY_EXPIRY).is_some()
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// The memory that counts towards the limit.
    pub bytes: u64,
    keys: u64,
    expiring: u64,
}

impl Size {
    #[inline]
    pub(super) fn of(store: &Store) -> Self {
        let mut size = Self { bytes: store.bytes() as u64, keys: 0, expiring: 0 };
        for (_, table) in store.databases.iter() {
            size.keys += table.len() as u64;
            size.expiring += table.expiring() as u64;
        }
        size
    }

    /// Returns this total after one of its parts has changed from `old` to `new`.
    #[inline]
    pub(super) fn updated(self, old: Self, new: Self) -> Self {
        Self {
            bytes: self.bytes + new.bytes - old.bytes,
            keys: self.keys + new.keys - old.keys,
            expiring: self.expiring + new.expiring - old.expiring,
        }
    }

    /// The number of keys that a policy may evict.
    pub fn evictable(self, policy: EvictionPolicy) -> u64 {
        policy.evictable(self.keys, self.expiring)
    }
}
