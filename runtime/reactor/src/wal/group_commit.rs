//! Group commit. Records queue up while a write is in flight, and then form the next *group*. One write can thus make any number of records
//! durable. Groups are only ever appended to the end of a *segment*, which is one of the log's files.
//!
//! A failed sync cannot be retried, because the kernel marks the lost pages as clean and a second sync would succeed. A failed write may
//! corrupt the disk blocks that it covers, including records in those blocks that were already durable
//! ([`current_segment`](super::current_segment)). In both cases the segment is abandoned. The failed group, and the durable records that
//! shared a block with it, are rewritten to another segment. If that fails too, the log fails permanently.
//!
//! A service can also have its records written to the [`page_cache`] before their group begins.
//!
//! Positions and durability are checked with assertions that stay on in release builds. The assertions depend only on the log's own
//! bookkeeping, so a damaged file or a failing disk cannot trigger them.

mod page_cache;
mod pending;

use super::calls::Call;
use super::current_segment::KEPT_RECORD_MAX;
use super::directory::{LogDirectory, LogFile};
use super::disk_format::{self, FileKind, HEADER, Kind, PREFIX, write_checksums};
use super::file_names::serial_of;
use super::operation::{DiskError, Operation, WRITE_MAX, check_sync, check_write};
use super::segments::Segments;
use machine::file_io::{AlignedBlocks, BLOCK};
use machine::{LogPosition, StorageEvent};
use page_cache::{Cached, Mode};
use pending::Pending;
use std::os::fd::AsRawFd;

/// Each of the two buffers of an idle log keeps at most this many bytes.
const IDLE_BUFFER_MAX: usize = 4 * WRITE_MAX;

#[derive(Debug)]
pub(super) struct GroupCommit {
    pub(super) segments: Segments,
    /// Appended records that are not in a group yet.
    pending: Pending,
    /// Whether `pending` contains any of the service's records. When a segment is reopened, the log queues a `Reopened` record of its own,
    /// but that record alone does not trigger a write.
    has_records: bool,
    mode: Mode,
    /// The records between `group` and `pending`.
    cached: Cached,
    group: AlignedBlocks,
    /// The size of the largest group since the last call of `shrink_buffers`.
    largest_group: usize,
    /// The offset in `group` at which the new records begin. The bytes before this offset are either the existing contents of the segment's
    /// last block, or the header of a new segment.
    old: usize,
    /// The number of bytes of `group` that have been written, in whole blocks.
    written: usize,
    /// The position after everything that was appended.
    pub(super) end: u64,
    /// The position up to which the log is durable.
    pub(super) durable: u64,
    /// The durable position that the latest *notice* reported. A notice is a record that the log appends for its own use during recovery
    /// (see `disk_format`).
    noticed: u64,
    step: Step,
    is_in_flight: bool,
    /// Whether the next group should start a new segment, so that the earlier segments can be released once a snapshot covers them.
    pub(super) wants_new_segment: bool,
    health: Health,
    /// Whether a segment has been abandoned since the last group became durable.
    gave_up: bool,
    /// The serial number of the segment that was just abandoned. The next group takes this number and writes it in a notice, so that
    /// recovery knows that the file has been replaced.
    replaced: Option<u32>,
    /// The header of a segment that replaces an abandoned one. The header is written only after the rest of the first
    /// group is durable. If the process crashes before that, recovery ignores the new file because it has no header,
    /// and reads the original records from the old segment.
    header: Option<[u8; HEADER]>,
    /// The end position of the most recent record that is longer than [`KEPT_RECORD_MAX`]. Such a record is not kept in
    /// memory, so it cannot be rewritten to another segment.
    long_end: u64,
    /// The number of abandoned segments.
    pub(super) given_up: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Idle,
    Write,
    Sync,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Good,
    /// The disk is full, and `DiskFull` has been reported. While `is_waiting` is true, no write is attempted. `retry` clears the flag.
    Full {
        is_waiting: bool,
    },
    /// The segment was abandoned, and no *spare* (a file that is prepared to become the next segment) is available yet.
    NoSpareSegment,
    Failed,
}

