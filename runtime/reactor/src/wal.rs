//! The write-ahead log of a core. It holds records, and periodic snapshots that replace the records before them.
//!
//! [`Log`] performs no writes itself. It turns the service's requests into write and sync operations, and their results
//! into [`StorageEvent`]s. The core's io_uring executes the operations ([`disk_io`]). Tests can supply the results
//! themselves.
//!
//! The log consists of files called *segments*. A *spare* is a file that has been prepared to become the next segment.
//! If a write or sync of a segment fails, that segment is abandoned and its last records are rewritten to another
//! segment. While the disk is full, records wait for space.
//!
//! There are two disk queues, each with at most one operation in flight. The first queue writes records in batches
//! called *groups* ([`group_commit`]), and clients wait for these writes. The second queue prepares spares and writes
//! snapshots ([`background_tasks`]).

mod aligned_blocks;
mod background_tasks;
pub mod calls;
mod current_segment;
mod directory;
mod disk_format;
mod disk_io;
mod file_names;
pub(crate) mod generations;
mod group_commit;
mod operation;
pub mod power_cut;
mod record_reader;
mod recovery;
mod segments;
mod snapshot;
pub(crate) mod storage;

pub use directory::WalOptions;
pub use disk_format::RECORD_MAX;
pub use operation::{Operation, WRITE_MAX};
pub use recovery::Replayed;

use crate::lifecycle::fatal::ExitError;
use aligned_blocks::BLOCK;
use background_tasks::{BackgroundTasks, Outcome};
use current_segment::CurrentSegment;
use directory::{LogDirectory, LogFile, Segment};
use disk_format::HEADER;
use group_commit::GroupCommit;
use machine::{LogPosition, Recovered, ShardInfo, StorageEvent};
use recovery::{FoundLog, FoundSegment, OnRecovered, Source};
use segments::Segments;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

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
        Source::new(directory, shard, system, version).read(&mut |recovered| {
            on_recovered(recovered);
            Ok(())
        })
    }

    /// Prepares a recovered log for appending.
    fn reopen(mut directory: LogDirectory, mut found: FoundLog) -> io::Result<Self> {
        directory.scan_names()?;
        // The recovered data may be in the page cache but not yet on the disk, so sync it.
        for segment in &found.segments {
            File::open(directory.source.path.join(&segment.name))?.sync_all()?;
        }
        directory.remove_unfinished_snapshot();
        // Remove the damaged files whose records have been rewritten to other segments. The only evidence that a file
        // has been replaced is a notice (see `disk_format`) in the new segment, and that segment can be deleted after a
        // later snapshot. The damaged files must therefore be removed while that segment still exists.
        found.broken.iter().try_for_each(|(name, _)| directory.remove(name))?;
        directory.file.sync_all()?;
        let mut spares = Vec::new();
        for name in &found.spares {
            let size = std::fs::metadata(directory.source.path.join(name))?.len();
            if size == directory.segment_bytes && spares.is_empty() {
                spares.push(directory.open_file(name, size)?);
            } else {
                // The spare is incomplete, has the wrong size, or is not needed.
                directory.remove(name)?;
            }
        }
        let next_number = found.segments.last().map_or(0, |last| last.header.number + 1);
        let last = found.segments.pop_if(|last| last.header.version == directory.source.version);
        let last = last.map(|segment| reopen_segment(&directory, &segment)).transpose()?;
        let mut background = BackgroundTasks::default();
        let current = match last {
            Some(last) => last,
            None => {
                let file = spares.pop().map_or_else(|| first_file(&mut background, &mut directory), Ok)?;
                CurrentSegment::new(file, found.end, next_number)
            }
        };
        let earlier = found.segments.into_iter().map(|segment| Segment {
            base: segment.header.base,
            name: segment.name,
            is_given_up: false,
        });
        let groups = GroupCommit::new(found.end, Segments { earlier: earlier.collect(), current, spares });
        Ok(Self { directory, groups, background, has_failed: false })
    }

    /// Appends a record and returns the position after it. If the log has failed, the record is discarded.
    ///
    /// # Panics
    /// Panics if the record is longer than [`RECORD_MAX`].
    pub fn append(&mut self, record: &[u8]) -> LogPosition {
        LogPosition(self.groups.append(record))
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
            self.background.commit_snapshot(upto.0);
            self.groups.wants_new_segment = true;
        }
    }

    /// Discards the parts written since the last [`commit_snapshot`](Self::commit_snapshot).
    pub fn abort_snapshot(&mut self) {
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
                    && (self.groups.lacks_segment() || self.directory.has_room_for_spare());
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
                self.groups.release(upto, &self.directory);
                Some(StorageEvent::SnapshotCommitted(LogPosition(upto)))
            }
            Outcome::Aborted => Some(StorageEvent::SnapshotAborted),
            Outcome::Failed => Some(self.groups.fail(&self.directory)),
        }
    }
}

