//! Persistence: the functions and tasks that one core stores, with a log of every change and snapshots.
//!
//! The service never sends a response that a power failure could undo. It confirms a registration, confirms a task or returns a result only
//! once the corresponding log record is durable. Every change goes through [`Store`], which appends a record to the log. A change can have
//! an action attached, such as a response. [`Store::next_committed`] returns that action once the record is durable, or immediately if
//! there is no log.

mod attempt_numbers;
mod data;
mod data_files;
mod functions;
mod log;
mod permit_lines;
mod permits;
mod pipelines;
mod record;
mod recovery;
mod revocation;
mod schedules;
mod semaphore;
mod semaphores;
mod snapshot;
mod submissions;
mod unused_permits;

pub(crate) use data_files::Loaded;
pub(crate) use log::AfterCommit;
pub(crate) use schedules::SCHEDULES_CORE;
pub(crate) use submissions::{Part, PartCall, SubmissionId};

use crate::config::{Config, Workers};
use crate::counts_by_name::CountsByName;
use crate::data::{DataId, DataStore};
use crate::failure_log::FailureLog;
use crate::functions::{Functions, requested_payload};
use crate::live_output::OutputWindows;
use crate::message::{Cx, DispatchMessage, Message, Rank};
use crate::ownership::Ownership;
use crate::pickle::ErrorClass;
use crate::tasks::{
    Attempt, AttemptResult, LeaseHolder, LeasedTask, Outcome, Task, TaskOutput, TaskResult, TaskState, Tasks,
    failure, given_up,
};
use crate::uuid::Uuid;
use crate::worker_kinds::{Needs, WorkerKind, WorkerKinds};
use attempt_numbers::{Reservations, UnloggedAttempts};
use core::time::Duration;
use data_files::{DataFiles, Loads};
use functions::Removal;
use log::Log;
use machine::{Blob, Context, CoreId, Instant, Now, Rng, StorageEvent, WallTime};
use permits::{Claim, Permits};
use pipelines::Watches;
use record::Record;
use recovery::Recovery;
use revocation::RevokedIds;
use schedules::Schedules;
use snapshot::Snapshot;
use state::clock_steps::ClockSteps;
use state::queue::{Keys, Lost, State};
use std::collections::BTreeSet;
use std::sync::Arc;
use submissions::Staged;

/// The core that logs large arguments and results, and decides which of them are removed.
const DATA_CORE: CoreId = CoreId(0);

/// One event ends at most this many tasks that no worker can run or that have expired.
const REFUSED_MAX: usize = 1000;

/// How long an idempotency key is remembered, and the maximum number of keys per core.
const KEY_TTL: Duration = Duration::from_secs(24 * 3600);
const KEYS_MAX: usize = 1_000_000;

#[derive(Debug)]
pub(crate) struct Store {
    config: Arc<Config>,
    core: CoreId,
    pub ownership: Ownership,
    ids: Rng,
    /// The functions of all cores.
    pub functions: Functions,
    removal: Option<Removal>,
    /// The large arguments and results of all cores.
    pub data: DataStore,
    files: DataFiles,
    loads: Loads,
    /// Tasks whose attempt number or result data cannot be stored, because the disk is full.
    stalled: BTreeSet<Uuid>,
    /// The tasks that this core owns. Only the store's methods may change their logged state.
    pub tasks: Tasks,
    /// The live output of these tasks. It is not logged.
    pub output: OutputWindows,
    pub staged: Staged,
    pub schedules: Schedules,
    watches: Watches,
    permits: Permits,
    /// The number of cores that have not yet reported, after startup, which results their tasks depend on and which concurrency permits
    /// their tasks hold. See the modules `pipelines` and `permits`.
    recovering_cores: u16,
    pub worker_kinds: WorkerKinds,
    /// The number of tasks that were ended in this event because no worker can run them or because they have expired, and the time at
    /// which to look for more such tasks.
    refused: (usize, Option<Instant>),
    /// Maps each idempotency key to its task.
    idempotency_keys: Keys<Uuid>,
    revoked_ids: RevokedIds,
    clock_steps: ClockSteps,
    reservations: Reservations,
    pub unlogged: UnloggedAttempts,
    pub log: Log,
    snapshot: Snapshot,
    recovery: Recovery,
    pub failure_log: FailureLog,
    pub by_name: CountsByName,
}

