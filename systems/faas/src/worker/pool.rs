//! The process pool: the slots, and the tasks that wait for one.
//!
//! A slot is normally sent one task at a time, so that no task waits behind a long one. The exception is functions with short run times
//! (*quick* functions): a slot is sent several of their tasks in advance, so that it can start the next task without waiting for the
//! worker. If one of them turns out to be long, `recalls` takes the others back.
//!
//! Every task must be reported exactly once, even if a slot, its connection, the zygote (the process that forks the slots) or the
//! connection to the service fails.

mod connections;
mod output;
mod processes;
mod recalls;
mod relay;
mod resuming;
mod sizing;

use super::config::Config;
use super::data_files::DataFiles;
use super::kept_reports::ResultData;
use super::run_times::RunTimes;
use super::service_connection::ServiceConnection;
use super::slot::{AssignedTask, Slot, Stage};
use super::slot_protocol;
use super::zygote::Zygote;
use crate::data::DataId;
use crate::dispatch::protocol::{AttemptEnd, FailureKind, Heartbeat, Report, ReturnReason};
use crate::pickle::{self, ErrorClass};
use crate::tasks::is_ordered;
use crate::uuid::Uuid;
use core::num::NonZeroUsize;
use machine::blob::BLOB_MIN;
use machine::{Blob, ConnId, Context, Instant, Metrics, Rng};
use relay::Relay;
use std::collections::{BTreeSet, VecDeque};

/// The maximum number of quick tasks that a slot holds, including the running one.
const AHEAD_MAX: usize = 8;

/// A task is sent in advance only if its inputs have at most this many bytes. They are then written at once, because a task that is only
/// partly written could not be recalled.
const AHEAD_INPUT_BYTES_MAX: usize = 64 * 1024;

#[derive(Debug)]
pub(super) struct SlotPool {
    pub config: Config,
    pub service: ServiceConnection,
    /// The cache of large task data, which all slots share.
    pub data: DataFiles,
    slots: Vec<Slot>,
    tasks_per_process_max: usize,
    pub zygote: Zygote,
    pub relay: Relay,
    /// The number of running tasks that are waiting for other tasks.
    blocked: usize,
    /// When to read the output of running tasks.
    output_at: Option<Instant>,
    /// Connections of slots that have not sent their first record.
    unidentified: Vec<ConnId>,
    waiting: VecDeque<AssignedTask>,
    /// The last time that a slot finished a task, a slot ended, or a task arrived while no other task was waiting.
    last_progress: Instant,
    launches: u64,
    secrets: Rng,
    run_times: RunTimes,
    scratch: Vec<u8>,
    is_shutting_down: bool,
    /// When the shutdown has begun.
    shutdown_began: Instant,
    /// `Config::on_ready`, until it has been called.
    on_ready: Option<fn()>,
    counts: Counts,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    completed: u64,
    failed: u64,
    returned: u64,
    launched: u64,
    killed: u64,
}

impl SlotPool {
    pub(super) fn new(config: Config, service: ServiceConnection, secrets: Rng) -> Self {
        Self {
            slots: (0..config.slots).map(|_| Slot::default()).collect(),
            tasks_per_process_max: config.tasks_per_process_max.map_or(usize::MAX, NonZeroUsize::get),
            data: DataFiles::new(config.files.clone(), &config.directory, config.data_bytes_max),
            on_ready: Some(config.on_ready),
            config,
            service,
            zygote: Zygote::default(),
            relay: Relay::default(),
            blocked: 0,
            output_at: None,
            unidentified: Vec::new(),
            waiting: VecDeque::new(),
            last_progress: Instant::ZERO,
            launches: 0,
            secrets,
            run_times: RunTimes::default(),
            scratch: Vec::new(),
            is_shutting_down: false,
            shutdown_began: Instant::ZERO,
            counts: Counts::default(),
        }
    }

    /// Begins the shutdown. The pool starts no more processes after this call.
    pub(super) fn on_shutdown(&mut self, now: Instant) {
        self.is_shutting_down = true;
        self.shutdown_began = now;
    }

    pub(super) fn heartbeat(&self) -> Heartbeat {
        let running = self.slots.iter().filter(|slot| !slot.sent.is_empty()).count();
        let waiting = (self.held() - running) as u32;
        Heartbeat { running: running as u32, waiting, is_leaving: self.is_shutting_down }
    }

    pub(super) fn held(&self) -> usize {
        self.waiting.len() + self.slots.iter().map(|slot| slot.sent.len()).sum::<usize>()
    }

