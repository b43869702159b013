//! Large arguments and results (*data*), which are stored separately from their tasks and identified by their hash.
//!
//! Every core has an entry for every piece of data, and the cores share the bytes without copying them. Core 0 is the
//! coordinator. It logs the entries, tracks which cores have tasks or results that refer to each entry, and instructs
//! all cores to remove unreferenced entries. If the total size still exceeds the limit after that, core 0 asks the
//! cores to evict results that refer to data. A separate limit applies to the data in memory. When that limit is
//! exceeded, core 0 moves the bytes of some entries to files.

mod incoming;
mod uses;

pub(crate) use incoming::{IncomingData, add_piece};
pub(crate) use uses::DataUses;

use crate::message::Message;
use core::cmp::Reverse;
use core::time::Duration;
use machine::{Blob, CoreId, Instant};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The ID of a piece of data, which is the SHA-256 of its bytes.
pub(crate) use machine::BlobKey as DataId;

/// Converts IDs to the raw hashes used in messages and log records.
pub(crate) fn hashes(ids: &[DataId]) -> Vec<[u8; 32]> {
    ids.iter().map(|id| id.0).collect()
}

/// Converts raw hashes back to IDs.
pub(crate) fn ids(hashes: &[[u8; 32]]) -> Arc<[DataId]> {
    // Most tasks have no data, so avoid the allocation.
    if hashes.is_empty() { Arc::default() } else { hashes.iter().copied().map(DataId).collect() }
}

/// Data is protected from eviction for this long after an upload, because the client is about to submit a task that refers to it. It is
/// also protected for this long after a client has fetched a result that refers to it, because the client is about to download the data.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// Results keep their data for `GRACE_PERIOD` after their end, unless results alone hold more than this many pieces of data, or half of the
/// space. The arguments of one client's tasks therefore cannot displace another client's fresh results.
const FRESH_MAX: usize = 128;

/// Why a core needs a piece of data. If several reasons apply, the one with the highest value counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DataNeed {
    #[default]
    None = 0,
    /// The data is referred to only by results that clients have already fetched.
    Fetched = 1,
    /// The data is referred to by a result that has not been fetched.
    Result = 2,
    /// The data is referred to by an unfinished task.
    Task = 3,
    /// Like `None`, after a refused submission. The client may submit it again, so a new upload keeps its grace period.
    Withdrawn = 4,
}

impl DataNeed {
    pub(crate) fn from_byte(byte: u8) -> Self {
        let all = [Self::None, Self::Fetched, Self::Result, Self::Task, Self::Withdrawn];
        all.get(usize::from(byte)).copied().unwrap_or(Self::Task)
    }
}

/// The data that this core knows about. Cores other than core 0 hold only durable data.
#[derive(Debug, Default)]
pub(crate) struct DataStore {
    entries: BTreeMap<DataId, Entry>,
    bytes: usize,
    /// The total size of the entries that are in memory, in bytes.
    memory_bytes: usize,
    /// The latest value of `Entry::change`.
    changes: u64,
    /// When to look for unneeded entries next. `None` means that no check is due until something changes.
    check_at: Option<Instant>,
    /// Data that arrived on this core and is not yet known to be durable. The value is `true` if the data is blocked by
    /// a full disk.
    pub awaited: BTreeMap<DataId, bool>,
    /// Messages that wait to be sent. Each goes to the given core, or to all other cores if the core is
    /// `None`. Only a limited number are sent per event.
    pub outbox: VecDeque<(Option<CoreId>, Message, Option<Blob>)>,
    /// The entry that is being reassembled from log records during recovery.
    pub recovering: Option<IncomingData>,
    /// The entries that have yet to be written to the snapshot. The last entry in the list is written first, and the second field counts
    /// how many of its bytes have already been written.
    pub unsaved: (Vec<DataId>, usize),
}