impl Store {
    pub(crate) fn new(config: Arc<Config>, cx: &impl Context) -> Self {
        Self {
            core: cx.core(),
            failure_log: FailureLog(config.log_warning),
            output: OutputWindows::default(),
            ownership: Ownership::new(cx.shard()),
            ids: cx.seed().stream("ids"),
            functions: Functions::default(),
            removal: None,
            data: DataStore::default(),
            files: DataFiles::default(),
            loads: Loads::default(),
            stalled: BTreeSet::new(),
            tasks: Tasks::default(),
            staged: Staged::default(),
            schedules: Schedules::default(),
            watches: Watches::default(),
            permits: Permits::default(),
            recovering_cores: cx.shard().cores,
            worker_kinds: WorkerKinds::new(cx.shard().cores, matches!(config.workers, Workers::Local(_))),
            refused: (0, None),
            idempotency_keys: Keys::new(),
            revoked_ids: RevokedIds::default(),
            clock_steps: ClockSteps::default(),
            reservations: Reservations::default(),
            unlogged: UnloggedAttempts::default(),
            log: Log::new(config.is_durable()),
            snapshot: Snapshot::default(),
            recovery: Recovery::default(),
            by_name: CountsByName::default(),
            config,
        }
    }

    pub(crate) fn reload(&mut self, config: Arc<Config>) {
        self.config = config;
    }

    pub(crate) fn new_id(&mut self) -> Uuid {
        self.ownership.new_id(self.core, &mut self.ids)
    }

    /// Looks up the task of an idempotency key.
    pub(crate) fn task_of_key(&mut self, key: &[u8], now: Now) -> Option<Uuid> {
        self.forget_old_keys(now);
        self.idempotency_keys.get(key)
    }

    /// After a step of the clock, the ages of the idempotency keys are unknown, so only their number is limited.
    fn forget_old_keys(&mut self, now: Now) {
        self.clock_steps.observe(now);
        let time = if self.clock_steps.is_steady_for(KEY_TTL) { now.wall } else { WallTime::default() };
        self.idempotency_keys.forget(time, KEY_TTL, KEYS_MAX);
    }

    /// Returns the task IDs for a request that submits `count` calls. They are derived from the first task's ID, which is `first` or else a
    /// new ID that this core owns.
    pub(crate) fn batch_ids(&mut self, first: Option<Uuid>, count: usize) -> Vec<Uuid> {
        let first = first.unwrap_or_else(|| self.ownership.first_of_batch(self.core, &mut self.ids));
        self.ownership.batch(first, count)
    }

    /// If no connected worker can run the task, returns the reason.
    pub(crate) fn missing_kind(&self, task: &Task) -> Option<String> {
        let function = self.functions.get(task.call.function);
        self.worker_kinds.explain(Needs::new(function))
    }

    /// Handles the task at the front of the queue when no worker of this core can take it now. If no worker on any core
    /// could ever run the task, the task fails. Otherwise, if this core's workers have room for other tasks
    /// (`has_room`), all tasks of the same function are skipped until the next event. Returns whether the caller should
    /// continue with the next task.
    pub(crate) fn pass_next(&mut self, has_room: bool, cx: &mut impl Context) -> bool {
        let Some(&Task { id, ref call, .. }) = self.tasks.front() else { return false };
        let needs = Needs::new(self.functions.get(call.function));
        if self.worker_kinds.suits_all(needs) {
            return false;
        }
        if let Some(from) = self.worker_kinds.fails_at(needs) {
            let (count, recheck_at) = &mut self.refused;
            if from <= cx.now() && *count < REFUSED_MAX {
                *count += 1;
                let sentence = self.worker_kinds.explain(needs).unwrap_or_default();
                self.end(id, Outcome::Failed, ErrorClass::Runtime, &sentence, cx);
                return true;
            }
            *recheck_at = Some(from.max(cx.now()));
        }
        if has_room {
            self.tasks.pass_next();
        }
        has_room
    }

