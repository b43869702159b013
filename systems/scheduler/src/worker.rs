//! The worker role. While a worker holds a lease, it runs the programs of the jobs that are assigned to it. It reports each
//! result repeatedly, until the result appears in this node's job store.
//!
//! An *attempt* is one execution of a job. Each attempt must start at most once, but a `RunJob` message may be duplicated, late, or from a
//! former leader. The message is therefore only a hint. An attempt starts only if three conditions hold: this node has applied the entry
//! that assigned the attempt, the job store still shows the attempt as assigned to this worker, and the attempt has not run here before.

mod attempt;
mod background;
pub(crate) mod cron;
mod directory_probes;
pub(crate) mod drain;
mod kept_output;
mod launch;
pub(crate) mod mask;
mod output;
mod whole_output;

use crate::config::{Account, Config};
use crate::job::output::OutputPart;
use crate::job::{JobId, JobState};
use crate::lease::{OwnLease, WorkerTimeout};
use crate::state_machine::{CANCELLED, Change, JobStore};
use crate::workspace::Workspaces;
use attempt::{Attempt, StopReason};
use background::BackgroundPipes;
use core::time::Duration;
use directory_probes::DirectoryProbes;
use drain::Drain;
use machine::{
    ChildEvent, ChildId, ConnId, Context, DisconnectReason, Input, Instant, PipeKind, RuntimeRequests as _,
};
use std::collections::{BTreeMap, BTreeSet};
use whole_output::WholeOutputs;
use wire::cluster_auth::Key;

/// The worker reports the start and the result of each attempt. If the job store does not show a report after this interval, the
/// report is proposed again.
const REPEAT_AFTER: Duration = Duration::from_millis(400);

/// The maximum number of times that the result of an abandoned or cancelled attempt is proposed. Such a result does not
/// affect the job, so it is not retried forever.
const LATE_REPORTS_MAX: u32 = 5;

/// An attempt: its job and its number.
type AttemptId = (JobId, u32);

/// A step in an attempt's progress, used for log lines and for deliberate crashes in tests (`CrashPoint`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WorkerEvent {
    Received(JobId),
    Started,
    Ended,
    ResultSent(JobId),
}

/// Runs this node's programs.
#[derive(Debug)]
pub(crate) struct Worker {
    me: u16,
    boot_id: u64,
    work_dir: Box<str>,
    account: Option<Account>,
    cluster_key: Option<Key>,
    allowed_users: Option<Vec<String>>,
    kept_output_max: u64,
    cron: Option<cron::Cron>,
    pub(crate) lease: OwnLease,
    /// The lease expiry that was last sent to the process supervisor.
    supervised_until: Instant,
    /// Set during a shutdown.
    pub(crate) drain: Option<Drain>,
    attempts: BTreeMap<AttemptId, Attempt>,
    pub(crate) whole_outputs: WholeOutputs,
    by_process: BTreeMap<ChildId, AttemptId>,
    by_pipe: BTreeMap<ConnId, AttemptId>,
    background: BackgroundPipes,
    /// The attempts that the leader has asked this worker to start, each with the index of the entry that assigned it.
    /// An attempt starts once that entry has been applied.
    requested: BTreeMap<AttemptId, u64>,
    given_up: BTreeSet<AttemptId>,
    /// The attempts of imported jobs that cannot outlive the node, and are running or were stopped by the shutdown.
    pub(crate) confined: BTreeSet<AttemptId>,
    probes: DirectoryProbes,
    /// Events that the node has not handled yet.
    pub(crate) events: Vec<WorkerEvent>,
    pub(crate) started: u64,
    /// The number of programs that were killed because the lease had expired.
    pub(crate) fenced: u64,
}

