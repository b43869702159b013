//! The write-ahead log of a core: records, and now and then a snapshot that takes the place of the log before it. [`Log`] turns
//! what the service requests into writes and syncs, and their results into [`StorageEvent`]s. It does not do them: the core's
//! io_uring does ([`disk_io`]), and tests do in their own way.
//!
//! There are two queues to the disk, each with at most one operation in flight: groups of records, which somebody waits for
//! ([`group_commit`]), and [`background_tasks`], which nobody waits for. While the disk is full everything waits for room. A segment
//! in which a write or sync failed is given up, and its last records are written once more to another.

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

/// How long to wait before [`Log::retry`] while the disk is full.
pub const RETRY_MS: u64 = 250;

/// The disk has at most one operation of each at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskQueue {
    /// Records that somebody waits for.
    Records,
    /// Snapshots, and files for later.
    Background,
}

impl DiskQueue {
    /// Both.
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
    /// Opens the log of this core in this directory, making both where they are not, and gives `on_recovered` everything stored:
    /// the parts of the snapshot, then the records after it. Waits for the disk: what was given is durable.
    ///
    /// `system` (at most 16 bytes) and `version` are written to each file: of another system, a newer version, another
    /// node or another number of cores nothing is read.
    ///
    /// # Errors
    /// Status 5, with a sentence, for what cannot be read, is damaged, is not ours, or is in use.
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

    /// Gives `on_recovered` everything in the log of another core, and changes nothing. Nobody may append to it meanwhile.
    ///
    /// # Errors
    /// As [`open`](Self::open).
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

    /// Makes what was found ready to be appended to.
    fn reopen(mut directory: LogDirectory, mut found: FoundLog) -> io::Result<Self> {
        directory.scan_names()?;
        // What was read may only be in the kernel's memory.
        for segment in &found.segments {
            File::open(directory.source.path.join(&segment.name))?.sync_all()?;
        }
        directory.remove_unfinished_snapshot();
        // Now, as long as the log says that nothing of them is needed.
        found.broken.iter().try_for_each(|(name, _)| directory.remove(name))?;
        directory.file.sync_all()?;
        let mut spares = Vec::new();
        for name in &found.spares {
            let size = std::fs::metadata(directory.source.path.join(name))?.len();
            if size == directory.segment_bytes && spares.is_empty() {
                spares.push(directory.open_file(name, size)?);
            } else {
                // Half made, of another size, or one too many.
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

    /// Appends a record; gives the position after it. After a failure it is dropped.
    ///
    /// # Panics
    /// When it is longer than [`RECORD_MAX`].
    pub fn append(&mut self, record: &[u8]) -> LogPosition {
        LogPosition(self.groups.append(record))
    }

    /// The position after everything that was appended.
    #[must_use]
    pub fn end(&self) -> LogPosition {
        LogPosition(self.groups.end)
    }

    /// The position before which everything is durable.
    #[must_use]
    pub fn durable(&self) -> LogPosition {
        LogPosition(self.groups.durable)
    }

    /// Adds a part to the snapshot being written, beginning one where there is none. After a failure it is dropped.
    ///
    /// # Panics
    /// When it is longer than [`RECORD_MAX`].
    pub fn write_snapshot(&mut self, part: &[u8]) {
        if !self.has_failed {
            self.background.write_snapshot(part);
        }
    }

    /// Ends the snapshot being written: its parts (there may be none) stand for everything before the position.
    ///
    /// # Panics
    /// When the position is one that was never given.
    pub fn commit_snapshot(&mut self, upto: LogPosition) {
        assert!(upto.0 <= self.groups.end, "a snapshot stands for what was logged");
        if !self.has_failed {
            self.background.commit_snapshot(upto.0);
            self.groups.wants_new_segment = true;
        }
    }

    /// Gives up the snapshot being written: its parts since the last [`commit_snapshot`](Self::commit_snapshot) are forgotten.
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

    /// Whether everything requested is done: nothing waits and nothing is in flight.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.groups.is_idle() && self.background.is_idle()
    }

    /// Whether the disk was full at the last try: call [`retry`](Self::retry) every [`RETRY_MS`].
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.groups.is_full()
    }

    /// Whether something waits for [`retry`](Self::retry).
    #[must_use]
    pub fn wants_retry(&self) -> bool {
        self.groups.is_full() || self.background.is_waiting()
    }

    /// Whether writes go past the page cache, where the file system can.
    #[must_use]
    pub fn is_direct(&self) -> bool {
        self.groups.is_direct()
    }

    /// Segments given up because a write or sync of them failed.
    #[must_use]
    pub fn given_up(&self) -> u64 {
        self.groups.given_up
    }

    /// Lets the next operation try a full disk again.
    pub fn retry(&mut self) {
        self.groups.retry();
        self.background.retry();
    }

    /// What the disk shall do next of this queue. None while an operation of it is in flight, while the disk is full, after a
    /// failure, and when there is nothing to do.
    pub fn next_operation(&mut self, queue: DiskQueue) -> Option<Operation<'_>> {
        if self.has_failed {
            return None;
        }
        match queue {
            DiskQueue::Records => self.groups.next_operation(&self.directory),
            DiskQueue::Background => {
                // Asked each turn, so the disk is only asked for its room where it matters.
                let makes_spare = self.groups.wants_spare()
                    && (self.groups.lacks_segment() || self.directory.has_room_for_spare());
                self.background.next_operation(makes_spare, &mut self.directory)
            }
        }
    }

