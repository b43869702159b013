//! The write-ahead log of a core. It holds records, and periodic snapshots that replace the records before them.
//!
//! [`Log`] turns the service's requests into write and sync operations, and their results
//! into [`StorageEvent`]s. The core's io_uring executes the operations ([`disk_io`]). Tests can supply the results
//! themselves. The only writes that the log performs itself are those of `RuntimeRequests::write_log`.
//!
//! The log consists of files called *segments*. A *spare* is a file that has been prepared to become the next segment.
//! If a write or sync of a segment fails, that segment is abandoned and its last records are rewritten to another
//! segment. While the disk is full, records wait for space.
//!
//! There are two disk queues, each with at most one operation in flight. The first queue writes records in batches
//! called *groups* ([`group_commit`]), and clients wait for these writes. The second queue prepares spares and writes
//! snapshots ([`background_tasks`]). Beside these queues, the core writes the log's [`watermark`].

mod background_tasks;
pub mod calls;
mod current_segment;
mod direct_writes;
mod directory;
#[doc(hidden)]
pub mod disk_format;
mod disk_io;
pub(crate) mod errors;
mod file_names;
pub(crate) mod generations;
mod group_commit;
mod opening;
mod operation;
pub mod power_cut;
mod read_ahead;
mod record_reader;
mod recovery;
mod segments;
pub(crate) mod shared_reading;
mod snapshot;
mod space;
pub(crate) mod storage;
mod sync_times;
mod watermark;
mod watermark_writer;

pub(crate) use directory::Preparation;
pub use directory::WalOptions;
pub use disk_format::RECORD_MAX;
pub use opening::Opening;
pub use operation::{Operation, WRITE_MAX};
pub use recovery::Replayed;

use crate::lifecycle::fatal::ExitError;
use background_tasks::{BackgroundTasks, Outcome};
use directory::LogDirectory;
use group_commit::GroupCommit;
use machine::{LogPosition, Recovered, ShardInfo, StorageEvent};
use recovery::Source;
use space::Space;
use std::path::Path;
use watermark::Watermark;
use watermark_writer::WatermarkWriter;

/// While the disk is full, call [`Log::retry`] at this interval, in milliseconds.
pub const RETRY_MS: u64 = 250;

/// A queue of disk operations. Each queue has at most one operation in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskQueue {
    /// Groups of records, whose latency matters.
    Records,
    /// Snapshots and spare segments.
    Background,
}

impl DiskQueue {
    /// All queues.
    pub const ALL: [Self; 2] = [Self::Records, Self::Background];
}

/// One core's log.
#[derive(Debug)]
pub struct Log {
    directory: LogDirectory,
    groups: GroupCommit,
    background: BackgroundTasks,
    watermark: Option<WatermarkWriter>,
    space: Space,
    /// The position up to which the durable snapshot covers the log, if there is one.
    covered: Option<u64>,
    has_failed: bool,
}