impl GroupCommit {
    /// Continues the log at position `end`, in a new or a reopened segment.
    pub(super) fn new(end: u64, segments: Segments, directory: &LogDirectory) -> Self {
        let mut pending = Pending::default();
        let mut all = end;
        if segments.current.length > 0 {
            let salt = directory.salt().to_le_bytes();
            pending.push(Kind::Reopened, &[&salt], salt.len());
            all += pending.len() as u64;
        }
        Self {
            segments,
            pending,
            has_records: false,
            mode: Mode::Undecided,
            cached: Cached::default(),
            group: AlignedBlocks::default(),
            largest_group: 0,
            old: 0,
            written: 0,
            end: all,
            durable: end,
            noticed: end,
            step: Step::Idle,
            is_in_flight: false,
            wants_new_segment: false,
            health: Health::Good,
            gave_up: false,
            replaced: None,
            header: None,
            long_end: 0,
            given_up: 0,
        }
    }

    /// Appends the concatenation of `parts` as one record.
    pub(super) fn append(&mut self, parts: &[&[u8]]) -> u64 {
        self.append_kind(Kind::Data, parts);
        self.has_records = true;
        self.end
    }

    fn append_kind(&mut self, kind: Kind, parts: &[&[u8]]) {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        if self.health != Health::Failed {
            self.pending.push(kind, parts, length);
        }
        self.end += (PREFIX + length) as u64;
        if length > KEPT_RECORD_MAX {
            self.long_end = self.end;
        }
    }

    pub(super) fn has_large_buffers(&self) -> bool {
        self.pending.blocks.memory().max(self.group.memory()) > IDLE_BUFFER_MAX
    }

    /// Frees the buffers that are much larger than all groups since the previous call. Freeing them after each group would cost a busy log
    /// more in page faults than it spends on its records.
    pub(super) fn shrink_buffers(&mut self) {
        let needed = std::mem::take(&mut self.largest_group).max(self.pending.len());
        let bytes = IDLE_BUFFER_MAX.max(4 * needed);
        self.pending.blocks.shrink_if_over(bytes);
        if self.step == Step::Idle {
            self.group.shrink_if_over(bytes);
        }
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        let pending = if self.has_records { self.pending.len() } else { 0 };
        if self.health == Health::Failed {
            0
        } else {
            pending + self.cached.records.len() + self.group.len() - self.old
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        let has_work = self.has_records || !self.cached.records.is_empty();
        self.step == Step::Idle && !self.is_in_flight && (!has_work || self.health == Health::Failed)
    }

    pub(super) fn is_full(&self) -> bool {
        matches!(self.health, Health::Full { .. })
    }

    /// Whether writing is blocked until a spare segment replaces the abandoned one.
    pub(super) fn lacks_segment(&self) -> bool {
        self.health == Health::NoSpareSegment
    }

    pub(super) fn is_direct(&self) -> bool {
        self.segments.current.file.is_direct
    }

    pub(super) fn wants_spare(&self) -> bool {
        !self.segments.has_spare() && self.health != Health::Failed
    }

    pub(super) fn retry(&mut self) {
        if let Health::Full { is_waiting } = &mut self.health {
            *is_waiting = false;
        }
    }

    pub(super) fn add_spare_segment(&mut self, spare: LogFile) {
        self.segments.spares.push(spare);
        self.resume_in_spare();
    }

    /// If the log is waiting for a spare segment and a spare is available, continues the log in that spare.
    fn resume_in_spare(&mut self) {
        if self.health == Health::NoSpareSegment && self.segments.has_spare() {
            self.health = Health::Good;
            self.change_segment(true);
        }
    }

    pub(super) fn next_operation(&mut self, directory: &LogDirectory) -> Option<Operation<'_>> {
        let is_waiting = matches!(
            self.health,
            Health::Full { is_waiting: true } | Health::NoSpareSegment | Health::Failed
        );
        if self.is_in_flight || is_waiting {
            return None;
        }
        if self.step == Step::Idle {
            if !self.has_records && !self.cached.is_sync_due {
                return None;
            }
            if self.cached.records.is_empty() {
                self.begin_group(directory);
            } else {
                self.begin_cached_group();
            }
        }
        self.is_in_flight = true;
        let file = &self.segments.current.file;
        let fd = file.descriptor.as_raw_fd();
        if self.step == Step::Sync {
            directory.note(&Call::Sync(&file.name));
            return Some(Operation::Sync { fd, is_data: true });
        }
        let offset = self.segments.current.last_block() + self.written as u64;
        let whole = self.group.whole();
        let end = whole.len().min(self.written + WRITE_MAX);
        let bytes = &whole[self.written..end];
        assert!(offset.is_multiple_of(BLOCK as u64), "a write must start at a block boundary");
        directory.note(&Call::Write(&file.name, offset, bytes));
        Some(Operation::Write { fd, offset, bytes, is_synced: self.is_one_write() })
    }

