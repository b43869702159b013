//! Writes records to the page cache ahead of their group, so that they survive a killed process. The group then only has to be synced.
//!
//! The core makes this write itself, also while a sync is in flight, because handing it to a thread takes longer than the write.
//!
//! This is only a shortcut. In every unusual state, and if the write fails, the records stay pending and form an ordinary group once the
//! cached records are durable. A segment is therefore complete on the disk before its successor gets a header, and a power cut can tear only
//! the end of the last segment. Notices and the watermark cover only synced records, so recovery accepts any subset of the cached pages.

use super::{GroupCommit, Health, Step};
use crate::wal::calls::Call;
use crate::wal::directory::LogDirectory;
use crate::wal::disk_format::write_checksums;
use crate::wal::operation::WRITE_MAX;
use machine::file_io::AlignedBlocks;
use std::os::unix::fs::FileExt;

/// Cached records are synced at the log's next tick, or as soon as they reach this size. It is the smallest backlog at which a core stops
/// reading requests.
const SYNC_BYTES: usize = 256 * 1024;
/// More pending bytes than this form an ordinary group, because copying them would block the core for milliseconds.
const BLOCKING_BYTES_MAX: usize = 4 * WRITE_MAX;

/// How this process writes its records. It never uses both ways in one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// No record has been written yet.
    Undecided,
    Direct,
    Buffered,
}

#[derive(Debug, Default)]
pub(super) struct Cached {
    /// Records that have been written, and whose sync has not begun. If that sync fails, they must be written again.
    pub(super) records: Vec<u8>,
    pub(super) is_sync_due: bool,
    /// The position after the last record that was ever cached.
    end: u64,
}

impl Cached {
    pub(super) fn move_to(&mut self, group: &mut AlignedBlocks) {
        group.extend(&self.records);
        self.records.clear();
        self.records.shrink_to(WRITE_MAX);
        self.is_sync_due = false;
    }
}

impl GroupCommit {
    /// Returns the position up to which the log survives a killed process.
    pub(in crate::wal) fn survives_kill(&self) -> u64 {
        self.cached.end.max(self.durable)
    }

    pub(in crate::wal) fn request_sync(&mut self) {
        self.cached.is_sync_due = !self.cached.records.is_empty();
    }

    /// Writes the pending records to the page cache, if that is possible now.
    pub(in crate::wal) fn write_to_cache(&mut self, directory: &LogDirectory) {
        self.enter_buffered_mode();
        if !self.can_write_to_cache() {
            return;
        }
        self.append_notices();
        self.append_padding();
        if self.must_change_segment() {
            return;
        }
        let current = &mut self.segments.current;
        let position = self.end - self.pending.len() as u64;
        let salt = write_checksums(self.pending.records(), position, current.salt);
        // The write extends to the end of its block. Otherwise, the kernel would first read a new block from the disk, and recovery would
        // take the old contents of a reused file for a torn write.
        let offset = current.offset_of(position);
        let padded = self.pending.padded(offset);
        directory.note(&Call::Write(&current.file.name, offset, padded));
        if current.file.descriptor.write_all_at(padded, offset).is_ok() {
            directory.note(&Call::Wrote(&current.file.name, padded.len() as u64, false));
            current.salt = salt;
            self.has_records = false;
            self.cached.records.extend_from_slice(self.pending.records());
            self.pending.clear();
            self.cached.end = self.end;
            self.cached.is_sync_due |= self.cached.records.len() >= SYNC_BYTES;
        }
    }

    fn enter_buffered_mode(&mut self) {
        let file = &mut self.segments.current.file;
        match std::mem::replace(&mut self.mode, Mode::Buffered) {
            Mode::Undecided => file.use_page_cache(),
            Mode::Direct => self.wants_new_segment |= file.is_direct,
            Mode::Buffered => {}
        }
    }

    fn can_write_to_cache(&self) -> bool {
        let current = &self.segments.current;
        // The write of a group ends with zeros, which could overwrite later records. A segment without a durable header may yet be removed.
        let is_segment_ready = self.step != Step::Write && current.length > 0 && !current.file.is_direct;
        self.has_records
            && self.health == Health::Good
            && is_segment_ready
            && self.pending.len() <= BLOCKING_BYTES_MAX
    }

    /// Turns the cached records into the next group.
    pub(super) fn begin_cached_group(&mut self) {
        self.assert_positions();
        self.group.extend(self.segments.current.last_block_bytes());
        self.old = self.group.len();
        self.cached.move_to(&mut self.group);
        self.written = self.group.whole().len();
        self.step = Step::Sync;
    }
}
