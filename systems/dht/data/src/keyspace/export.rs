//! A [snapshot](super::snapshot) output for exports, which a client reads as an RDB file.
//!
//! Small keys are encoded when they are copied, and wait in a backlog until the client's connection can take more output. The scan that
//! copies the keys pauses while the connection's output buffer is full. The backlog therefore grows mainly through keys that had to be
//! copied early, because a command changed them before the scan reached them.

use crate::config::DATABASES;
use crate::keyspace::snapshot::{Output, SharedValue};
use crate::values::ValueRef;
use machine::{CoreId, WallTime};
use state::table::Object;
use state::{Entry, Slot};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A chunk is closed once it has this many bytes.
const CHUNK_BYTES: usize = 64 * 1024;

/// A large collection counts as at most this many bytes, because its copy shares all unchanged chunks with the stored value.
const COLLECTION_BYTES_MAX: usize = 1024 * 1024;

/// The encodings that the reader of an export expects, where servers disagree. The default is that of the latest Redis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Encodings {
    /// Hashes with expiring fields have the format of Valkey 9.
    pub has_valkey_hashes: bool,
    /// Listpacks have the format of Redis before 8.8 and Valkey before 9.1, which differs for elements of three lengths.
    pub has_old_listpacks: bool,
}

/// Identifies an export on all cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExportId {
    /// The core that owns the client's connection.
    pub home: CoreId,
    pub number: u64,
}

impl ExportId {
    const DUMP_BIT: u64 = 1 << 63;
    const REPLICA_BIT: u64 = 1 << 62;
    const VALKEY_HASHES_BIT: u64 = 1 << 61;
    const OLD_LISTPACKS_BIT: u64 = 1 << 60;

    /// Returns the ID of an export that the server writes to its own disk.
    pub fn of_dump(home: CoreId, number: u64) -> Self {
        Self { home, number: number | Self::DUMP_BIT }
    }

    pub fn is_dump(self) -> bool {
        self.number & Self::DUMP_BIT != 0
    }

    /// Returns the ID of the snapshot for a replica.
    pub fn of_replica(home: CoreId, number: u64, encodings: Encodings) -> Self {
        let hashes = if encodings.has_valkey_hashes { Self::VALKEY_HASHES_BIT } else { 0 };
        let listpacks = if encodings.has_old_listpacks { Self::OLD_LISTPACKS_BIT } else { 0 };
        Self { home, number: number | Self::REPLICA_BIT | hashes | listpacks }
    }

    pub fn is_for_replica(self) -> bool {
        self.number & Self::REPLICA_BIT != 0
    }

    pub fn encodings(self) -> Encodings {
        Encodings {
            has_valkey_hashes: self.number & Self::VALKEY_HASHES_BIT != 0,
            has_old_listpacks: self.number & Self::OLD_LISTPACKS_BIT != 0,
        }
    }
}

/// The sizes in bytes at which a backlog is congested, and at which it overflows.
#[derive(Clone, Debug)]
pub struct BacklogLimits {
    pub soft: usize,
    pub hard: usize,
    /// If present, `hard` applies to this sum of the backlogs of all stores.
    pub total: Option<Arc<AtomicUsize>>,
}

/// Counts the backlogs of an export that have more than half of their soft limit. While there is one, clients may soon have to wait, so
/// the reader of the export should not take the time to compress it.
#[derive(Clone, Debug, Default)]
pub struct Pressure(Arc<AtomicUsize>);

impl Pressure {
    pub fn is_high(&self) -> bool {
        self.0.load(Relaxed) > 0
    }
}

/// One backlog's part in the [`Pressure`].
#[derive(Debug)]
struct PressureShare {
    of: Pressure,
    is_high: bool,
}

impl PressureShare {
    fn set(&mut self, is_high: bool) {
        match (core::mem::replace(&mut self.is_high, is_high), is_high) {
            (false, true) => _ = self.of.0.fetch_add(1, Relaxed),
            (true, false) => _ = self.of.0.fetch_sub(1, Relaxed),
            (false, false) | (true, true) => {}
        }
    }
}

impl Drop for PressureShare {
    fn drop(&mut self) {
        self.set(false);
    }
}

/// Encoded keys of one database.
#[derive(Debug)]
pub struct Chunk {
    pub database: u8,
    pub bytes: Vec<u8>,
}

/// A key that is encoded in steps. It shares the memory of the stored value.
#[derive(Debug)]
pub struct LargeKey {
    pub(crate) database: u8,
    pub(crate) name: Box<[u8]>,
    pub(crate) expiry: Option<WallTime>,
    value: SharedValue,
    /// The bytes that count towards the soft limit. They are 0 if the scan has added the key, because its value is not an old one.
    old_bytes: usize,
}

impl LargeKey {
    pub(crate) fn value(&self) -> ValueRef<'_> {
        self.value.as_ref()
    }

    pub fn into_object(self) -> Option<Box<dyn Object>> {
        self.value.into_object()
    }
}

