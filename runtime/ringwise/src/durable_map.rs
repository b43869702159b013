//! One core's share of an ordered map, persisted in that core's log.
//!
//! The number of cores may change between runs. Each such change starts a new *generation* of logs, so a key's history may be spread over
//! several logs. The runtime replays the generations oldest first, and a key has one owner in each generation, so the key's changes arrive
//! in order. However, a snapshot has no entry for a removed key, while an earlier generation may still contain that key's value. To keep
//! such keys from reappearing, every snapshot begins with an operation that clears all keys that the snapshot's core owns.
//!
//! Earlier generations are removed once every core has a snapshot. A service cannot tell whether any earlier generation exists. To make
//! sure that none remains, every core writes a snapshot after startup whenever it has recovered any data.

mod compaction;
mod record;

use compaction::{Compaction, RETRY_DELAY_MIN, TIMER};
use machine::{Context, CoreId, LogPosition, Metrics, Recovered, ShardInfo, StorageEvent, TimerId};
pub(crate) use record::{Operation, PINNED};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::time::Duration;
use std::{fmt, iter};

/// The maximum combined size of a key and its value. The size is limited because the core can do nothing else while it copies an entry.
const ENTRY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Writes fail with `StoreError::Busy` while this many bytes of changes are not yet durable. The log's own back-pressure is not enough,
/// because it only stops this core from reading its sockets, and writes also arrive from other cores.
const PENDING_BYTES_MAX: usize = 64 * 1024 * 1024;

pub(crate) type Entries = BTreeMap<Box<[u8]>, Box<[u8]>>;

/// Appends a record that may have pinned keys to `output`.
#[cfg(feature = "http")]
pub(crate) fn write_record<'a>(operations: impl IntoIterator<Item = Operation<'a>>, output: &mut Vec<u8>) {
    record::write(true, operations, output);
}

/// Passes each operation of such a record to `apply`. The error is a message for the operator.
#[cfg(feature = "http")]
pub(crate) fn read_record<'a>(record: &'a [u8], apply: impl FnMut(Operation<'a>)) -> Result<(), String> {
    record::read(true, record, apply)
}

/// Decides which core owns a key.
#[derive(Clone, Copy)]
struct Placement {
    /// Whether keys that begin with [`PINNED`] belong to core 0.
    has_pinned_keys: bool,
}

impl Placement {
    fn is_pinned(self, key: &[u8]) -> bool {
        self.has_pinned_keys && key.first() == Some(&PINNED)
    }

    fn owner(self, shard: ShardInfo, key: &[u8]) -> CoreId {
        if self.is_pinned(key) { CoreId(0) } else { shard.core_for(key) }
    }
}

/// The reason why a write was refused. A refused write changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreError {
    /// The disk is full. Writes are accepted again once it has room.
    DiskFull,
    /// The key and the value together exceed 16 MiB.
    TooLarge,
    /// This core already has 64 MiB of changes that are waiting for the disk.
    Busy,
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskFull => f.write_str("the disk is full"),
            Self::Busy => f.write_str("too many writes are waiting for the disk"),
            Self::TooLarge => {
                write!(f, "the key and the value together exceed {} MiB", ENTRY_BYTES_MAX >> 20)
            }
        }
    }
}

impl std::error::Error for StoreError {}

/// One core's share of an ordered map of byte strings, which is held in memory and survives crashes and power cuts.
///
/// `T` is the type of a [waiter](Self::wait), such as a reply that must not be sent before a write is durable. The service
/// must forward `on_recover`, `on_ready`, `on_storage` and `on_timer` to the map. The map must be the only user of its
/// core's log. See the [guide](crate::guide::persistence).
///
/// # Panics
/// The methods for a single key panic unless this core [owns](ShardInfo::core_for) the key.
pub struct DurableMap<T> {
    shard: ShardInfo,
    placement: Placement,
    entries: Entries,
    /// The keys whose last change is not yet durable, with the position of that change.
    pending: BTreeMap<Box<[u8]>, LogPosition>,
    /// The position and size of each record that is not yet durable.
    pending_records: VecDeque<(LogPosition, usize)>,
    pending_bytes: usize,
    /// The values passed to `wait`, each paired with `last_write` as of that call.
    waiters: VecDeque<(Option<LogPosition>, T)>,
    /// The position after the last change since startup. `None` sorts before every position.
    last_write: Option<LogPosition>,
    durable: Option<LogPosition>,
    recovery: Recovery,
    is_disk_full: bool,
    /// The size that `entries` would have in a snapshot.
    live_bytes: usize,
    /// The number of snapshot and record bytes written since the latest snapshot began.
    stored_bytes: usize,
    compaction: Compaction,
    retry_delay: Duration,
    snapshots: u64,
}

enum Recovery {
    NoData,
    FoundData,
    Failed(String),
    Complete,
}