    /// Makes the tasks that `pass_next` has skipped eligible again. Call this before assigning tasks.
    pub(crate) fn end_passes(&mut self) {
        self.refused = (0, None);
        self.tasks.end_passes();
    }

    /// When to look again for tasks that no worker can run.
    pub(crate) fn recheck_at(&self) -> Option<Instant> {
        self.refused.1
    }

    /// Whether no task may be leased in this event. Either the event has reached `REFUSED_MAX`, or an attempt number could not be logged,
    /// so that the task would occupy a slot and a permit without running.
    pub(crate) fn is_paused(&self) -> bool {
        !self.log.takes_records() || (self.refused.0 >= REFUSED_MAX && self.refused.1.is_some())
    }

    /// Leases the next task to `holder`. If the holder is another core, tasks that its free workers cannot run are
    /// skipped.
    ///
    /// A task is held back instead if it still needs another task's result, or a permit under its function's limits, and it is
    /// cancelled if it has expired. If `holder` is a worker, this method then returns `None` even if more tasks are ready, because the next
    /// task may need a different worker.
    pub(crate) fn lease_next(&mut self, holder: LeaseHolder, cx: &mut impl Cx) -> Option<LeasedTask> {
        if self.is_paused() {
            return None;
        }
        if let LeaseHolder::Core(core) = holder {
            while self.next_rank_for(core).is_some() && (self.cancel_next_if_unwanted(cx) || self.hold_next())
            {
                if self.is_paused() {
                    return None;
                }
            }
        } else if self.cancel_next_if_unwanted(cx) || self.hold_next() {
            return None;
        }
        let task = self.tasks.lease_next(holder, self.core, cx.wall_time())?;
        self.log.append(&Record::Sent { id: task.attempt.task, attempt: task.attempt.number }, None, cx);
        self.count_lease(task.attempt.task, task.call.function);
        if self.config.is_durable() {
            self.await_number(&task, holder, cx);
        }
        Some(task)
    }

    /// Keeps a leased task from its worker until its attempt number is durable. See the module `attempt_numbers`.
    fn await_number(&mut self, task: &LeasedTask, holder: LeaseHolder, cx: &mut impl Cx) {
        let attempt = task.attempt;
        let position = self.reservations.position(attempt);
        let must_wait = position.is_none_or(|position| position > self.log.durable_end);
        if must_wait {
            let core = if let LeaseHolder::Core(core) = holder {
                let unlogged = DispatchMessage::Unlogged { task: attempt.task.0, attempt: attempt.number };
                cx.send_to_core(core, Message::Dispatch(unlogged));
                core
            } else {
                self.unlogged.add(attempt);
                self.core
            };
            let then = AfterCommit::AttemptLogged(attempt, core);
            match position {
                Some(position) => self.log.after(position, then),
                None => self.log.after_all(then),
            }
        }
        if attempt.number == 1 {
            self.reservations.reserve(&task.call, 1, &self.tasks, &mut self.log, cx);
            if must_wait {
                let run_us = self.functions.get(task.call.function).and_then(|function| function.run_us);
                self.reservations.on_wait(&task.call, run_us, &self.tasks, &mut self.log, cx);
            }
        }
    }

    /// Releases the reserved attempt numbers that are no longer needed. Returns when to call this again.
    pub(crate) fn poll_reservations(
        &mut self,
        is_shutting_down: bool,
        cx: &mut impl Context,
    ) -> Option<Instant> {
        self.reservations.poll(is_shutting_down, &self.tasks, &mut self.log, cx)
    }

