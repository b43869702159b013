//! The buffered body of a request, and the limits on all such bodies.

use super::transfer::FileTransfer;
use crate::config::{Config, Host};
use crate::unfinished_bodies::{Entry, UnfinishedBodies};
use machine::Blob;
use std::fs::File;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// A body is moved to its file whenever this many bytes are in memory.
const SPILL_BYTES: usize = 32 * 1024;
/// While a core buffers more bodies than this, each moves to its file once it has [`CROWDED_SPILL_BYTES`].
const CROWDED_COUNT: usize = 256;
const CROWDED_SPILL_BYTES: usize = 2048;
/// Further bodies are streamed, unless they lack a length.
const COUNT_MAX: usize = 4096;

/// The place and the budget of one core's temporary files.
#[derive(Debug)]
pub(crate) struct SpoolDisk {
    pub(crate) host: Option<Arc<dyn Host>>,
    pub(crate) bytes_max: u64,
    /// Each of this core's spools holds a clone, so the reference count is their number plus one.
    usage: Arc<Usage>,
    response_bytes: Arc<AtomicU64>,
}

/// The request files of all cores.
#[derive(Debug)]
struct Usage {
    bytes: Arc<AtomicU64>,
    unfinished: Arc<UnfinishedBodies>,
}

impl SpoolDisk {
    pub(crate) fn new(config: &Config) -> Self {
        let usage = Arc::new(Usage {
            bytes: config.buffers.request_disk_used.clone(),
            unfinished: config.buffers.unfinished_bodies.clone(),
        });
        let response_bytes = config.buffers.response_disk_used.clone();
        Self { host: config.host.clone(), bytes_max: config.buffers.disk, usage, response_bytes }
    }

    pub(crate) fn has_room(&self) -> bool {
        Arc::strong_count(&self.usage) <= COUNT_MAX
    }

    /// Returns the part of the budget that requests leave to responses. Requests ignore the files of responses, because a response can
    /// always be streamed, whereas a request may fail without its file.
    pub(crate) fn response_bytes_max(&self) -> u64 {
        self.bytes_max.saturating_sub(self.usage.bytes.load(Relaxed))
    }

    pub(crate) fn new_response_reservation(&self) -> Reservation {
        Reservation { bytes: 0, total: self.response_bytes.clone() }
    }

    pub(crate) fn new_spool(&self) -> Spool {
        let usage = self.usage.clone();
        Spool {
            file: None,
            stored: 0,
            writing: None,
            tail: Vec::new(),
            sending: None,
            reservation: Reservation { bytes: 0, total: usage.bytes.clone() },
            entry: None,
            evicted_file: Weak::new(),
            usage,
        }
    }
}

/// The received part of a body: `stored` bytes in the file, then `writing`, and then `tail`.
#[derive(Debug)]
pub(crate) struct Spool {
    pub(crate) file: Option<Arc<File>>,
    pub(crate) stored: u64,
    pub(crate) writing: Option<Blob>,
    pub(crate) tail: Vec<u8>,
    /// The state of the current attempt to send the body.
    pub(crate) sending: Option<FileTransfer>,
    /// The file of another body that this one has evicted. The next write empties it.
    pub(crate) evicted_file: Weak<File>,
    reservation: Reservation,
    /// It is set while other bodies may evict this one.
    entry: Option<Entry>,
    usage: Arc<Usage>,
}

impl Spool {
    /// Whether the tail must move to the file. This also applies to a complete body, which may have to wait in a queue.
    pub(crate) fn must_spill(&self) -> bool {
        self.tail.len()
            >= if Arc::strong_count(&self.usage) > CROWDED_COUNT { CROWDED_SPILL_BYTES } else { SPILL_BYTES }
    }

    /// Returns the number of bytes received. No write may be in progress.
    pub(crate) fn length(&self) -> u64 {
        self.stored + self.tail.len() as u64
    }

    /// Returns the bytes that the files of all requests have reserved.
    pub(crate) fn total_reserved(&self) -> u64 {
        self.reservation.total()
    }

    /// Reserves disk space for the tail. Returns false if all files together would then exceed `bytes_max`.
    pub(crate) fn reserve(&mut self, bytes_max: u64) -> bool {
        self.reservation.grow(self.length() - self.reservation.bytes, bytes_max)
    }

    /// Frees the space of the largest unfinished body. Returns false if none is larger than this one.
    pub(crate) fn evict_larger(&mut self) -> bool {
        let Some((entry, file)) = self.usage.unfinished.evict_larger_than(self.length()) else {
            return false;
        };
        self.usage.bytes.fetch_sub(entry.bytes, Relaxed);
        self.evicted_file = file;
        true
    }

    /// Lets smaller bodies evict this one, until the next call of [`withdraw`](Self::withdraw).
    pub(crate) fn offer(&mut self) {
        assert!(self.entry.is_none(), "a body has one entry");
        self.entry =
            self.file.as_ref().map(|file| self.usage.unfinished.insert(self.stored, Arc::downgrade(file)));
    }

    /// Ends an [`offer`](Self::offer). Returns false if the body has been evicted. Its bytes are then lost, and its request must fail.
    #[must_use]
    pub(crate) fn withdraw(&mut self) -> bool {
        let evicted = self.entry.take().filter(|entry| !self.usage.unfinished.remove(*entry));
        self.reservation.bytes -= evicted.map_or(0, |entry| entry.bytes);
        evicted.is_none()
    }

    /// Returns this body's space to the budget.
    pub(crate) fn release(&mut self) {
        let _ = self.withdraw();
        self.usage.bytes.fetch_sub(core::mem::take(&mut self.reservation.bytes), Relaxed);
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        self.release();
    }
}

/// One file's part of the disk space of all requests, or of all responses.
#[derive(Debug)]
pub(crate) struct Reservation {
    bytes: u64,
    total: Arc<AtomicU64>,
}

impl Reservation {
    pub(crate) fn total(&self) -> u64 {
        self.total.load(Relaxed)
    }

    /// Returns false if all files together would exceed `total_max`.
    pub(crate) fn grow(&mut self, bytes: u64, total_max: u64) -> bool {
        let add = |used: u64| (used + bytes <= total_max).then_some(used + bytes);
        let has_room = self.total.try_update(Relaxed, Relaxed, add).is_ok();
        self.bytes += if has_room { bytes } else { 0 };
        has_room
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}