    /// Takes the result of the operation in flight of a queue: bytes written or 0, or a negative errno. Gives the event for the
    /// service, if there is one.
    ///
    /// # Panics
    /// When nothing is in flight.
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

    /// Fails the log if a failed write waits for a new segment and none can be made. To be called when there is no next
    /// operation.
    pub fn fail_without_spare(&mut self) -> Option<StorageEvent> {
        if self.has_failed || !self.groups.lacks_segment() || !self.background.has_no_spares {
            return None;
        }
        self.has_failed = true;
        self.background.fail();
        Some(self.groups.fail(&self.directory))
    }

    /// Returns the cause if [`next_operation`](Self::next_operation) has aborted a snapshot because its file could not be
    /// created. The service must then receive [`StorageEvent::SnapshotAborted`].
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

/// A log that was read and not yet changed.
#[derive(Debug)]
pub struct Opening {
    directory: LogDirectory,
    found: FoundLog,
}

impl Opening {
    /// The first half of [`Log::open`]: reads everything, and changes nothing but the lock.
    ///
    /// # Errors
    /// As there.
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

    /// The same, for as long as `on_recovered` wants to go on.
    pub(crate) fn of(
        source: Source,
        options: &WalOptions,
        on_recovered: &mut OnRecovered<'_>,
    ) -> Result<Self, ExitError> {
        let directory = LogDirectory::open(source, options)?;
        let found = directory.source.recover(on_recovered)?;
        Ok(Self { directory, found })
    }

    /// The second half: makes the log ready to be appended to.
    ///
    /// # Errors
    /// As there.
    pub fn finish(self) -> Result<(Log, Replayed), ExitError> {
        let (replayed, path) = (self.found.replayed, self.directory.source.path.clone());
        let log = Log::reopen(self.directory, self.found);
        Ok((log.map_err(|error| file_names::unusable(&path, error))?, replayed))
    }
}

fn reopen_segment(directory: &LogDirectory, segment: &FoundSegment) -> io::Result<CurrentSegment> {
    let mut last = vec![0; (segment.length - segment.last_from) as usize];
    File::open(directory.source.path.join(&segment.name))?.read_exact_at(&mut last, segment.last_from)?;
    // Whole blocks only: behind them a write would make the file longer.
    let file = directory.open_file(&segment.name, segment.size / BLOCK as u64 * BLOCK as u64)?;
    debug_assert!(segment.length >= HEADER as u64, "it has a header");
    Ok(CurrentSegment::reopened(segment, file, last))
}

/// The first file of a log, made now and waited for: a spare, or where there is no room for one, a file that grows.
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