    /// Returns how many tasks the pool may hold. Each configured slot allows one task, and so does each task that is waiting for other
    /// tasks (see `sizing`). Slots that keep failing to start are not counted. While run times are short on average, `window` more tasks
    /// are allowed.
    pub(super) fn capacity(&self, window: usize) -> usize {
        let slots =
            self.places().saturating_sub(self.slots.iter().filter(|slot| !slot.is_reliable()).count());
        if self.run_times.are_quick() && slots > 0 { slots + window } else { slots }
    }

    /// Evicts cached data until the cache is within its limit. Data that a waiting or running task refers to is kept.
    pub(super) fn trim_data(&mut self) {
        let needed: BTreeSet<DataId> = self.tasks().flat_map(AssignedTask::all_data).collect();
        self.data.trim(|id| needed.contains(&id));
    }

    fn tasks(&self) -> impl Iterator<Item = &AssignedTask> {
        self.slots.iter().flat_map(|slot| &slot.sent).chain(&self.waiting)
    }

    pub(super) fn add(&mut self, task: AssignedTask) {
        if self.waiting.is_empty() {
            self.last_progress = task.received;
        }
        self.waiting.push_back(task);
    }

    fn send_waiting(&mut self, cx: &mut impl Context) {
        while let Some(task) = self.waiting.front() {
            let Some(at) = self.free_slot(task, cx.now()) else { return };
            let Some(task) = self.waiting.pop_front() else { return };
            self.send(at, task, cx);
        }
    }

    /// Picks a slot for a task, preferring an idle slot. If none is idle and the function is quick, picks
    /// the least loaded of the slots that are running quick tasks.
    fn free_slot(&self, task: &AssignedTask, now: Instant) -> Option<usize> {
        let accepts =
            |slot: &Slot| slot.accepts(task) && slot.finished + slot.sent.len() < self.tasks_per_process_max;
        let ready = || self.slots.iter().enumerate().filter(|(_, slot)| accepts(slot));
        if let Some((at, _)) = ready().find(|(_, slot)| slot.sent.is_empty())
            && (self.slots.len() <= self.places() || self.free_places() > 0)
        {
            return Some(at);
        }
        if !self.run_times.is_quick_function(task.function) || task.input_bytes() > AHEAD_INPUT_BYTES_MAX {
            return None;
        }
        let takes_more = |slot: &Slot| {
            slot.sent.len() < AHEAD_MAX
                && !slot.recall.is_pending()
                && slot.sent.iter().all(|task| !task.is_cancelled)
                && now - slot.since < RunTimes::QUICK
                && slot.sent.front().is_some_and(|task| self.run_times.is_quick_function(task.function))
        };
        let open = ready().filter(|(_, slot)| takes_more(slot));
        open.min_by_key(|(_, slot)| slot.sent.len()).map(|(at, _)| at)
    }

    fn send(&mut self, at: usize, mut task: AssignedTask, cx: &mut impl Context) {
        let slot = &mut self.slots[at];
        let conn = slot.conn.expect("a ready slot has a connection");
        self.scratch.clear();
        slot_protocol::write_task(&mut self.scratch, &task, slot.add_function(task.function));
        write_record(conn, &mut self.scratch, &task.payload, cx);
        slot.env.get_or_insert_with(|| task.env.clone());
        slot.inputs_left = task.inputs.len();
        if slot.sent.is_empty() {
            slot.since = cx.now();
        }
        slot.last_sequence += 1;
        task.sequence = slot.last_sequence;
        slot.sent.push_back(task);
        self.send_inputs(at, cx);
    }

    /// Writes the inputs (results of other tasks) of the task that was last sent to a slot, and stops when the connection's buffer is full.
    /// The inputs cannot all be written at once, because they may be larger than that buffer.
    fn send_inputs(&mut self, at: usize, cx: &mut impl Context) {
        let slot = &mut self.slots[at];
        while slot.inputs_left > 0
            && let (Some(conn), Some(task)) = (slot.conn, slot.sent.back())
            && (slot.sent.len() > 1 || cx.writable_bytes(conn) > 0)
        {
            let input = &task.inputs[task.inputs.len() - slot.inputs_left];
            slot.inputs_left -= 1;
            self.scratch.clear();
            slot_protocol::write_input(&mut self.scratch, input);
            write_record(conn, &mut self.scratch, &input.value, cx);
        }
    }

