//! A snapshot that is being written to disk.

use super::directory::random_salt;
use super::disk_format::{HEADER, Kind, append, write_checksums};
use super::operation::WRITE_MAX;
use std::fs::File;

/// A snapshot is synced each time that this many more bytes have been written, so that no single sync occupies the disk for long.
const SYNC_EVERY: u64 = 8 * 1024 * 1024;

#[derive(Debug, Default)]
pub(super) struct Snapshot {
    pub(super) file: Option<File>,
    /// Queued parts without checksums. The checksums are filled in when the parts move to `in_flight`.
    pending: Vec<u8>,
    pub(super) in_flight: Vec<u8>,
    /// The number of bytes of `in_flight` that have been written.
    written: usize,
    /// The total bytes written. `unsynced` counts those written since the last sync.
    pub(super) length: u64,
    pub(super) unsynced: u64,
    pub(super) salt: u64,
    parts: u64,
    /// The log position up to which the snapshot replaces the records. It is `None` until the snapshot is committed.
    pub(super) upto: Option<u64>,
    /// Whether the snapshot was aborted. Its buffer is kept until any write in flight completes.
    pub(super) is_given_up: bool,
}

impl Snapshot {
    pub(super) fn new() -> Self {
        Self { salt: random_salt(), ..Self::default() }
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.pending.len() + self.in_flight.len()
    }

    pub(super) fn add_part(&mut self, part: &[u8]) {
        assert!(self.upto.is_none(), "a committed snapshot cannot take more parts");
        append(&mut self.pending, Kind::Data, part);
        self.parts += 1;
    }

    pub(super) fn commit(&mut self, upto: u64) {
        assert!(self.upto.is_none(), "a snapshot is committed only once");
        let payload = [upto.to_le_bytes(), self.parts.to_le_bytes()].concat();
        append(&mut self.pending, Kind::SnapshotEnd, &payload);
        self.upto = Some(upto);
    }

    pub(super) fn give_up(&mut self) {
        self.is_given_up = true;
        self.pending = Vec::new();
    }

    pub(super) fn is_written(&self) -> bool {
        self.pending.is_empty() && self.in_flight.is_empty()
    }

    /// Whether the snapshot has been committed and completely written.
    pub(super) fn is_whole(&self) -> bool {
        self.is_written() && self.upto.is_some()
    }

    pub(super) fn wants_sync(&self) -> bool {
        self.unsynced >= SYNC_EVERY || self.is_whole()
    }

    /// Moves the pending parts to `in_flight`, provided that `in_flight` is empty or contains only the file header.
    pub(super) fn begin_write(&mut self) {
        let is_new = self.length == 0 && self.written == 0;
        if self.in_flight.is_empty() || (is_new && self.in_flight.len() == HEADER) {
            let at = self.in_flight.len();
            self.in_flight.append(&mut self.pending);
            let position = self.length + at as u64;
            write_checksums(&mut self.in_flight[at..], position, self.salt);
        }
    }

    pub(super) fn next_bytes(&self) -> &[u8] {
        &self.in_flight[self.written..self.in_flight.len().min(self.written + WRITE_MAX)]
    }

    pub(super) fn wrote(&mut self, count: usize) {
        self.written += count;
        self.length += count as u64;
        self.unsynced += count as u64;
        if self.written == self.in_flight.len() {
            self.written = 0;
            self.in_flight.clear();
            self.in_flight.shrink_to(4 * WRITE_MAX);
        }
    }
}
