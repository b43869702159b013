//! The log's background work, done one step at a time. There are two tasks. The first is to prepare a *spare*, a file
//! of zeros that takes over when the current segment (log file) is full. The second is to write snapshots. This work has its own
//! queue, so writes of log records are never queued behind it.

use super::calls::Call;
use super::directory::{LogDirectory, LogFile, Preparation};
use super::disk_format::FileKind;
use super::operation::{DiskError, Operation, WRITE_MAX, check_sync, check_write, file_error};
use super::snapshot::Snapshot;
use machine::file_io::{AlignedBlocks, BLOCK};
use std::collections::VecDeque;
use std::io;
use std::os::fd::AsRawFd;

#[derive(Debug, Default)]
pub(super) struct BackgroundTasks {
    /// Queued snapshots. The first one is being written.
    snapshots: VecDeque<Snapshot>,
    /// The spare segment that is being prepared.
    spare: Option<LogFile>,
    /// The size that `spare` will have.
    spare_bytes: u64,
    zeros: AlignedBlocks,
    step: Step,
    is_in_flight: bool,
    /// Set if the disk had no space for a spare at the last attempt. Snapshots continue meanwhile.
    is_spare_paused: bool,
    /// Set if the last snapshot's file could not be created. The next snapshot then waits for `retry`, so that a
    /// service that immediately starts another snapshot does not cause a busy loop.
    is_snapshot_paused: bool,
    /// The error from creating a snapshot's file. It is kept until the service has been notified.
    pub(super) create_error: Option<io::Error>,
    /// Set if a snapshot failed while the service was still writing it. Any further parts that the service writes are
    /// dropped, until the service calls `abort_snapshot`.
    ignores_parts: bool,
    /// Set if writing a spare failed for a reason other than lack of space. No more spares are created then, and the
    /// current segment keeps growing.
    pub(super) has_no_spares: bool,
    has_failed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Idle,
    SpareWrite,
    SpareSync,
    /// Syncs the directory, so that the spare's directory entry is durable before any record is written to the file.
    SpareName,
    SnapshotWrite,
    SnapshotSync,
    /// Syncs the directory after the snapshot has been renamed.
    SnapshotName,
}

#[derive(Debug)]
pub(super) enum Outcome {
    Nothing,
    Spare(LogFile),
    /// A spare could not be created, either temporarily or permanently.
    NoSpare,
    /// A snapshot that covers everything before this position is durable.
    Committed(u64),
    /// A snapshot was aborted for lack of space.
    Aborted,
    /// The disk failed while a snapshot was being written.
    Failed,
}

impl BackgroundTasks {
    pub(super) fn waiting_bytes(&self) -> usize {
        self.snapshots.iter().map(Snapshot::waiting_bytes).sum()
    }

    /// Returns whether anything waits for [`retry`](Self::retry).
    pub(super) fn is_waiting(&self) -> bool {
        self.is_spare_paused || self.is_snapshot_paused
    }

    pub(super) fn retry(&mut self) {
        self.is_spare_paused = false;
        self.is_snapshot_paused = false;
    }