    /// Skips the tasks that the free workers of `core` cannot run, and returns the rank of the next task.
    pub(crate) fn next_rank_for(&mut self, core: CoreId) -> Option<Rank> {
        let Self { tasks, functions, worker_kinds, .. } = self;
        tasks.skip_to(|call| worker_kinds.have_room(core, Needs::new(functions.get(call.function))))
    }

    /// Returns the kinds of workers that can run no ready task of this rank, each with the highest rank that it can run. All ranks are rounded.
    pub(crate) fn kinds_below(
        &mut self,
        rank: Rank,
        mut round: impl FnMut(Rank) -> Rank,
    ) -> Vec<(WorkerKind, Option<Rank>)> {
        let Self { tasks, functions, worker_kinds, .. } = self;
        let mut below: Vec<(WorkerKind, _)> = Vec::new();
        for kind in worker_kinds.connected() {
            if below.iter().all(|(listed, _)| listed != kind) {
                let next = tasks.skip_to(|call| Needs::new(functions.get(call.function)).are_met_by(kind));
                let next = next.map(&mut round);
                below.extend((next < Some(rank)).then(|| (kind.clone(), next)));
            }
        }
        tasks.end_passes();
        below
    }

    /// Lets `holder` continue an attempt that a worker began before it reconnected. Returns `false` if the attempt is no longer wanted.
    pub(crate) fn resume(&mut self, attempt: Attempt, holder: LeaseHolder, cx: &mut impl Context) -> bool {
        let claim = if self.tasks.is_dispatched(attempt.task) { Claim::Take } else { Claim::Retake };
        let is_granted = self.tasks.reassign(attempt, holder, cx.clocks());
        if is_granted {
            self.request_permit(attempt.task, claim);
            self.log.append(&Record::Sent { id: attempt.task, attempt: attempt.number }, None, cx);
        }
        is_granted
    }

    /// Requeues a task that a lost worker had prefetched, and may have started.
    pub(crate) fn abandon(&mut self, attempt: Attempt, holder: LeaseHolder) {
        self.count_unreported_start(attempt, holder);
        if self.tasks.abandon(attempt, holder) {
            self.release_permit(attempt.task);
        }
    }

    /// Requeues a task that its holder has not started.
    pub(crate) fn give_back(&mut self, attempt: Attempt, holder: LeaseHolder, cx: &mut impl Context) {
        if self.tasks.give_back(attempt, holder) {
            self.return_permit(attempt.task);
            self.log.append(&Record::Returned { id: attempt.task, attempt: attempt.number }, None, cx);
            self.cancel_if_unwanted(attempt.task, cx);
        }
    }

    /// Ends a task with an attempt's result. If the attempt raised an exception and the task has retries left, schedules a retry instead. A
    /// result that arrives after its lease has ended is ignored.
    pub(crate) fn complete(&mut self, result: &AttemptResult, holder: LeaseHolder, cx: &mut impl Context) {
        self.stalled.remove(&result.attempt.task);
        if self.config.is_durable() {
            self.reservations.on_result(cx.now());
        }
        self.count_unreported_start(result.attempt, holder);
        if result.outcome == Outcome::Failed
            && let Some(delay) = self.tasks.retry_delay(result, &self.functions)
            && let Some((retried, not_before)) =
                self.tasks.retry_later(result.attempt, holder, delay, cx.clocks())
        {
            let id = result.attempt.task;
            if let Some((task, _)) = self.tasks.find(id) {
                self.by_name.add_retried(self.functions.name(task.call.function), 1);
            }
            self.release_permit(id);
            if let Some(payload) = requested_payload(&result.classes, &result.value) {
                self.tasks.replace_payload(id, payload);
                self.log.append(&Record::Payload { id, payload }, None, cx);
            }
            self.log.append(&Record::RetryLater { id, retried, not_before }, None, cx);
            let error = self.tasks.set_last_error(id, &result.output.error);
            self.log.append(&Record::LastError { id, error }, None, cx);
            self.cancel_if_unwanted(id, cx);
            return;
        }
        if self.tasks.complete(result, holder, cx.wall_time()) {
            self.log_end(result.attempt.task, cx);
        }
    }