impl Worker {
    pub(crate) fn new(me: u16, boot_id: u64, config: &Config) -> Self {
        Self {
            me,
            boot_id,
            work_dir: config.worker.work_dir.clone(),
            account: config.worker.account.clone(),
            cluster_key: config.cluster.key.clone(),
            allowed_users: config.worker.allowed_users.clone(),
            kept_output_max: config.worker.kept_output_max,
            cron: cron::Cron::new(config),
            lease: OwnLease::new(WorkerTimeout::new(config.worker.timeout)),
            supervised_until: Instant::ZERO,
            drain: None,
            attempts: BTreeMap::new(),
            whole_outputs: WholeOutputs::default(),
            by_process: BTreeMap::new(),
            by_pipe: BTreeMap::new(),
            background: BackgroundPipes::default(),
            requested: BTreeMap::new(),
            given_up: BTreeSet::new(),
            confined: BTreeSet::new(),
            probes: DirectoryProbes::default(),
            events: Vec::new(),
            started: 0,
            fenced: 0,
        }
    }

    /// Returns the attempts that this worker is running, is about to run, or has a result for.
    pub(crate) fn attempts(&self) -> Vec<AttemptId> {
        let requested = self.requested.keys().filter(|id| !self.attempts.contains_key(id));
        let begun = self.attempts.iter().filter(|(_, attempt)| !attempt.was_stopped()).map(|(id, _)| id);
        begun.chain(requested).copied().collect()
    }

    /// Returns the attempts that this worker has stopped because its lease had expired or it is shutting down.
    pub(crate) fn given_up(&self) -> Vec<AttemptId> {
        self.given_up.iter().copied().collect()
    }

    /// Whether this worker is running the attempt, still holds the attempt's result, or might start the attempt later.
    pub(crate) fn needs(&self, id: AttemptId, store: &JobStore) -> bool {
        self.attempts.contains_key(&id) || is_assigned(store, id, self.me, self.boot_id)
    }

    /// Whether the output of an attempt that the shutdown has stopped may still have to be stored.
    pub(crate) fn has_interrupted_output(&self) -> bool {
        self.attempts.values().any(|attempt| attempt.stop_reason == Some(StopReason::Shutdown))
    }

    /// Returns the number of running programs.
    pub(crate) fn running(&self) -> usize {
        self.attempts.values().filter(|attempt| attempt.is_running()).count()
    }

    /// Handles a leader's request to run an attempt. `index` is the index of the log entry that assigned the attempt.
    pub(crate) fn on_run_job(&mut self, id: JobId, attempt: u32, index: u64, boot_id: u64) {
        if boot_id == self.boot_id && self.is_new((id, attempt)) {
            self.requested.insert((id, attempt), index);
        }
    }

    /// Drops all pending run requests. The leader will repeat them or reassign the jobs.
    pub(crate) fn forget_requested(&mut self) {
        self.requested.clear();
    }

    fn is_new(&self, id: AttemptId) -> bool {
        !self.attempts.contains_key(&id) && !self.given_up.contains(&id)
    }

    pub(crate) fn on_child(&mut self, child: ChildId, event: &ChildEvent, cx: &impl Context) {
        self.probes.on_child(child, event);
        let Some(id) = self.by_process.get(&child) else { return };
        let Some(attempt) = self.attempts.get_mut(id) else { return };
        attempt.on_child(cx.now(), event);
        if let ChildEvent::Started { .. } = event {
            self.events.push(WorkerEvent::Started);
        } else {
            if attempt.was_stopped() {
                self.given_up.insert(*id);
            }
            if attempt.stop_reason != Some(StopReason::Shutdown) {
                self.confined.remove(id);
            }
            self.fenced += u64::from(attempt.stop_reason == Some(StopReason::LeaseExpired));
            self.by_process.remove(&child);
        }
    }

    /// Registers a program's pipe. If it is stdin, writes the job's input to it.
    pub(crate) fn on_open(
        &mut self,
        conn: ConnId,
        (child, kind): (ChildId, PipeKind),
        store: &JobStore,
        cx: &mut impl Context,
    ) {
        let id = self.by_process.get(&child).copied();
        let Some((id, attempt)) = id.and_then(|id| Some((id, self.attempts.get_mut(&id)?))) else {
            return cx.abort(conn);
        };
        if kind == PipeKind::Input {
            if let Some(proxy) = &mut attempt.proxy {
                cx.write(conn, &core::mem::take(&mut proxy.request));
            } else if let Some(job) = store.job(id.0) {
                cx.write(conn, job.spec.stdin.as_bytes());
            }
            cx.close_write(conn);
        }
        attempt.on_open(kind, conn);
        self.by_pipe.insert(conn, id);
    }