/// The keys that have been copied but not yet sent to the client's core.
#[derive(Debug)]
pub struct Backlog {
    pub id: ExportId,
    encode: fn(&Entry<'_>, Encodings, &mut Vec<u8>),
    closed: VecDeque<Chunk>,
    open: [Vec<u8>; DATABASES as usize],
    /// The bytes in `closed` and `open`.
    bytes: usize,
    limits: BacklogLimits,
    /// The backlog has exceeded its hard limit and was discarded, so the export cannot be completed.
    pub has_overflowed: bool,
    pub large: Vec<LargeKey>,
    /// The sum of `old_bytes` in `large`.
    old_bytes: usize,
    /// Whether the keys that are added now come from the scan. All others are about to change.
    pub is_scanning: bool,
    pressure: PressureShare,
}

impl Backlog {
    pub fn new(
        id: ExportId,
        encode: fn(&Entry<'_>, Encodings, &mut Vec<u8>),
        limits: BacklogLimits,
        pressure: Pressure,
    ) -> Self {
        let (closed, open, large) = Default::default();
        Self {
            id,
            encode,
            closed,
            open,
            bytes: 0,
            limits,
            has_overflowed: false,
            large,
            old_bytes: 0,
            is_scanning: false,
            pressure: PressureShare { of: pressure, is_high: false },
        }
    }

    /// Whether the encoded keys and the old values of large keys together exceed the soft limit.
    pub fn is_congested(&self) -> bool {
        self.bytes + self.old_bytes > self.limits.soft
    }

    fn report_pressure(&mut self) {
        if !self.is_scanning {
            self.pressure.set(self.bytes + self.old_bytes > self.limits.soft / 2);
        }
    }

    pub fn take_large(&mut self) -> Option<LargeKey> {
        let key = self.large.pop()?;
        self.old_bytes -= key.old_bytes;
        self.report_pressure();
        Some(key)
    }

    /// Removes and returns chunks of about `bytes_max` bytes in total, or all chunks if the backlog is smaller.
    pub fn take(&mut self, bytes_max: usize) -> Vec<Chunk> {
        (0..DATABASES).for_each(|database| self.close(database));
        let rest = self.bytes.saturating_sub(bytes_max);
        let mut chunks = Vec::new();
        while self.bytes > rest
            && let Some(chunk) = self.closed.pop_front()
        {
            self.bytes -= chunk.bytes.len();
            if let Some(total) = &self.limits.total {
                total.fetch_sub(chunk.bytes.len(), Relaxed);
            }
            chunks.push(chunk);
        }
        self.report_pressure();
        chunks
    }

    fn close(&mut self, database: u8) {
        let mut bytes = core::mem::take(&mut self.open[usize::from(database)]);
        if !bytes.is_empty() {
            bytes.shrink_to_fit();
            self.closed.push_back(Chunk { database, bytes });
        }
    }
}

impl Output for Backlog {
    fn add(&mut self, database: u8, _: Slot, entry: &Entry<'_>) {
        if self.has_overflowed {
            return;
        }
        if let Some(value) = SharedValue::of(entry) {
            let old_bytes = match &value {
                _ if self.is_scanning => 0,
                SharedValue::String(blob) => blob.len(),
                SharedValue::Collection(_, object) => object.bytes().min(COLLECTION_BYTES_MAX),
            };
            self.old_bytes += old_bytes;
            self.large.push(LargeKey {
                database,
                name: entry.key.into(),
                expiry: entry.expiry,
                value,
                old_bytes,
            });
            return self.report_pressure();
        }
        let open = &mut self.open[usize::from(database)];
        let before = open.len();
        (self.encode)(entry, self.id.encodings(), open);
        let added = open.len() - before;
        self.bytes += added;
        if open.len() >= CHUNK_BYTES {
            self.close(database);
        }
        self.report_pressure();
        let total = self.limits.total.as_ref().map(|total| total.fetch_add(added, Relaxed) + added);
        if total.unwrap_or(self.bytes) > self.limits.hard {
            self.has_overflowed = true;
            self.take(usize::MAX);
        }
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn is_behind(&self) -> bool {
        !self.large.is_empty()
    }

    fn into_objects(self) -> impl Iterator<Item = Box<dyn Object>> {
        self.large.into_iter().filter_map(LargeKey::into_object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::Keyspace;
    use crate::keyspace::journal::Journal;
    use crate::keyspace::snapshot::Snapshot;
    use crate::keyspace::store::Store;
    use crate::keyspace::stores::Stores;
    use crate::rdb::write::write_entry;
    use machine::Seed;
    use state::{Expiry, Value};

    fn set(stores: &mut Stores, name: u8, length: usize) {
        let mut journal = Journal::default();
        let mut keyspace = Keyspace::new(stores, &mut journal, WallTime::from_millis(1));
        keyspace.set_string(keyspace.key(&[name]), Value::Bytes(&vec![0; length]), Expiry::Never);
    }

    #[test]
    fn old_values_raise_the_pressure_before_they_congest_the_backlog() {
        for length in [1000, 100_000] {
            let mut stores = Stores::from(Store::whole(Seed::new(1)));
            (0..5).for_each(|name| set(&mut stores, name, length));
            let pressure = Pressure::default();
            let limits = BacklogLimits { soft: length * 7 / 2, hard: usize::MAX, total: None };
            let backlog =
                Backlog::new(ExportId::of_dump(CoreId(0), 1), write_entry, limits, pressure.clone());
            stores[0].exports.push(Snapshot::new(backlog));
            for (name, expected) in (0..).zip([(false, false), (true, false), (true, false), (true, true)]) {
                set(&mut stores, name, 0);
                assert_eq!((pressure.is_high(), stores[0].exports[0].output.is_congested()), expected);
            }
            stores[0].exports.clear();
            assert!(!pressure.is_high());
        }
    }
}