/// A log that has been read but not yet modified.
#[derive(Debug)]
pub struct Opening {
    directory: LogDirectory,
    found: FoundLog,
}

impl Opening {
    /// The first half of [`Log::open`]. It locks and reads the log without modifying it.
    ///
    /// # Errors
    /// The errors of `Log::open`.
    pub fn read(
        directory: &Path,
        shard: ShardInfo,
        system: &str,
        version: u32,
        options: &WalOptions,
        on_recovered: &mut dyn FnMut(Recovered<'_>),
    ) -> Result<Self, ExitError> {
        Self::of(Source::new(directory, shard, system, version), options, &mut |recovered| {
            on_recovered(recovered);
            Ok(())
        })
    }

    /// Like `read`, but stops as soon as `on_recovered` returns an error.
    pub(crate) fn of(
        source: Source,
        options: &WalOptions,
        on_recovered: &mut OnRecovered<'_>,
    ) -> Result<Self, ExitError> {
        let directory = LogDirectory::open(source, options)?;
        let found = directory.source.recover(on_recovered)?;
        Ok(Self { directory, found })
    }

    /// The second half of [`Log::open`]. It prepares the log for appending.
    ///
    /// # Errors
    /// The errors of `Log::open`.
    pub fn finish(self) -> Result<(Log, Replayed), ExitError> {
        let (replayed, path) = (self.found.replayed, self.directory.source.path.clone());
        let log = Log::reopen(self.directory, self.found);
        Ok((log.map_err(|error| file_names::unusable(&path, error))?, replayed))
    }
}

fn reopen_segment(directory: &LogDirectory, segment: &FoundSegment) -> io::Result<CurrentSegment> {
    let mut last = vec![0; (segment.length - segment.last_from) as usize];
    File::open(directory.source.path.join(&segment.name))?.read_exact_at(&mut last, segment.last_from)?;
    // The prewritten part of a file is the part that can be overwritten without extending the file. Writes cover whole
    // blocks, so a partial block at the end of the file does not count.
    let file = directory.open_file(&segment.name, segment.size / BLOCK as u64 * BLOCK as u64)?;
    debug_assert!(segment.length >= HEADER as u64, "a reopened segment must have a header");
    Ok(CurrentSegment::reopened(segment, file, last))
}

/// Creates a log's first file, blocking until the file is durable. If there is enough space, the file is prewritten
/// with zeros. Otherwise it starts empty and grows with each write.
fn first_file(background: &mut BackgroundTasks, directory: &mut LogDirectory) -> io::Result<LogFile> {
    while directory.has_room_for_spare()
        && let Some(operation) = background.next_operation(true, directory)
    {
        let result = operation.perform();
        match background.completed(result, directory) {
            Outcome::Spare(file) => return Ok(file),
            Outcome::Nothing => {}
            Outcome::NoSpare | Outcome::Committed(_) | Outcome::Aborted | Outcome::Failed => break,
        }
    }
    let name = directory.new_name();
    let file = directory.create_file(&name)?;
    directory.note(&calls::Call::Sync(""));
    directory.file.sync_all()?;
    directory.note(&calls::Call::Synced(""));
    Ok(file)
}

#[cfg(test)]
mod tests;