    /// Whether there is no snapshot work to do and no operation in flight.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_in_flight && self.snapshot_step().is_none() && self.step != Step::SnapshotName
    }

    pub(super) fn write_snapshot(&mut self, part: &[u8]) {
        if !self.ignores_parts {
            self.open_snapshot().add_part(part);
        }
    }

    pub(super) fn commit_snapshot(&mut self, upto: u64) {
        if !self.ignores_parts {
            self.open_snapshot().commit(upto);
        }
    }

    /// Returns the uncommitted snapshot, starting one if necessary.
    fn open_snapshot(&mut self) -> &mut Snapshot {
        if self.snapshots.back().is_none_or(|last| last.upto.is_some() || last.is_given_up) {
            self.snapshots.push_back(Snapshot::new());
        }
        self.snapshots.back_mut().expect("a snapshot was just added")
    }

    /// Aborts the uncommitted snapshot, if there is one.
    pub(super) fn abort_snapshot(&mut self, directory: &LogDirectory) {
        self.ignores_parts = false;
        let is_first = self.snapshots.len() == 1;
        let Some(last) = self.snapshots.back_mut().filter(|last| last.upto.is_none()) else { return };
        last.give_up();
        if !is_first || !self.is_in_flight || !self.is_snapshot_step() {
            self.drop_given_up(directory);
        }
    }

    fn is_snapshot_step(&self) -> bool {
        matches!(self.step, Step::SnapshotWrite | Step::SnapshotSync | Step::SnapshotName)
    }

    /// Removes the aborted snapshot from the queue and deletes its file. No operation on that file may be in flight.
    fn drop_given_up(&mut self, directory: &LogDirectory) {
        let Some(index) = self.snapshots.iter().position(|one| one.is_given_up) else { return };
        let given_up = self.snapshots.remove(index);
        if index == 0 && self.is_snapshot_step() {
            self.step = Step::Idle;
        }
        if given_up.is_some_and(|one| one.file.is_some()) {
            directory.remove_unfinished_snapshot();
        }
    }

    /// Aborts the first snapshot, which cannot be written.
    fn give_up_first(&mut self, directory: &LogDirectory) -> Outcome {
        if let Some(first) = self.snapshots.front_mut() {
            first.is_given_up = true;
            self.ignores_parts = first.upto.is_none();
        }
        self.drop_given_up(directory);
        Outcome::Aborted
    }

    /// Discards all work. Buffers of an operation in flight are kept until it completes.
    pub(super) fn fail(&mut self) {
        self.has_failed = true;
        if !self.is_in_flight {
            self.snapshots.clear();
            self.spare = None;
            self.step = Step::Idle;
        }
    }

    pub(super) fn next_operation(
        &mut self,
        wants_spare: bool,
        directory: &mut LogDirectory,
    ) -> Option<Operation<'_>> {
        if self.is_in_flight || self.has_failed {
            return None;
        }
        if self.step == Step::Idle {
            self.step = self.choose_step(wants_spare, directory)?;
        }
        self.is_in_flight = true;
        Some(match self.step {
            Step::Idle => unreachable!("a step was chosen"),
            Step::SpareWrite => {
                let spare = self.spare.as_ref().expect("a spare is being prepared");
                let left = (self.spare_bytes - spare.prewritten) as usize;
                let bytes = &self.zeros.whole()[..left.min(self.zeros.len())];
                directory.note(&Call::Write(&spare.name, spare.prewritten, bytes));
                let fd = spare.descriptor.as_raw_fd();
                Operation::Write { fd, offset: spare.prewritten, bytes, is_synced: false }
            }
            Step::SpareSync => {
                let spare = self.spare.as_ref().expect("a spare is being prepared");
                directory.note(&Call::Sync(&spare.name));
                Operation::Sync { fd: spare.descriptor.as_raw_fd(), is_data: false }
            }
            Step::SpareName | Step::SnapshotName => {
                directory.note(&Call::Sync(""));
                Operation::Sync { fd: directory.file.as_raw_fd(), is_data: false }
            }
            Step::SnapshotWrite => {
                let (snapshot, fd) = self.written_snapshot();
                let bytes = snapshot.next_bytes();
                directory.note(&Call::Write(&directory.new_snapshot, snapshot.length, bytes));
                Operation::Write { fd, offset: snapshot.length, bytes, is_synced: false }
            }
            Step::SnapshotSync => {
                directory.note(&Call::Sync(&directory.new_snapshot));
                Operation::Sync { fd: self.written_snapshot().1, is_data: false }
            }
        })
    }

    fn written_snapshot(&self) -> (&Snapshot, i32) {
        let snapshot = &self.snapshots[0];
        (snapshot, snapshot.file.as_ref().expect("the file is created before the first write").as_raw_fd())
    }

    fn choose_step(&mut self, wants_spare: bool, directory: &mut LogDirectory) -> Option<Step> {
        if wants_spare && !self.has_no_spares && !self.is_spare_paused {
            let name = directory.new_name();
            match directory.create_file(&name) {
                Ok(mut file) => {
                    self.spare_bytes = directory.spare_bytes().max(BLOCK as u64);
                    if directory.preparation == Preparation::Allocate {
                        // Writing the last block shows whether the disk accepts direct writes.
                        file.try_allocate(self.spare_bytes - BLOCK as u64);
                    }
                    self.spare = Some(file);
                    // All cores prepare their first spares at the same time, so a small spare gets a small buffer.
                    let write_bytes = (self.spare_bytes as usize / 16).clamp(16 * BLOCK, WRITE_MAX);
                    self.zeros = AlignedBlocks::zeros(write_bytes.next_multiple_of(BLOCK));
                    return Some(Step::SpareWrite);
                }
                Err(error) => self.handle_spare_error(file_error(&error)),
            }
        }
        let step = self.snapshot_step().filter(|_| !self.is_snapshot_paused)?;
        let snapshot = &mut self.snapshots[0];
        if snapshot.file.is_none() {
            match directory.create_snapshot() {
                Ok(file) => snapshot.file = Some(file),
                Err(error) => {
                    self.create_error = Some(error);
                    self.is_snapshot_paused = true;
                    self.give_up_first(directory);
                    return None;
                }
            }
            snapshot.salt = directory.salt();
            snapshot.in_flight.extend(directory.header(FileKind::Snapshot, 0, snapshot.salt, 0));
        }
        if step == Step::SnapshotWrite {
            snapshot.begin_write();
        }
        Some(step)
    }

    fn snapshot_step(&self) -> Option<Step> {
        let snapshot = self.snapshots.front()?;
        if snapshot.wants_sync() {
            return Some(Step::SnapshotSync);
        }
        (!snapshot.is_written()).then_some(Step::SnapshotWrite)
    }

    pub(super) fn completed(&mut self, result: i32, directory: &LogDirectory) -> Outcome {
        assert!(self.is_in_flight, "a result arrived without an operation in flight");
        self.is_in_flight = false;
        if self.has_failed {
            self.fail();
            return Outcome::Nothing;
        }
        if self.snapshots.front().is_some_and(|first| first.is_given_up) && self.is_snapshot_step() {
            self.drop_given_up(directory);
            return Outcome::Nothing;
        }
        let is_spare = self.spare.is_some();
        match self.advance(result, directory) {
            Ok(outcome) => outcome,
            Err(DiskError::Interrupted) => Outcome::Nothing,
            Err(error) if is_spare => {
                if let Some(spare) = self.spare.take() {
                    drop(directory.remove(&spare.name));
                }
                self.handle_spare_error(error);
                self.step = Step::Idle;
                Outcome::NoSpare
            }
            Err(DiskError::Full) => self.give_up_first(directory),
            Err(DiskError::Failed) => Outcome::Failed,
        }
    }

    fn handle_spare_error(&mut self, error: DiskError) {
        self.zeros = AlignedBlocks::default();
        match error {
            DiskError::Interrupted | DiskError::Full => self.is_spare_paused = true,
            DiskError::Failed => self.has_no_spares = true,
        }
    }

    fn advance(&mut self, result: i32, directory: &LogDirectory) -> Result<Outcome, DiskError> {
        match self.step {
            Step::Idle => unreachable!("nothing is in flight when idle"),
            Step::SpareWrite => self.wrote_spare(result, directory)?,
            Step::SpareSync => {
                check_sync(result)?;
                directory.note(&Call::Synced(&self.spare.as_ref().expect("a spare is being prepared").name));
                self.step = Step::SpareName;
            }
            Step::SpareName => {
                check_sync(result)?;
                directory.note(&Call::Synced(""));
                self.zeros = AlignedBlocks::default();
                self.step = Step::Idle;
                return Ok(Outcome::Spare(self.spare.take().expect("a spare is being prepared")));
            }
            Step::SnapshotWrite => {
                let written = check_write(result)?;
                directory.note(&Call::Wrote(&directory.new_snapshot, written as u64, false));
                self.snapshots[0].wrote(written);
                self.step = Step::Idle;
            }
            Step::SnapshotSync => {
                check_sync(result)?;
                directory.note(&Call::Synced(&directory.new_snapshot));
                self.snapshots[0].unsynced = 0;
                self.step = Step::Idle;
                if self.snapshots[0].is_whole() {
                    directory.publish_snapshot().map_err(|error| file_error(&error))?;
                    self.step = Step::SnapshotName;
                }
            }
            Step::SnapshotName => {
                check_sync(result)?;
                directory.note(&Call::Synced(""));
                self.step = Step::Idle;
                let upto = self.snapshots.pop_front().and_then(|snapshot| snapshot.upto);
                return Ok(Outcome::Committed(upto.expect("the snapshot was committed")));
            }
        }
        Ok(Outcome::Nothing)
    }

    fn wrote_spare(&mut self, result: i32, directory: &LogDirectory) -> Result<(), DiskError> {
        let spare = self.spare.as_mut().expect("a spare is being prepared");
        if directory.fall_back_to_page_cache(spare, result)? {
            return Ok(());
        }
        let written = check_write(result)? as u64;
        directory.note(&Call::Wrote(&spare.name, written, false));
        spare.prewritten += written;
        if spare.prewritten >= self.spare_bytes {
            self.step = Step::SpareSync;
        }
        Ok(())
    }
}