    /// Returns an attempt's stdout and stderr from these positions on, or `None` if the attempt is not on this worker.
    pub(crate) fn output_since(&self, id: AttemptId, positions: [u64; 2]) -> Option<[OutputPart; 2]> {
        Some(self.attempts.get(&id)?.output_since(positions))
    }

    /// If `conn` is a program's pipe, consumes its input and returns `true`.
    pub(crate) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>) -> bool {
        let id = self.by_pipe.get(&conn);
        if id.is_none() && !self.background.contains(conn) {
            return false;
        }
        if let Some(id) = id
            && let Some(attempt) = self.attempts.get_mut(id)
        {
            attempt.on_bytes(conn, input.bytes());
            self.whole_outputs.append(*id, attempt.take_printed());
        }
        input.consume(input.bytes().len());
        true
    }

    /// Handles a closed connection. Returns whether it was a program's pipe.
    pub(crate) fn on_close(&mut self, conn: ConnId, reason: DisconnectReason) -> bool {
        let Some(id) = self.by_pipe.remove(&conn) else { return self.background.remove(conn) };
        if let Some(attempt) = self.attempts.get_mut(&id) {
            attempt.on_close(conn, reason);
        }
        true
    }

    /// Performs the work that is due, and returns the changes to propose.
    pub(crate) fn step(
        &mut self,
        store: &JobStore,
        workspaces: &mut Workspaces,
        cx: &mut impl Context,
    ) -> Vec<Change> {
        if !self.lease.is_valid(cx.now()) {
            self.requested.clear();
        }
        // The programs must stop when the lease expires, even if this process is frozen at that moment. The supervisor therefore
        // receives the expiry, and stops the programs itself.
        if self.supervised_until != self.lease.until
            && !(self.attempts.is_empty() && self.requested.is_empty())
        {
            self.supervised_until = self.lease.until;
            cx.runtime_requests().lease_children(self.lease.until);
        }
        self.start_requested(store, workspaces, cx);
        self.probes.forget_responses();
        let ids: Vec<AttemptId> = self.attempts.keys().copied().collect();
        let changes = ids.into_iter().filter_map(|id| self.check(id, store, workspaces, cx)).collect();
        self.whole_outputs.expire(cx.now(), |id| !self.attempts.contains_key(id));
        if let Some(drain) = self.drain {
            let is_delayed =
                self.attempts.values().any(|attempt| attempt.is_running() && !attempt.outlives_node());
            self.attempts.values_mut().for_each(|attempt| drain.signal(attempt, is_delayed, cx));
        }
        let (me, boot_id) = (self.me, self.boot_id);
        self.given_up.retain(|id| is_assigned(store, *id, me, boot_id));
        changes
    }

    fn start_requested(&mut self, store: &JobStore, workspaces: &mut Workspaces, cx: &mut impl Context) {
        let applied = self.requested.extract_if(.., |_, index| store.applied() >= *index);
        for (id, index) in applied.collect::<Vec<_>>() {
            let Some(job) = store.job(id.0) else { continue };
            let is_own = job.state == JobState::Assigned && is_assigned(store, id, self.me, self.boot_id);
            if !is_own || !self.is_new(id) {
                continue;
            }
            let Some(probed) =
                workspaces.prepare(job, store).then(|| self.probes.check(&job.spec, cx)).flatten()
            else {
                self.requested.insert(id, index);
                continue;
            };
            let launched = probed.and_then(|()| self.launch(job, store, workspaces, cx));
            let attempt = launched.unwrap_or_else(|why| Attempt::failed(&why, cx.now()));
            // An expired job with the same idempotency key had the same ID.
            self.whole_outputs.remove(id);
            self.attempts.insert(id, attempt);
            self.events.push(WorkerEvent::Received(id.0));
            self.started += 1;
        }
    }

    /// Stops an attempt that has timed out or is no longer wanted. If the job store does not show the attempt's start
    /// or result yet, returns a change that reports it.
    fn check(
        &mut self,
        key: AttemptId,
        store: &JobStore,
        workspaces: &mut Workspaces,
        cx: &mut impl Context,
    ) -> Option<Change> {
        let run = self.attempts.get_mut(&key)?;
        let ((id, attempt), worker, now) = (key, self.me, cx.now());
        for conn in run.try_finish(now) {
            self.by_pipe.remove(&conn);
            if run.leaves_processes { self.background.add(conn, cx) } else { cx.abort(conn) }
        }
        self.whole_outputs.append(key, run.take_printed());
        let is_own = is_assigned(store, key, worker, self.boot_id);
        let has_kept_all = run.keep_output(|streams| workspaces.keep_output(key, streams), cx);
        if run.is_over_time(now) {
            run.stop(StopReason::TimedOut, now + run.grace, cx);
        }
        if !is_own {
            // Look for a cancellation in the history and not in the job's state, because a cancelled job may have been retried
            // since.
            let mut history = store.job(id).into_iter().flat_map(|job| &job.history);
            match history.any(|event| event.attempt == attempt && event.what == JobState::Cancelled.name()) {
                true => run.stop(StopReason::Cancelled, now + run.grace, cx),
                false => run.stop(StopReason::Unwanted, now, cx),
            }
        }
        let is_due = run.reported_at.is_none_or(|at| now.since(at) >= REPEAT_AFTER);
        if let Some(pid) = run.pid() {
            let is_unknown = store.job(id).is_some_and(|job| job.state == JobState::Assigned);
            if !is_own || !is_unknown || !is_due {
                return None;
            }
            run.reported_at = Some(now);
            return Some(Change::Started { id, attempt, worker, pid });
        }
        if is_own && !run.was_stopped() && !(has_kept_all && workspaces.finish(key, run.result_mut()?)) {
            return None;
        }
        let result = run.result()?;
        if run.was_stopped() && is_own {
            // The worker itself stopped this program, so the result must not end the job. The result is held back until the leader has
            // taken the job away from this worker. Reporting it then no longer changes the job's state.
            return None;
        }
        // After a shutdown, only a lost job needs the output, because other jobs start again.
        let is_shut_down = run.stop_reason == Some(StopReason::Shutdown);
        let is_done = (is_shut_down && store.job(id).is_some_and(|job| job.state != JobState::Lost))
            || store.job(id).is_none_or(|job| job.has_result_of((attempt, worker)))
            || (!is_own && run.results_sent >= LATE_REPORTS_MAX);
        if is_done {
            self.attempts.remove(&key);
            return None;
        }
        if !is_due && run.results_sent > 0 {
            return None;
        }
        let mut result = result.clone();
        if is_shut_down {
            // With this reason, the store keeps the output without recording a late result.
            result.why = Some(CANCELLED.into());
        }
        let change = Change::Ended { id, attempt, worker, result };
        if run.results_sent == 0 {
            self.events.push(WorkerEvent::Ended);
        }
        self.events.push(WorkerEvent::ResultSent(id));
        run.reported_at = Some(now);
        run.results_sent += 1;
        Some(change)
    }

    /// Kills all programs and forgets all attempts, as a crash would.
    pub(crate) fn crash(&mut self, boot_id: u64, config: &Config, cx: &mut impl Context) {
        for process in self.by_process.keys() {
            cx.signal(*process, machine::Signal::Kill);
        }
        for conn in self.by_pipe.keys() {
            cx.abort(*conn);
        }
        let (started, fenced) = (self.started, self.fenced);
        let background = core::mem::take(&mut self.background);
        *self = Self { started, fenced, background, ..Self::new(self.me, boot_id, config) };
    }
}

/// Whether the job store shows the attempt as assigned to this worker with this boot ID.
fn is_assigned(store: &JobStore, (id, attempt): AttemptId, worker: u16, boot_id: u64) -> bool {
    store.job(id).is_some_and(|job| {
        job.state.is_with_worker()
            && (job.attempt, job.worker, job.worker_boot_id) == (attempt, Some(worker), boot_id)
    })
}