    /// Ends the lease of an attempt whose worker or process was lost. The task is retried unless this was its last
    /// attempt.
    pub(crate) fn lose_attempt(
        &mut self,
        attempt: Attempt,
        holder: LeaseHolder,
        reason: &str,
        cx: &mut impl Context,
    ) {
        let id = attempt.task;
        self.count_unreported_start(attempt, holder);
        match self.tasks.lose_attempt(attempt, holder, &self.config.limits.retries, cx.clocks()) {
            None | Some((Lost::Late, _)) => {}
            Some((Lost::Again(_), attempts)) => {
                self.report_interrupted(id, reason);
                self.release_permit(id);
                self.log.append(&Record::Lost { id, attempts }, None, cx);
                self.cancel_if_unwanted(id, cx);
            }
            Some((Lost::Dead, attempts)) => {
                let limit = self.config.limits.retries.attempts_max;
                let message = given_up(attempts, limit, reason);
                self.end(id, Outcome::Dead, ErrorClass::ProcessEnded, &message, cx);
            }
        }
    }

    /// Marks delayed tasks as ready, and requeues the tasks whose workers have not reconnected in time.
    pub(crate) fn end_pauses(&mut self, now: Instant) {
        if let Some(requeued) = self.tasks.end_pauses(now) {
            for id in requeued {
                self.report_interrupted(id, "its worker has not reconnected");
            }
            self.recheck_permits();
        }
    }

    fn report_interrupted(&self, id: Uuid, reason: &str) {
        if let Some((task, TaskState::Queued | TaskState::Delayed)) = self.tasks.find(id) {
            self.failure_log.interrupted(id, self.functions.name(task.call.function), reason);
        }
    }

    /// Cancels a task and returns its previous state, or `None` if it had already ended.
    pub(crate) fn cancel(&mut self, id: Uuid, cx: &mut impl Context) -> Option<State<LeaseHolder>> {
        self.end(id, Outcome::Cancelled, ErrorClass::Cancelled, "the task was cancelled", cx)
    }

    fn end(
        &mut self,
        id: Uuid,
        outcome: Outcome,
        class: ErrorClass,
        message: &str,
        cx: &mut impl Context,
    ) -> Option<State<LeaseHolder>> {
        let mut result = self.failure(outcome, class, message, cx);
        if let Some(window) = self.output.get(id)
            && self.tasks.find(id).is_some_and(|(task, _)| task.attempts == window.attempt)
        {
            result.output.output = window.shortened().into();
        }
        let state = self.tasks.end(id, result)?;
        self.log_end(id, cx);
        Some(state)
    }

    /// Builds the result for a task that the service itself fails or cancels, with an exception of the Python class `class`.
    fn failure(&self, outcome: Outcome, class: ErrorClass, message: &str, cx: &impl Context) -> TaskResult {
        let value = failure(self.config.compatibility.failure_format, class, message);
        let output = TaskOutput { error: message.into(), ..TaskOutput::default() };
        TaskResult { outcome, value, at: cx.wall_time().micros(), output, data: Arc::default(), cause: None }
    }

    fn log_end(&mut self, id: Uuid, cx: &mut impl Context) {
        if let Some((task, result)) = self.tasks.ending(id) {
            let name = self.functions.name(task.call.function);
            self.by_name.add_ended(name, result.outcome, 1);
            if matches!(result.outcome, Outcome::Failed | Outcome::Dead) {
                self.failure_log.failed(id, name, &result.output.error);
            }
            self.reservations.remove(id);
            record::of_result(task, result, |record| self.log.append(record, None, cx));
            self.log.after_all(AfterCommit::TaskEnded(id));
        }
    }