impl Log {
    /// Opens this core's log in `directory`, creating both if necessary. Passes the snapshot's parts and then the later
    /// records to `on_recovered`. This call blocks, and all recovered data is durable when it returns.
    ///
    /// `system` is the program's name (at most 16 bytes), and `version` is the version of its record format. Both are
    /// written to each file. A file is rejected if it was written by another system, by a newer version, by another
    /// node or with a different number of cores.
    ///
    /// # Errors
    /// Returns exit status 5 if the log is unreadable, damaged, in use, or rejected as described above.
    pub fn open(
        directory: &Path,
        shard: ShardInfo,
        system: &str,
        version: u32,
        options: &WalOptions,
        on_recovered: &mut dyn FnMut(Recovered<'_>),
    ) -> Result<(Self, Replayed), ExitError> {
        Opening::read(directory, shard, system, version, options, on_recovered)?.finish()
    }

    /// Reads a log without modifying it, and passes its contents to `on_recovered`. The log may be another core's. The
    /// log must not be appended to meanwhile.
    ///
    /// # Errors
    /// The errors of [`open`](Self::open).
    pub fn read(
        directory: &Path,
        shard: ShardInfo,
        system: &str,
        version: u32,
        on_recovered: &mut dyn FnMut(Recovered<'_>),
    ) -> Result<Replayed, ExitError> {
        Source::new(directory, shard, system, version)
            .read(&mut |recovered| {
                on_recovered(recovered);
                Ok(())
            })
            .map_err(ExitError::from)
    }

    /// Appends a record and returns the position after it. If the log has failed, the record is discarded.
    ///
    /// # Panics
    /// Panics if the record is longer than [`RECORD_MAX`].
    pub fn append(&mut self, record: &[u8]) -> LogPosition {
        self.append_parts(&[record])
    }

    fn append_parts(&mut self, parts: &[&[u8]]) -> LogPosition {
        let end = self.groups.append(parts);
        if self.space.wants_measurement(end) {
            self.measure_space();
        }
        LogPosition(end)
    }

    /// Tries to write the appended records to the page cache, and returns the position up to which the log survives a killed process.
    fn write_to_cache(&mut self) -> LogPosition {
        if !self.space.holds_records(self.groups.survives_kill(), self.groups.end) {
            self.groups.write_to_cache(&self.directory);
        }
        LogPosition(self.groups.survives_kill())
    }

    fn measure_space(&mut self) {
        let free = self.directory.free_bytes().saturating_sub(self.waiting_record_bytes() as u64);
        self.space.measured(self.groups.end, free);
    }

    /// Accounts for `bytes` more bytes of the current snapshot, which begins if necessary.
    fn advance_snapshot(&mut self, bytes: usize) {
        if !self.space.is_writing_snapshot() {
            self.measure_space();
            self.groups.segments.remove_large_spares(&self.directory);
            // Only whole segments are released, so the snapshot frees the most space if a segment ends here.
            self.groups.wants_new_segment |= self.space.needs_snapshot;
            self.space.begin_snapshot();
        }
        self.space.advance_snapshot(bytes);
    }

    /// Returns the position after the last appended record.
    #[must_use]
    pub fn end(&self) -> LogPosition {
        LogPosition(self.groups.end)
    }

    /// Returns the position up to which the log is durable.
    #[must_use]
    pub fn durable(&self) -> LogPosition {
        LogPosition(self.groups.durable)
    }

    /// Adds a part to the current snapshot, starting one if necessary. If the log has failed, the part is discarded.
    ///
    /// # Panics
    /// Panics if the part is longer than [`RECORD_MAX`].
    pub fn write_snapshot(&mut self, part: &[u8]) {
        if !self.has_failed {
            self.advance_snapshot(part.len());
            self.background.write_snapshot(part);
        }
    }

    /// Completes the current snapshot, which may be empty. The snapshot replaces all records before `upto`.
    ///
    /// # Panics
    /// Panics if `upto` is beyond the end of the log.
    pub fn commit_snapshot(&mut self, upto: LogPosition) {
        assert!(upto.0 <= self.groups.end, "a snapshot cannot cover positions beyond the end of the log");
        if !self.has_failed {
            self.advance_snapshot(0);
            self.background.commit_snapshot(upto.0);
            self.groups.wants_new_segment = true;
        }
    }

    /// Discards the parts written since the last [`commit_snapshot`](Self::commit_snapshot).
    pub fn abort_snapshot(&mut self) {
        self.space.abort_snapshot();
        self.background.abort_snapshot(&self.directory);
    }

    /// Bytes of records not yet durable.
    #[must_use]
    pub fn waiting_record_bytes(&self) -> usize {
        self.groups.waiting_bytes()
    }

    /// Bytes of snapshots not yet written.
    #[must_use]
    pub fn waiting_snapshot_bytes(&self) -> usize {
        self.background.waiting_bytes()
    }

    /// Whether all requested work is done, so that nothing is queued or in flight.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.groups.is_idle() && self.background.is_idle()
    }

    /// Whether the last attempt found the disk full. If so, call [`retry`](Self::retry) every [`RETRY_MS`].
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.groups.is_full()
    }

    /// Whether any work is waiting for [`retry`](Self::retry).
    #[must_use]
    pub fn wants_retry(&self) -> bool {
        self.groups.is_full() || self.background.is_waiting()
    }

    /// Whether writes bypass the page cache (`O_DIRECT`), which depends on the file system.
    #[must_use]
    pub fn is_direct(&self) -> bool {
        self.groups.is_direct()
    }

    /// Returns the number of segments that were abandoned after a failed write or sync.
    #[must_use]
    pub fn given_up(&self) -> u64 {
        self.groups.given_up
    }

    /// Allows operations to be retried after the disk was full.
    pub fn retry(&mut self) {
        self.groups.retry();
        self.background.retry();
    }

    /// Whether any work is waiting for [`tick`](Self::tick).
    fn wants_tick(&self) -> bool {
        self.wants_retry()
            || self.holds_records()
            || !self.groups.is_idle()
            || self.groups.has_large_buffers()
            || self.watermark.as_ref().is_some_and(|writer| writer.is_paused)
    }