    /// Whether a single synchronous write can make the group durable. The file must use direct I/O, so that the write's result comes from
    /// the disk itself. The group must also lie within the part of the file that was prepared in advance, so that the write needs no
    /// further disk space.
    fn is_one_write(&self) -> bool {
        let end = self.segments.current.last_block() + self.group.whole().len() as u64;
        self.segments.current.file.is_direct
            && end <= self.segments.current.file.prewritten
            && self.group.whole().len() <= WRITE_MAX
    }

    fn append_notices(&mut self) {
        if self.durable > self.noticed {
            self.noticed = self.durable;
            self.append_kind(Kind::Notice, &[&self.durable.to_le_bytes()]);
        }
        if let Some(serial) = self.replaced.take() {
            self.append_kind(Kind::Notice, &[&disk_format::replaced(serial)]);
        }
    }

    /// Whether the pending records belong in a new segment.
    fn must_change_segment(&self) -> bool {
        let current = &self.segments.current;
        let is_over = current.offset_of(self.end) > current.file.prewritten && current.length > HEADER as u64;
        (is_over || self.wants_new_segment) && current.length > 0 && self.segments.has_spare()
    }

    fn append_padding(&mut self) {
        let padding = self.segments.current.padding_behind_long(self.end, self.long_end);
        if padding > 0 {
            self.append_kind(Kind::Notice, &[&vec![0; padding - PREFIX]]);
        }
    }

    /// Turns all pending records into the next group, adding notices, padding and a file header as needed.
    fn begin_group(&mut self, directory: &LogDirectory) {
        self.append_notices();
        if self.must_change_segment() {
            self.change_segment(false);
        }
        match self.mode {
            Mode::Undecided => self.mode = Mode::Direct,
            Mode::Buffered if self.segments.current.length == 0 => {
                self.segments.current.file.use_page_cache()
            }
            Mode::Buffered | Mode::Direct => {}
        }
        self.append_padding();
        self.assert_positions();
        self.fill_group(directory);
        self.has_records = false;
        self.step = Step::Write;
    }

    /// Asserts that the log's positions are consistent. Call it only while no group is being written.
    fn assert_positions(&self) {
        let current = &self.segments.current;
        assert_eq!(
            current.end() + (self.cached.records.len() + self.pending.len()) as u64,
            self.end,
            "the pending records must extend from the end of the segment to the end of the log"
        );
        assert!(self.noticed <= self.durable, "a notice must not claim more than is durable");
        if current.length == 0 {
            // A segment that replaces an abandoned one starts before the durable position, because it holds copies of
            // durable records.
            assert!(current.base <= self.durable, "a new segment must not leave a gap in the log");
        } else {
            assert_eq!(current.end(), self.durable, "the segment must end at the durable position");
        }
    }

    fn fill_group(&mut self, directory: &LogDirectory) {
        let promised = self.survives_kill();
        let current = &mut self.segments.current;
        let header;
        let head: &[u8] = if current.length == 0 {
            current.first_salt = directory.salt();
            current.salt = current.first_salt;
            header = directory.header(FileKind::Segment, current.base, current.salt, current.number);
            self.header = (current.base < promised).then_some(header);
            if self.header.is_some() { &[0; HEADER] } else { &header }
        } else {
            current.last_block_bytes()
        };
        self.pending.take(head, &mut self.group);
        self.old = head.len();
        self.written = 0;
        self.largest_group = self.largest_group.max(self.group.len());
        let records = &mut self.group.bytes_mut()[self.old..];
        current.salt = write_checksums(records, current.end(), current.salt);
    }

    fn change_segment(&mut self, is_given_up: bool) {
        self.segments.change(is_given_up);
        self.wants_new_segment = false;
    }

    pub(super) fn completed(&mut self, result: i32, directory: &LogDirectory) -> Option<StorageEvent> {
        assert!(self.is_in_flight, "a result arrived without an operation in flight");
        self.is_in_flight = false;
        if self.health == Health::Failed {
            self.fail(directory);
            return None;
        }
        let event = match self.step {
            Step::Idle => unreachable!("nothing is in flight when idle"),
            Step::Write => self.wrote(result, directory),
            Step::Sync => check_sync(result).map(|()| {
                directory.note(&Call::Synced(&self.segments.current.file.name));
                self.end_group(directory)
            }),
        };
        event.unwrap_or_else(|error| self.handle_io_error(error, directory))
    }

