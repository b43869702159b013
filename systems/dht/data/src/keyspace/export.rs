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

/// Identifies an export on all cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExportId {
    /// The core that owns the client's connection.
    pub home: CoreId,
    pub number: u64,
}

impl ExportId {
    const DUMP_BIT: u64 = 1 << 63;

    /// Returns the ID of an export that the server writes to its own disk.
    pub fn of_dump(home: CoreId, number: u64) -> Self {
        Self { home, number: number | Self::DUMP_BIT }
    }

    pub fn is_dump(self) -> bool {
        self.number & Self::DUMP_BIT != 0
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
    encode: fn(&Entry<'_>, &mut Vec<u8>),
    closed: VecDeque<Chunk>,
    open: [Vec<u8>; DATABASES as usize],
    /// The bytes in `closed` and `open`.
    bytes: usize,
    limits: BacklogLimits,
    /// The backlog has exceeded its hard limit and was discarded, so the export cannot be completed.
    pub has_overflowed: bool,
    pub large: Vec<LargeKey>,
    /// The number of keys at the start of `large` that the scan has added. The others were about to change.
    scanned: usize,
}

impl Backlog {
    pub fn new(id: ExportId, encode: fn(&Entry<'_>, &mut Vec<u8>), limits: BacklogLimits) -> Self {
        let (closed, open, large) = Default::default();
        Self { id, encode, closed, open, bytes: 0, limits, has_overflowed: false, large, scanned: 0 }
    }

    /// Whether the encoded keys and the old values of large keys together exceed the soft limit.
    pub fn is_congested(&self) -> bool {
        let old_values = self.large[self.scanned..].iter().map(|key| match &key.value {
            SharedValue::String(blob) => blob.len(),
            SharedValue::Collection(_, object) => object.bytes().min(COLLECTION_BYTES_MAX),
        });
        self.bytes + old_values.sum::<usize>() > self.limits.soft
    }

    /// Must follow each step of the scan, which begins only when no large key is waiting.
    pub fn on_scanned(&mut self) {
        self.scanned = self.large.len();
    }

    pub fn take_large(&mut self) -> Option<LargeKey> {
        let key = self.large.pop();
        self.scanned = self.scanned.min(self.large.len());
        key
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
            return self.large.push(LargeKey {
                database,
                name: entry.key.into(),
                expiry: entry.expiry,
                value,
            });
        }
        let open = &mut self.open[usize::from(database)];
        let before = open.len();
        (self.encode)(entry, open);
        let added = open.len() - before;
        self.bytes += added;
        if open.len() >= CHUNK_BYTES {
            self.close(database);
        }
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