impl<T> DurableMap<T> {
    /// Creates an empty map for the core that [`Context::shard`] describes. A map that is never written needs no
    /// [data directory](crate::Runtime::data).
    #[must_use]
    pub fn new(shard: ShardInfo) -> Self {
        Self {
            shard,
            placement: Placement { has_pinned_keys: false },
            entries: BTreeMap::new(),
            pending: BTreeMap::new(),
            pending_records: VecDeque::new(),
            pending_bytes: 0,
            waiters: VecDeque::new(),
            last_write: None,
            durable: None,
            recovery: Recovery::NoData,
            is_disk_full: false,
            live_bytes: 0,
            stored_bytes: 0,
            compaction: Compaction::Idle,
            retry_delay: RETRY_DELAY_MIN,
            snapshots: 0,
        }
    }

    #[cfg(feature = "http")]
    pub(crate) fn with_pinned_keys(shard: ShardInfo) -> Self {
        Self { placement: Placement { has_pinned_keys: true }, ..Self::new(shard) }
    }

    #[cfg(feature = "http")]
    pub(crate) fn entries(&self) -> &Entries {
        &self.entries
    }

    /// Returns a key's latest value, which may not be [durable](Self::is_durable) yet.
    #[must_use]
    #[track_caller]
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.assert_owned(key);
        self.entries.get(key).map(|value| &**value)
    }

    /// Returns this core's entries in ascending order of their keys. The result reflects insertions and removals that
    /// are not yet durable, so [`wait`](Self::wait) before sending it to a client.
    pub fn range<'a>(
        &'a self,
        from: Bound<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a, T> {
        self.entries.range::<[u8], _>((from, Bound::Unbounded)).map(|(key, value)| (&**key, &**value))
    }

    /// Returns the number of keys on this core.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether this core has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Sets a key's value in memory, and appends the change to the log.
    ///
    /// # Errors
    /// Fails if the disk is full or [overloaded](StoreError::Busy), or if the key and the value together exceed 16 MiB.
    #[track_caller]
    pub fn insert(&mut self, key: &[u8], value: &[u8], cx: &mut impl Context) -> Result<(), StoreError> {
        self.assert_owned(key);
        self.commit(iter::once(Operation::Insert { key, value }), cx)
    }

    /// Removes a key from memory, and appends the change to the log. Does nothing if the key is absent.
    ///
    /// # Errors
    /// Fails if the disk is full or [overloaded](StoreError::Busy).
    #[track_caller]
    pub fn remove(&mut self, key: &[u8], cx: &mut impl Context) -> Result<(), StoreError> {
        if self.get(key).is_none() {
            return Ok(());
        }
        self.commit(iter::once(Operation::Remove { key }), cx)
    }

    /// Returns false while a power cut could undo the last insertion or removal of this key.
    #[must_use]
    #[track_caller]
    pub fn is_durable(&self, key: &[u8]) -> bool {
        self.assert_owned(key);
        !self.pending.contains_key(key)
    }

    /// Returns whether all keys that begin with `prefix` are [durable](Self::is_durable), including removed keys.
    #[must_use]
    pub fn is_prefix_durable(&self, prefix: &[u8]) -> bool {
        let mut pending = self.pending.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        pending.next().is_none_or(|(key, _)| !key.starts_with(prefix))
    }

    /// Returns whether the disk is full. Pending changes then become durable only when it has room again.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_full
    }

    /// Holds `waiter` until all changes so far are durable. If they already are, [`released`](Self::released) returns it immediately. The
    /// map does not limit the number of waiters, so the caller must do that, usually by limiting the requests in progress.
    pub fn wait(&mut self, waiter: T) {
        self.waiters.push_back((self.last_write, waiter));
    }

    /// Returns the oldest waiter, provided that the changes for which it waits are durable. Call this in a loop after `wait` and
    /// `on_storage`.
    pub fn released(&mut self) -> Option<T> {
        self.waiters.pop_front_if(|(position, _)| *position <= self.durable).map(|(_, waiter)| waiter)
    }

    /// Applies stored data to the keys that this core owns.
    pub fn on_recover(&mut self, stored: Recovered<'_>) {
        let (Recovered::SnapshotPart(bytes) | Recovered::Record(bytes)) = stored;
        if matches!(self.recovery, Recovery::Failed(_)) {
            return;
        }
        let (shard, placement) = (self.shard, self.placement);
        let result = record::read(placement.has_pinned_keys, bytes, |operation| match operation {
            Operation::Insert { key, .. } | Operation::Remove { key }
                if placement.owner(shard, key) != shard.core => {}
            Operation::Clear { core, cores } if cores == shard.cores && core != shard.core => {}
            _ => self.apply(operation),
        });
        self.recovery = result.map_or_else(Recovery::Failed, |()| Recovery::FoundData);
    }

    /// Completes the recovery. Call this before the first write. The program [exits with an error](Context::fail) if a record in the log
    /// has a newer format or was not written by a `DurableMap`.
    pub fn on_ready(&mut self, cx: &mut impl Context) {
        match &self.recovery {
            Recovery::Failed(why) => return cx.fail(why),
            Recovery::FoundData => self.schedule_snapshot(Duration::ZERO, cx),
            Recovery::NoData | Recovery::Complete => {}
        }
        self.recovery = Recovery::Complete;
    }

    /// Handles a storage event, which may [release](Self::released) waiters. The program [exits with an error](Context::fail) if the disk
    /// has failed.
    pub fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context) {
        match event {
            StorageEvent::LogDurable(upto) => {
                self.is_disk_full = false;
                self.durable = Some(upto);
                self.pending.retain(|_, position| *position > upto);
                while let Some((_, bytes)) =
                    self.pending_records.pop_front_if(|(position, _)| *position <= upto)
                {
                    self.pending_bytes -= bytes;
                }
            }
            StorageEvent::SnapshotCommitted(_) => {
                self.compaction = Compaction::Idle;
                self.retry_delay = RETRY_DELAY_MIN;
                self.snapshots += 1;
            }
            StorageEvent::SnapshotAborted => self.retry_snapshot(cx),
            StorageEvent::DiskFull => self.is_disk_full = true,
            StorageEvent::DiskFailed => return cx.fail("the disk failed, so no more writes can be stored"),
        }
        self.maybe_compact(cx);
    }

    /// Handles the timer with which the map writes its snapshots in steps. Returns false if `timer` is not the map's timer.
    pub fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context) -> bool {
        if timer == TIMER {
            self.step_snapshot(cx);
        }
        timer == TIMER
    }

    /// Adds the metrics `store_keys`, `store_bytes`, `store_waiters` and `store_snapshots_total`.
    pub fn metrics(&self, into: &mut Metrics) {
        into.gauge("store_keys", "Keys in the store.", self.len() as i64);
        into.gauge("store_bytes", "Encoded size of all keys and values.", self.live_bytes as i64);
        into.gauge("store_waiters", "Requests that wait for the disk.", self.waiters.len() as i64);
        into.counter("store_snapshots_total", "Snapshots that were committed.", self.snapshots);
    }

    #[track_caller]
    fn assert_owned(&self, key: &[u8]) {
        let owner = self.placement.owner(self.shard, key);
        assert!(
            owner == self.shard.core,
            "the `DurableMap` of core {} was given a key of core {}: send the request to `cx.core_for(key)`",
            self.shard.core.0,
            owner.0
        );
    }

    /// Applies changes of this core's keys, and appends them to the log as one record. A crash therefore keeps all of them or none.
    pub(crate) fn commit<'a>(
        &mut self,
        operations: impl Iterator<Item = Operation<'a>> + Clone,
        cx: &mut impl Context,
    ) -> Result<(), StoreError> {
        let is_too_large = |operation| matches!(operation, Operation::Insert { key, value } if key.len() + value.len() > ENTRY_BYTES_MAX);
        if operations.clone().any(is_too_large) {
            return Err(StoreError::TooLarge);
        }
        match self.recovery {
            Recovery::Complete if !self.is_disk_full => {}
            // After a failed recovery, the program is about to exit, and must not add to a log that it cannot read.
            Recovery::Complete | Recovery::Failed(_) => return Err(StoreError::DiskFull),
            Recovery::NoData | Recovery::FoundData => {
                panic!("a `DurableMap` was written before its `on_ready`: call that from `Service::on_ready`")
            }
        }
        if self.pending_bytes >= PENDING_BYTES_MAX {
            return Err(StoreError::Busy);
        }
        let keys = operations.clone().filter_map(Operation::key);
        let has_pinned_keys = keys.clone().any(|key| self.placement.is_pinned(key));
        let mut record = record::empty(has_pinned_keys, operations.clone().map(Operation::size).sum());
        operations.clone().for_each(|operation| operation.write(&mut record));
        let position = cx.append_record(&record);
        self.last_write = Some(position);
        self.pending.extend(keys.map(|key| (key.into(), position)));
        self.pending_records.push_back((position, record.len()));
        self.pending_bytes += record.len();
        self.stored_bytes += record.len();
        operations.for_each(|operation| self.apply(operation));
        Ok(())
    }

    fn apply(&mut self, operation: Operation<'_>) {
        let size = |key: &[u8], value: &[u8]| Operation::Insert { key, value }.size();
        let freed = match operation {
            Operation::Insert { key, value } => {
                self.live_bytes += operation.size();
                self.entries.insert(key.into(), value.into()).map_or(0, |old| size(key, &old))
            }
            Operation::Remove { key } => self.entries.remove(key).map_or(0, |old| size(key, &old)),
            Operation::Clear { core, cores } => {
                let writer = ShardInfo { core, cores, ..self.shard };
                let removed = self.entries.extract_if(.., |key, _| self.placement.owner(writer, key) == core);
                removed.map(|(key, value)| size(&key, &value)).sum()
            }
        };
        self.live_bytes -= freed;
    }
}

impl<T> fmt::Debug for DurableMap<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableMap")
            .field("shard", &self.shard)
            .field("len", &self.len())
            .finish_non_exhaustive()
    }
}