/// One piece of data. Only core 0 uses the fields that track references and age.
#[derive(Debug)]
struct Entry {
    length: usize,
    /// `None` if the bytes are in a file.
    bytes: Option<Blob>,
    is_stored: bool,
    /// When the data was last uploaded, or when a task or result last used it.
    used: Instant,
    /// The number of the latest change of the need, which orders entries with the same `used`.
    change: u64,
    /// Since when results have referred to the data.
    in_results: Option<Instant>,
    /// No task or result has referred to the data since it was uploaded.
    is_new: bool,
    /// The cores that need the data, and why.
    needs: BTreeMap<CoreId, DataNeed>,
    /// When the cores in `needs` were last asked to evict the results that refer to the data.
    expired: Option<Instant>,
}

impl Entry {
    fn new(length: usize, bytes: Option<Blob>, now: Instant) -> Self {
        Self {
            length,
            bytes,
            is_stored: false,
            used: now,
            change: 0,
            in_results: None,
            is_new: true,
            needs: BTreeMap::new(),
            expired: None,
        }
    }

    fn need(&self) -> DataNeed {
        self.needs.values().copied().max().unwrap_or_default()
    }
}

impl DataStore {
    /// The bytes, if they are in memory.
    pub(crate) fn get(&self, id: &DataId) -> Option<Blob> {
        self.entries.get(id)?.bytes.clone()
    }

    /// Returns the length of the data if it is in a file.
    pub(crate) fn file_length(&self, id: &DataId) -> Option<usize> {
        self.entries.get(id).filter(|entry| entry.bytes.is_none()).map(|entry| entry.length)
    }

    pub(crate) fn contains(&self, id: &DataId) -> bool {
        self.entries.contains_key(id)
    }

    /// Whether the data is present and durable, so that tasks may refer to it.
    pub(crate) fn has(&self, id: &DataId) -> bool {
        self.entries.get(id).is_some_and(|entry| entry.is_stored)
    }

    /// Whether any of `ids` arrived on this core and is not yet known to be durable.
    pub(crate) fn awaits_any(&self, ids: &[DataId]) -> bool {
        ids.iter().any(|id| self.awaited.contains_key(id))
    }

    /// Marks data that arrived on this core as blocked by a full disk.
    pub(crate) fn set_stalled(&mut self, id: DataId) {
        self.awaited.entry(id).and_modify(|is_stalled| *is_stalled = true);
    }

    pub(crate) fn is_any_stalled(&self, ids: &[DataId]) -> bool {
        ids.iter().any(|id| self.awaited.get(id) == Some(&true))
    }

    /// Adds data that is not durable yet. If it already exists, treats it as newly uploaded and returns `false`.
    pub(crate) fn add(&mut self, id: DataId, bytes: Blob, now: Instant) -> bool {
        if self.renew(&id, now) {
            return false;
        }
        self.bytes += bytes.len();
        self.memory_bytes += bytes.len();
        self.entries.insert(id, Entry::new(bytes.len(), Some(bytes), now));
        true
    }

    /// Treats the data as newly uploaded. Returns `false` if it does not exist.
    pub(crate) fn renew(&mut self, id: &DataId, now: Instant) -> bool {
        self.check_at = Some(now);
        self.entries.get_mut(id).map(|entry| (entry.used, entry.is_new) = (now, true)).is_some()
    }

    /// Records that the data is in a file, and frees its memory. Creates the entry if necessary.
    pub(crate) fn set_in_file(&mut self, id: DataId, length: usize, now: Instant) {
        let entry = self.entries.entry(id).or_insert_with(|| {
            self.bytes += length;
            Entry::new(length, None, now)
        });
        entry.is_stored = true;
        self.memory_bytes -= entry.bytes.take().map_or(0, |bytes| bytes.len());
    }