    fn wrote(&mut self, result: i32, directory: &LogDirectory) -> Result<Option<StorageEvent>, DiskError> {
        if directory.fall_back_to_page_cache(&mut self.segments.current.file, result)? {
            self.written = 0;
            return Ok(None);
        }
        let is_one = self.is_one_write();
        let written = check_write(result)?;
        let is_whole = self.written + written == self.group.whole().len();
        let name = &self.segments.current.file.name;
        directory.note(&Call::Wrote(name, written as u64, is_one && is_whole));
        self.written += written;
        if !is_whole {
            // Rewrite a partially written block from its start.
            self.written = self.written / BLOCK * BLOCK;
            return Ok(None);
        }
        if is_one {
            return Ok(self.end_group(directory));
        }
        self.step = Step::Sync;
        Ok(None)
    }

    fn end_group(&mut self, directory: &LogDirectory) -> Option<StorageEvent> {
        assert_eq!(self.written, self.group.whole().len(), "a group cannot be durable before it is written");
        if let Some(header) = self.header.take() {
            self.group.bytes_mut()[..HEADER].copy_from_slice(&header);
            self.written = 0;
            self.step = Step::Write;
            return None;
        }
        self.segments.current.wrote(self.group.bytes(), self.old);
        self.gave_up = false;
        assert!(self.segments.current.end() > self.durable, "a group must advance the durable position");
        self.durable = self.segments.current.end();
        self.assert_positions();
        self.group.clear();
        self.old = 0;
        self.step = Step::Idle;
        self.health = Health::Good;
        // If the abandoned file cannot be removed now, it is removed at the next startup, because a notice in the log marks it as replaced.
        drop(self.segments.remove_replaced(directory));
        Some(StorageEvent::LogDurable(LogPosition(self.durable)))
    }

    fn handle_io_error(&mut self, error: DiskError, directory: &LogDirectory) -> Option<StorageEvent> {
        match error {
            DiskError::Interrupted => None,
            DiskError::Full => {
                if self.step == Step::Sync {
                    // Write the whole group again. The kernel may have dropped the pages that did not fit on the disk,
                    // and a second sync would not report that. The same holds for the records that were cached during the sync.
                    self.cached.move_to(&mut self.group);
                    self.step = Step::Write;
                    self.written = 0;
                }
                let is_first_report = !self.is_full();
                self.health = Health::Full { is_waiting: true };
                is_first_report.then_some(StorageEvent::DiskFull)
            }
            DiskError::Failed if !self.gave_up => {
                self.give_up_segment(directory);
                None
            }
            DiskError::Failed => Some(self.fail(directory)),
        }
    }

    /// Abandons the current segment. The durable records that the failure may have damaged are queued for writing
    /// again, followed by the failed group.
    fn give_up_segment(&mut self, directory: &LogDirectory) {
        self.given_up += 1;
        self.gave_up = true;
        self.replaced = serial_of(&self.segments.current.file.name);
        self.remove_if_nothing_durable(directory);
        self.cached.move_to(&mut self.group);
        self.pending.prepend(&[self.segments.current.endangered(), &self.group.bytes()[self.old..]].concat());
        self.has_records = true;
        self.group.clear();
        self.old = 0;
        self.step = Step::Idle;
        self.health = Health::Good;
        if self.segments.has_spare() {
            self.change_segment(true);
        } else {
            self.health = Health::NoSpareSegment;
        }
    }

    /// Removes a segment that has no durable content, so that recovery cannot find a partially written header.
    fn remove_if_nothing_durable(&self, directory: &LogDirectory) {
        if self.segments.current.length == 0 {
            drop(directory.remove(&self.segments.current.file.name));
        }
    }

    /// Fails the log permanently and discards all records. If a write is in flight, its buffer is kept until the write completes.
    pub(super) fn fail(&mut self, directory: &LogDirectory) -> StorageEvent {
        if self.health != Health::Failed {
            self.remove_if_nothing_durable(directory);
        }
        self.health = Health::Failed;
        self.pending = Pending::default();
        self.cached.records = Vec::new();
        self.has_records = false;
        self.old = 0;
        if !self.is_in_flight {
            self.step = Step::Idle;
            self.group = AlignedBlocks::default();
        }
        StorageEvent::DiskFailed
    }

    /// Releases the segments that a snapshot up to `upto` has made obsolete.
    pub(super) fn release(&mut self, upto: u64, directory: &LogDirectory) {
        self.segments.release(upto, directory);
        self.resume_in_spare();
    }
}