    pub(super) fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) {
        match self.slots.iter().position(|slot| slot.conn == Some(conn)) {
            Some(at) => self.send_inputs(at, cx),
            None => self.relay.on_writable(conn, cx),
        }
    }

    fn report(&mut self, task: &AssignedTask, report: &Report<'_>, cx: &mut impl Context) {
        self.report_with_data(task, report, ResultData::new(), cx);
    }

    /// Reports on a task, unless the task is cancelled and arrived over an earlier connection to the service.
    fn report_with_data(
        &mut self,
        task: &AssignedTask,
        report: &Report<'_>,
        data: ResultData,
        cx: &mut impl Context,
    ) {
        if task.is_cancelled && self.service.session() != Some(task.session) {
            return;
        }
        match report.end {
            AttemptEnd::Completed(_) => self.counts.completed += 1,
            AttemptEnd::Failed { .. } => self.counts.failed += 1,
            AttemptEnd::Returned { .. } => self.counts.returned += 1,
        }
        self.service.report(task.session, report, data, cx);
    }

    /// Returns an unstarted task to the service.
    pub(super) fn return_task(&mut self, task: &AssignedTask, reason: ReturnReason, cx: &mut impl Context) {
        // With several slots, a refusal could leave a free slot idle, because the service then waits for one of the other tasks to end.
        if reason == ReturnReason::NoRoom && self.config.slots == 1 && is_ordered(task.function) {
            self.service.barrier.on_return();
        }
        let end = AttemptEnd::Returned { reason, message: "" };
        self.report(task, &task.report((0, 0), end), cx);
    }

    /// Returns a task to the service because the task's data is missing. The service then resends the data. If the data is missing
    /// because this worker could not store it, the attempt counts as lost.
    pub(super) fn return_without_data(
        &mut self,
        task: &AssignedTask,
        missing: &[[u8; 32]],
        cx: &mut impl Context,
    ) {
        let why = missing.iter().find_map(|id| self.data.failure(DataId(*id)));
        let message = why.map(|why| format!("its worker cannot store its data: {why}"));
        let reason = if message.is_some() { ReturnReason::SlotLost } else { ReturnReason::NeedsData };
        let end = AttemptEnd::Returned { reason, message: message.as_deref().unwrap_or("") };
        self.report(task, &Report { data: missing, ..task.report((0, 0), end) }, cx);
    }

    pub(super) fn return_waiting(&mut self, reason: ReturnReason, cx: &mut impl Context) {
        while let Some(task) = self.waiting.pop_front() {
            self.return_task(&task, reason, cx);
        }
    }

    /// Ends a task that is no longer wanted.
    pub(super) fn cancel(&mut self, id: Uuid, attempt: u32, cx: &mut impl Context) {
        let session = self.service.session();
        let is_match =
            |task: &AssignedTask| (task.id, task.attempt, Some(task.session)) == (id, attempt, session);
        if let Some(task) = self.waiting.iter().position(is_match).and_then(|at| self.waiting.remove(at)) {
            self.report_cancelled(&task, cx);
        } else if let Some(task) =
            self.slots.iter_mut().flat_map(|slot| &mut slot.sent).find(|task| is_match(task))
        {
            task.is_cancelled = true;
        }
    }

    /// Reports a task that was cancelled, and is not running.
    fn report_cancelled(&mut self, task: &AssignedTask, cx: &mut impl Context) {
        let message = "the task was cancelled";
        let exception = &pickle::exception(ErrorClass::Runtime, message);
        let end = AttemptEnd::Failed { kind: FailureKind::Cancelled, message, exception };
        self.report(task, &task.report((0, 0), end), cx);
    }

    pub(super) fn metrics(&self, into: &mut Metrics) {
        let counts = &self.counts;
        let ready = self.slots.iter().filter(|slot| slot.stage == Stage::Ready).count();
        into.counter("worker_completed_total", "tasks that succeeded", counts.completed);
        into.counter("worker_failed_total", "tasks that failed", counts.failed);
        into.counter("worker_returned_total", "tasks returned to the service", counts.returned);
        into.counter("worker_launched_total", "slot processes forked", counts.launched);
        into.counter("worker_killed_total", "slot processes killed", counts.killed);
        into.gauge("worker_ready", "slots ready to run tasks", ready as i64);
        into.gauge("worker_held", "tasks queued or running on this worker", self.held() as i64);
    }
}

/// Sends a record that consists of `head` and `rest`. If `rest` is large, it is sent without being copied.
fn write_record(conn: ConnId, head: &mut Vec<u8>, rest: &Blob, cx: &mut impl Context) {
    if rest.len() < BLOB_MIN {
        head.extend_from_slice(rest);
        cx.write(conn, head);
    } else {
        cx.write(conn, head);
        cx.write_blob(conn, rest.clone());
    }
}