    /// If more than `memory_max` bytes are in memory, picks the next entry to move to a file. The largest entry is
    /// moved first, because that frees the most memory per write. Data that unfinished tasks need is moved last.
    pub(crate) fn next_for_file(&self, memory_max: usize) -> Option<(DataId, Blob)> {
        if self.memory_bytes <= memory_max {
            return None;
        }
        let in_memory = self.entries.iter().filter(|(_, entry)| entry.is_stored && entry.bytes.is_some());
        let (id, entry) = in_memory
            .min_by_key(|(_, entry)| (entry.need() == DataNeed::Task, Reverse(entry.length), entry.used))?;
        Some((*id, entry.bytes.clone()?))
    }

    /// Marks the data as durable. Returns `false` if it already was, or has been removed.
    pub(crate) fn set_stored(&mut self, id: &DataId) -> bool {
        // The entry has just become removable, so schedule a check even if no task ever refers to it.
        self.check_at = Some(Instant::ZERO);
        self.entries.get_mut(id).is_some_and(|entry| !core::mem::replace(&mut entry.is_stored, true))
    }

    pub(crate) fn remove(&mut self, id: &DataId) {
        if let Some(entry) = self.entries.remove(id) {
            self.bytes -= entry.length;
            self.memory_bytes -= entry.bytes.map_or(0, |bytes| bytes.len());
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = DataId> {
        self.entries.keys().copied()
    }

    /// Updates a core's need for an entry.
    pub(crate) fn set_need(&mut self, id: &DataId, core: CoreId, need: DataNeed, now: Instant) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        entry.expired = None;
        // The submission of a task may still be refused, so only the task's end counts as a use.
        if need < DataNeed::Task {
            self.changes += 1;
            (entry.used, entry.is_new, entry.change) = (now, false, self.changes);
        }
        self.check_at = Some(now);
        if matches!(need, DataNeed::None | DataNeed::Withdrawn) {
            entry.needs.remove(&core);
        } else {
            entry.needs.insert(core, need);
        }
        match entry.need() {
            DataNeed::None | DataNeed::Withdrawn => entry.in_results = None,
            DataNeed::Fetched | DataNeed::Result => entry.in_results = entry.in_results.or(Some(now)),
            DataNeed::Task => {}
        }
    }

    /// Returns the next unreferenced entry that is due for removal. An entry is normally removed once it has been
    /// unused for `ttl`. While the store exceeds `bytes_max`, entries are removed at once, except that a new upload is
    /// kept for its grace period. [`check_at`](Self::check_at) returns when to call this again.
    pub(crate) fn next_removal(&mut self, now: Instant, ttl: Duration, bytes_max: usize) -> Option<DataId> {
        let is_full = self.bytes > bytes_max;
        let until = |entry: &Entry| match (is_full, entry.is_new) {
            (false, _) => entry.used + ttl,
            (true, true) => entry.used + ttl.min(GRACE_PERIOD),
            (true, false) => entry.used,
        };
        let unneeded = self.entries.iter().filter(|(_, entry)| entry.is_stored && entry.needs.is_empty());
        let first = unneeded.map(|(id, entry)| (until(entry), entry.change, *id)).min();
        self.check_at = first.map(|(until, ..)| until);
        first.filter(|(until, ..)| *until <= now).map(|(.., id)| id)
    }

    /// If the store still exceeds `bytes_max`, picks an entry to free by evicting the results that refer to it. Returns
    /// the entry and the cores that hold those results. Entries of fetched results are picked first, and then the
    /// oldest entries.
    pub(crate) fn next_expiry(&mut self, now: Instant, bytes_max: usize) -> Option<(DataId, Vec<CoreId>)> {
        if self.bytes <= bytes_max {
            return None;
        }
        let is_going = |entry: &Entry| entry.expired.is_some_and(|at| at + GRACE_PERIOD > now);
        let going: usize =
            self.entries.values().filter(|entry| is_going(entry)).map(|entry| entry.length).sum();
        let of_results = self.entries.iter().filter(|(_, entry)| {
            matches!(entry.need(), DataNeed::Fetched | DataNeed::Result) && !is_going(entry)
        });
        let is_wanted = |entry: &Entry| entry.need() != DataNeed::Fetched || entry.used + GRACE_PERIOD > now;
        let count = of_results.clone().count();
        let bytes: usize = of_results.clone().map(|(_, entry)| entry.length).sum();
        let exceeds_share = count > FRESH_MAX || bytes > bytes_max / 2;
        let first =
            of_results.map(|(id, entry)| (is_wanted(entry), entry.in_results.unwrap_or(now), *id)).min();
        // If only one candidate is left and a client may still want to download it, keep it regardless of its size.
        let next = first.filter(|(is_wanted, since, _)| {
            let is_due = count > 1 && (exceeds_share || *since + GRACE_PERIOD <= now);
            self.bytes - going > bytes_max && (is_due || !is_wanted)
        });
        let Some((_, _, id)) = next else {
            let later = now + GRACE_PERIOD;
            self.check_at = Some(self.check_at.map_or(later, |at| at.min(later)));
            return None;
        };
        // More entries may have to be evicted, so check again immediately.
        self.check_at = Some(now);
        let entry = self.entries.get_mut(&id)?;
        entry.expired = Some(now);
        Some((id, entry.needs.keys().copied().collect()))
    }

    pub(crate) fn check_at(&self) -> Option<Instant> {
        self.check_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn id(byte: u8) -> DataId {
        DataId([byte; 32])
    }

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    const TTL: Duration = Duration::from_secs(100);

    /// Returns a store with 10-byte entries, numbered from 1 and added one second apart.
    fn store(count: u8) -> DataStore {
        let mut store = DataStore::default();
        for number in 1..=count {
            assert!(store.add(id(number), Blob::from(vec![0; 10]), at(number.into())));
            assert!(!store.has(&id(number)) && store.set_stored(&id(number)) && store.has(&id(number)));
        }
        store
    }

    #[test]
    fn unreferenced_data_is_removed_after_ttl_or_when_over_limit() {
        let mut store = store(3);
        assert!(!store.add(id(2), Blob::from(vec![0; 10]), at(2)), "existing data should not be added again");
        store.set_need(&id(1), CoreId(1), DataNeed::Task, at(1));
        assert_eq!(
            (store.next_removal(at(5), TTL, 29), store.check_at()),
            (None, Some(at(32))),
            "new entries are in their grace period"
        );
        assert_eq!(store.next_removal(at(32), TTL, 29), Some(id(2)));
        assert_eq!((store.next_removal(at(5), TTL, 30), store.check_at()), (None, Some(at(102))));
        assert_eq!(store.next_removal(at(102), TTL, 30), Some(id(2)));
        store.remove(&id(2));
        store.remove(&id(3));
        assert_eq!((store.bytes(), store.next_removal(at(999), TTL, 0), store.check_at()), (10, None, None));
        store.set_need(&id(1), CoreId(1), DataNeed::None, at(5));
        assert_eq!((store.next_removal(at(5), TTL, 10), store.check_at()), (None, Some(at(105))));
        assert_eq!(store.next_removal(at(5), TTL, 9), Some(id(1)), "unneeded data should be removed");
    }

    #[test]
    fn evicts_fetched_results_first_and_then_the_oldest() {
        let mut store = store(4);
        let needs = [DataNeed::Task, DataNeed::Result, DataNeed::Fetched, DataNeed::Result];
        for (number, need) in (1..).zip(needs) {
            store.set_need(&id(number), CoreId(number.into()), need, at(number.into()));
        }
        assert_eq!(store.next_expiry(at(50), 40), None);
        assert_eq!(store.next_expiry(at(50), 30), Some((id(3), vec![CoreId(3)])));
        assert_eq!(store.next_expiry(at(50), 30), None, "one eviction frees enough space");
        assert_eq!(store.next_expiry(at(50), 0), Some((id(2), vec![CoreId(2)])));
        assert_eq!(store.next_expiry(at(50), 0), None, "the last result and the task's data are kept");
    }
}