    /// Does the work that is due every [`RETRY_MS`].
    fn tick(&mut self) {
        self.retry();
        self.groups.request_sync();
        self.groups.shrink_buffers();
        self.measure_space();
        self.space.tick(self.groups.durable);
        if let Some(writer) = &mut self.watermark {
            writer.is_paused = false;
        }
    }

    /// Whether records should stay in memory for now, because a snapshot needs the remaining disk space.
    fn holds_records(&self) -> bool {
        self.space.holds_records(self.groups.durable, self.groups.end)
    }

    /// Returns the next write of the watermark, if one is due. No such write may be in flight.
    fn next_watermark_operation(&mut self, is_exiting: bool) -> Option<Operation<'_>> {
        let segment = Some(&self.groups.segments.current).filter(|segment| segment.length > 0);
        let current = Watermark {
            durable: self.groups.durable,
            segment: segment.map_or(0, |segment| segment.first_salt),
            segment_bytes: segment.map_or(0, |segment| segment.file.prewritten),
            has_snapshot: self.covered.is_some(),
        };
        self.watermark.as_mut()?.next_operation(current, is_exiting, &self.directory)
    }

    fn watermark_completed(&self, result: i32) {
        if let Some(writer) = &self.watermark {
            writer.completed(result, &self.directory);
        }
    }

    /// Returns the next operation of a queue. Returns `None` if an operation is already in flight, the disk is full,
    /// the log has failed, or there is nothing to do.
    pub fn next_operation(&mut self, queue: DiskQueue) -> Option<Operation<'_>> {
        if self.has_failed {
            return None;
        }
        match queue {
            DiskQueue::Records => self.groups.next_operation(&self.directory),
            DiskQueue::Background => {
                // This runs every turn, so query the free space only if a spare is wanted.
                let makes_spare = self.groups.wants_spare()
                    && (self.groups.lacks_segment()
                        || (!self.space.is_reserved() && self.directory.spare_bytes() > 0));
                self.background.next_operation(makes_spare, &mut self.directory)
            }
        }
    }

    /// Handles the result of a queue's operation: the bytes written, 0 for a sync, or a negated errno. Returns the
    /// resulting event for the service, if any.
    ///
    /// # Panics
    /// Panics if the queue has no operation in flight.
    pub fn completed(&mut self, queue: DiskQueue, result: i32) -> Option<StorageEvent> {
        let event = match queue {
            DiskQueue::Records => self.groups.completed(result, &self.directory),
            DiskQueue::Background => self.background_completed(result),
        };
        if let (Some(StorageEvent::LogDurable(_)), Some(upto)) = (event, self.covered) {
            // The log may have left a segment that the snapshot covers.
            self.groups.release(upto, &self.directory);
        }
        if event == Some(StorageEvent::DiskFailed) {
            self.has_failed = true;
            self.background.fail();
        }
        event
    }

    /// Marks the log as failed if a write has failed and no replacement segment can be created. Call this when
    /// [`next_operation`](Self::next_operation) has no more operations.
    pub fn fail_without_spare(&mut self) -> Option<StorageEvent> {
        if self.has_failed || !self.groups.lacks_segment() || !self.background.has_no_spares {
            return None;
        }
        self.has_failed = true;
        self.background.fail();
        Some(self.groups.fail(&self.directory))
    }

    /// [`next_operation`](Self::next_operation) aborts a snapshot if it cannot create the snapshot's file. If that has
    /// happened, this method returns the error message, once. The service must then receive
    /// [`StorageEvent::SnapshotAborted`].
    pub fn take_snapshot_error(&mut self) -> Option<String> {
        let error = self.background.create_error.take()?;
        let path = self.directory.source.path.join(&self.directory.new_snapshot);
        Some(format!("cannot create the snapshot {}: {error}", path.display()))
    }

    fn background_completed(&mut self, result: i32) -> Option<StorageEvent> {
        match self.background.completed(result, &self.directory) {
            Outcome::Nothing => None,
            Outcome::Spare(file) => {
                self.groups.add_spare_segment(file);
                None
            }
            Outcome::NoSpare if self.groups.lacks_segment() => Some(self.groups.fail(&self.directory)),
            Outcome::NoSpare => None,
            Outcome::Committed(upto) => {
                self.covered = Some(upto);
                self.space.commit_snapshot(upto);
                self.groups.release(upto, &self.directory);
                Some(StorageEvent::SnapshotCommitted(LogPosition(upto)))
            }
            Outcome::Aborted => {
                self.space.abort_snapshot();
                Some(StorageEvent::SnapshotAborted)
            }
            Outcome::Failed => Some(self.groups.fail(&self.directory)),
        }
    }
}

#[cfg(test)]
mod tests;
