//! Snapshots of everything that this core stores, which allow the older part of the log to be deleted.
//!
//! A snapshot is written incrementally, between other events, while the state keeps changing. This is safe because
//! recovery replays the log from the position at which the snapshot began, and replaying a change that the snapshot already contains has no
//! effect: an existing task is not accepted again, an ended task does not end again, and a removed task stays removed.

use super::Store;
use super::record::{self, Record};
use crate::tasks::{LastAttempt, Stage};
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{Context, Instant, LogPosition, StorageEvent};
use std::collections::VecDeque;

/// A new snapshot begins only after the log has grown by this many bytes since the previous snapshot began. The log must also have grown by
/// at least twice the size of the stored tasks and data. On a small disk, the runtime asks for a snapshot sooner.
const LOG_BYTES_MIN: u64 = 64 * 1024 * 1024;

/// One call of `continue_snapshot` writes at most this many tasks.
const STEP_MAX: usize = 1000;

/// How long to wait when the snapshot's write buffer is full.
const PAUSE: Duration = Duration::from_millis(5);

/// The snapshot that is being written.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    stage: SnapshotStage,
    /// The value of `Log::appended_bytes` when the last snapshot began.
    began_at_bytes: u64,
    /// The size of the records that recovery has read from the logs of all cores, until this core begins a snapshot. Without it, a service
    /// that restarts often would never compact its log.
    pub(super) recovered_bytes: u64,
    scratch: Vec<u8>,
}

#[derive(Debug, Default)]
enum SnapshotStage {
    #[default]
    None,
    /// The log position at which the snapshot began, and the tasks that remain to be written.
    Writing(LogPosition, VecDeque<Uuid>),
    /// The snapshot is complete but not durable yet.
    Written,
}

impl Store {
    /// Begins a snapshot if one is due, or continues the snapshot in progress. Returns when to call this again.
    pub(crate) fn continue_snapshot(&mut self, cx: &mut impl Context) -> Option<Instant> {
        if !self.config.is_durable() || !self.log.takes_records() {
            return None;
        }
        match &mut self.snapshot.stage {
            SnapshotStage::Written => None,
            SnapshotStage::None => {
                let bytes = self.tasks.bytes();
                let held = (bytes.open + bytes.ended + self.logged_data_bytes()) as u64;
                let wanted = LOG_BYTES_MIN.max(2 * held);
                let appended = self.log.appended_bytes - self.snapshot.began_at_bytes;
                let recovered = self.snapshot.recovered_bytes / u64::from(cx.shard().cores);
                // A snapshot needs the position of the log's end, which is known only after the first append.
                if appended == 0 || (appended + recovered < wanted && !cx.is_snapshot_needed()) {
                    return None;
                }
                self.begin_snapshot(cx);
                Some(cx.now())
            }
            SnapshotStage::Writing(began_at, left) => {
                let began_at = *began_at;
                let mut left = core::mem::take(left);
                for _ in 0..STEP_MAX {
                    let Some(id) = left.pop_front_if(|_| cx.snapshot_bytes_free() > 0) else { break };
                    self.write_task(id, cx);
                }
                if left.is_empty() && self.continue_data_snapshot(cx) {
                    cx.commit_snapshot(began_at);
                    self.snapshot.stage = SnapshotStage::Written;
                    return None;
                }
                self.snapshot.stage = SnapshotStage::Writing(began_at, left);
                Some(if cx.snapshot_bytes_free() > 0 { cx.now() } else { cx.now() + PAUSE })
            }
        }
    }

    /// Writes the functions, the idempotency keys, the revoked IDs, the schedules and the state of the rate limits. The tasks are written
    /// later, in steps.
    fn begin_snapshot(&mut self, cx: &mut impl Context) {
        self.begin_data_snapshot();
        let Self { ownership, core, functions, idempotency_keys, snapshot, .. } = self;
        for (id, function) in functions.iter().filter(|(id, _)| ownership.owner(*id) == *core) {
            record::of_function(id, function, |record| snapshot.write(record, cx));
        }
        for (at, key, id) in idempotency_keys.iter() {
            snapshot.write(&Record::Key { id, at: at.micros(), key }, cx);
        }
        self.revoked_ids.records().for_each(|record| snapshot.write(&record, cx));
        self.schedules.records().for_each(|record| snapshot.write(&record, cx));
        self.permits.semaphores.records(cx.clocks()).for_each(|record| snapshot.write(&record, cx));
        snapshot.began_at_bytes = self.log.appended_bytes;
        snapshot.recovered_bytes = 0;
        let all = self.tasks.ids_in_eviction_order().collect();
        snapshot.stage = SnapshotStage::Writing(self.log.end, all);
    }

    /// Writes the records that reproduce a task's current state. A task whose result is not durable yet
    /// (`Stage::Ending`) is written as ended.
    fn write_task(&mut self, id: Uuid, cx: &mut impl Context) {
        let Self { tasks, snapshot, reservations, .. } = self;
        let Some((task, _)) = tasks.find(id) else { return };
        record::of_call(id, &task.call, task.times.accepted, b"", |record| snapshot.write(record, cx));
        match &task.stage {
            Stage::Ending(result) | Stage::Ended(result) => {
                record::of_result(task, result, |record| snapshot.write(record, cx));
            }
            Stage::Queued(_) => {
                let (attempt, attempts) = (task.attempts, tasks.attempts_used(id));
                if reservations.contains(id) {
                    snapshot.write(&Record::Reserved { id }, cx);
                }
                if task.is_revoked {
                    snapshot.write(&Record::Revoked { id }, cx);
                }
                if let Some(error) = &task.last_error {
                    snapshot.write(&Record::LastError { id, error }, cx);
                }
                if attempt > 0 {
                    snapshot.write(&Record::Sent { id, attempt }, cx);
                }
                if attempts > 0 || task.last_attempt == LastAttempt::Lost {
                    snapshot.write(&Record::Lost { id, attempts }, cx);
                }
                let (retried, not_before) = (task.retried, task.not_before);
                if retried > 0 {
                    snapshot.write(&Record::RetryLater { id, retried, not_before }, cx);
                }
                // Recovery takes the state of the latest attempt from the task's last record. Repeat `Sent` if a `Lost`
                // or `RetryLater` record would otherwise come last.
                if (attempts > 0 || retried > 0) && task.last_attempt == LastAttempt::Sent {
                    snapshot.write(&Record::Sent { id, attempt }, cx);
                }
            }
        }
    }
}

impl Snapshot {
    pub(super) fn write(&mut self, record: &Record<'_>, cx: &mut impl Context) {
        self.scratch.clear();
        record.write(&mut self.scratch);
        cx.write_snapshot(&self.scratch);
    }

    pub(super) fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context) {
        match event {
            StorageEvent::SnapshotCommitted(_) => self.stage = SnapshotStage::None,
            StorageEvent::SnapshotAborted => {
                cx.abort_snapshot();
                self.stage = SnapshotStage::None;
            }
            StorageEvent::LogDurable(_) | StorageEvent::DiskFull | StorageEvent::DiskFailed => {}
        }
    }
}