    /// Removes this core's tasks from a group. Once the change is durable, the number of removed tasks is sent to
    /// `core`.
    pub(crate) fn forget_group(&mut self, (core, query): (CoreId, u64), name: &str, cx: &mut impl Context) {
        let members: Vec<Uuid> = self.tasks.members(name).map(|(task, _)| task.id).collect();
        for &id in &members {
            self.tasks.leave_group(id);
            self.log.append(&Record::LeftGroup { id }, None, cx);
        }
        self.log.after_all(AfterCommit::Changed {
            core,
            query,
            count: members.len() as u64,
            ids: String::new(),
        });
    }

    /// Whether a full disk keeps the task from starting, or its result from being published.
    pub(crate) fn is_stalled(&self, id: Uuid) -> bool {
        let is_queued = || matches!(self.tasks.find(id), Some((_, TaskState::Queued)));
        (!self.log.takes_records() && (is_queued() || self.tasks.ending(id).is_some()))
            || self.stalled.contains(&id)
    }

    /// Records that a task's attempt number or result data cannot be stored, so that its waiting clients get an error.
    pub(crate) fn stall_result(&mut self, id: Uuid) {
        self.stalled.insert(id);
        self.log.stalled.push_back(AfterCommit::TaskEnded(id));
    }

    /// Returns the task's pickled value or exception, which is empty if the task has not ended. If the value must first
    /// be read from a file, requests that read and returns the ID of the data as `Err`.
    pub(crate) fn result_value(&mut self, id: Uuid) -> Result<Loaded, DataId> {
        let Some((_, TaskState::Ended(result))) = self.tasks.find(id) else {
            return Ok(Ok(Blob::from(Vec::new())));
        };
        match result.value_data() {
            Some(data) => self.load_data(data).ok_or(data),
            None => Ok(Ok(result.value.clone())),
        }
    }

    /// Retries a failed or dead task, whose inputs the caller has checked. Returns `false` for any other task, if its function or
    /// arguments are gone, or if the log cannot be written.
    pub(crate) fn retry(&mut self, id: Uuid, then: AfterCommit, cx: &mut impl Context) -> bool {
        let Some((Task { call, .. }, TaskState::Ended(result))) = self.tasks.find(id) else { return false };
        let is_dead = result.outcome == Outcome::Dead;
        // The snapshots of earlier releases lack the payloads of failed tasks.
        let is_complete = !call.payload.is_empty()
            && self.functions.can_be_called(call.function)
            && call.data.iter().all(|data| self.data.has(data));
        let released = call.links.clone().filter(|links| !is_dead && !links.inputs.is_empty());
        let is_retried = (is_dead || is_complete) && self.log.takes_records() && self.tasks.retry(id);
        if is_retried {
            self.tasks.record_arrival(id, cx.now());
            self.log.append(&Record::Retried { id }, Some(then), cx);
            if let Some(links) = released {
                self.watch(links.inputs.iter(), None, false);
                self.tasks.inputs.add_dependent(id, links);
            }
            self.await_inputs(id, cx);
        }
        is_retried
    }

    pub(crate) fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context) {
        self.snapshot.on_storage(event, cx);
        self.log.on_storage(event, cx);
    }

    /// Returns the next action whose change is durable. An ended task becomes visible to clients at this point.
    pub(crate) fn next_committed(&mut self, now: Now) -> Option<AfterCommit> {
        loop {
            let next = self.log.next_ready()?;
            match next {
                AfterCommit::TaskEnded(id) if !self.tasks.set_ended(id, now) => continue,
                AfterCommit::TaskEnded(id) => {
                    self.release_permit(id);
                    self.publish_result(id);
                }
                AfterCommit::AttemptLogged(attempt, core) => {
                    self.stalled.remove(&attempt.task);
                    if core == self.core {
                        self.unlogged.on_logged(attempt);
                        continue;
                    }
                }
                AfterCommit::DataStored(id, from) => self.on_data_stored(id, from),
                _ => {}
            }
            return Some(next);
        }
    }
}
