//! The workers that are connected to one core: their capacity, their leases, and which of them gets the next task.

use super::acknowledgements::UnackedResults;
use super::protocol::{APP_VERSION, FrameParts, FrameSender, Registration, Session, WorkerMode};
use super::reserve::Reserve;
use crate::data::{DataId, IncomingData};
use crate::tasks::{Attempt, LeasedTask, Owner};
use crate::uuid::Uuid;
use crate::worker_kinds::{Needs, WorkerKind, minor_version};
use machine::{ConnId, Instant};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// A slot's overhead per task, in microseconds. Without it, very short tasks would appear to cost nothing.
const OVERHEAD_US: u64 = 20;

#[derive(Debug)]
pub(crate) struct Worker {
    pub(super) conn: ConnId,
    /// The source address, or `None` on a Unix socket.
    pub(super) from: Option<IpAddr>,
    /// A random number that identifies this connection. Reports must carry it, so that reports from an earlier connection are ignored.
    pub(super) session: Session,
    /// Set once the worker has registered.
    pub info: Option<WorkerInfo>,
    /// A worker completes its registration with a `Join` frame. This field holds the registration until then.
    pub(super) joining: Option<WorkerInfo>,
    kind: WorkerKind,
    /// Whether the worker outlives this service, and keeps its tasks when it loses the connection.
    pub(super) can_resume: bool,
    /// The worker's process ID, if the service can see that process.
    pub(super) visible_pid: Option<u32>,
    /// The attempts that the worker has asked to resume, and for which it has no answer yet.
    pub(super) resuming: BTreeSet<Attempt>,
    pub(super) unacked: UnackedResults,
    /// Whether the preamble that begins the connection has been read.
    pub(super) has_opened: bool,
    /// In pull mode, the number of tasks that the worker has requested but not received.
    pub(super) requested: u32,
    /// The worker is shutting down. It gets no tasks until it requests more or has finished all of its tasks.
    pub(super) is_leaving: bool,
    /// The worker's last heartbeat has reported that it is shutting down. Unlike `is_leaving`, this outlasts the worker's tasks.
    pub(super) is_stopping: bool,
    /// The service is about to shut down, so the worker gets no tasks.
    pub(super) is_paused: bool,
    /// The worker has returned a task for lack of room. It gets no tasks until it requests more, or one of its tasks ends or blocks.
    pub(super) is_full: bool,
    /// The number of the worker's tasks that wait for other tasks, and therefore occupy no slot.
    pub(super) blocked: u32,
    /// The connection's output buffer is full.
    pub(super) is_congested: bool,
    /// The state of multi-part transfers to and from the worker.
    pub(super) sender: FrameSender,
    pub(super) parts: FrameParts,
    pub(super) incoming_data: Option<IncomingData>,
    /// The functions whose code the worker already has.
    pub(super) known_functions: BTreeSet<Uuid>,
    /// The large arguments and results that the worker already has.
    pub(super) known_data: BTreeSet<DataId>,
    leases: BTreeMap<Attempt, Lease>,
    pub(super) reserve: Reserve,
    load_us: u64,
    assigned: u64,
    /// The number of leases with `is_running` set.
    running: u32,
    /// When the worker last sent something, or last went from idle to busy.
    pub(super) last_seen: Instant,
    /// How many bytes of an incomplete frame were buffered at the last heartbeat check.
    pub(super) unread_bytes: usize,
    /// The number of tasks that the worker has finished.
    pub done: u64,
    /// The number of finished tasks that failed, including the cancelled ones.
    pub failed: u64,
    pub cancelled: u64,
    /// Tasks that are assigned but not sent yet. They are sent at the end of this event, except that a task stays here until its attempt
    /// number is durable, and its large arguments and its inputs (the results of other tasks) have been sent.
    pub(super) batch: Vec<LeasedTask>,
    /// The task in `batch` whose inputs are being sent, and how many of its inputs have been sent so far.
    pub(super) inputs_sent: Option<(Attempt, usize)>,
}

/// The details from a worker's registration.
#[derive(Clone, Debug)]
pub(crate) struct WorkerInfo {
    pub id: Uuid,
    /// Whether the worker serves an application.
    pub is_app: bool,
    pub mode: WorkerMode,
    /// How many tasks run at once.
    pub slots: u32,
    /// How many extra tasks the worker queues.
    pub window: u32,
    pub pid: u32,
    pub python: Box<str>,
    pub dill: Box<str>,
    /// A bit set of the worker's active sandbox restrictions.
    pub restrictions: u16,
    /// If some sandbox restrictions could not be enabled, this message explains why.
    pub remarks: Box<str>,
}

impl From<&Registration<'_>> for WorkerInfo {
    fn from(registration: &Registration<'_>) -> Self {
        Self {
            id: registration.worker,
            is_app: registration.version == APP_VERSION,
            mode: registration.mode,
            slots: registration.slots.into(),
            window: registration.window.into(),
            pid: registration.pid,
            python: registration.python.into(),
            dill: registration.dill.into(),
            restrictions: registration.restrictions,
            remarks: registration.remarks.into(),
        }
    }
}

/// The lease under which a worker holds a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lease {
    pub(super) owner: Owner,
    /// The task's function. It is unknown if the task was resumed.
    pub(super) function: Option<Uuid>,
    pub(super) since: Instant,
    /// Whether the task has been logged as slow, and when to log it next, if that has been computed.
    pub(super) is_slow: bool,
    pub(super) slow_at: Option<Instant>,
    /// How long the task is expected to take.
    cost_us: u64,
    order: u64,
    /// Whether the task's owner counts the task as running.
    is_running: bool,
}

impl Worker {
    pub(super) fn new(conn: ConnId, from: Option<IpAddr>, session: Session, now: Instant) -> Self {
        Self {
            conn,
            from,
            session,
            info: None,
            joining: None,
            kind: WorkerKind::default(),
            can_resume: false,
            visible_pid: None,
            resuming: BTreeSet::new(),
            unacked: UnackedResults::default(),
            has_opened: false,
            requested: 0,
            is_leaving: false,
            is_stopping: false,
            is_paused: false,
            is_full: false,
            blocked: 0,
            is_congested: false,
            sender: FrameSender::default(),
            parts: FrameParts::default(),
            incoming_data: None,
            known_functions: BTreeSet::new(),
            known_data: BTreeSet::new(),
            leases: BTreeMap::new(),
            reserve: Reserve::default(),
            load_us: 0,
            assigned: 0,
            running: 0,
            last_seen: now,
            unread_bytes: 0,
            done: 0,
            failed: 0,
            cancelled: 0,
            batch: Vec::new(),
            inputs_sent: None,
        }
    }

    pub(crate) fn tasks(&self) -> u32 {
        self.leases.len() as u32
    }

    /// Returns the number of tasks that occupy a slot or wait for one.
    pub(super) fn active_tasks(&self) -> u32 {
        self.tasks().saturating_sub(self.blocked)
    }

    /// Returns the expected run time of the tasks that are not blocked. The worker reports only how many tasks are blocked, so this assumes
    /// that they are the longest ones.
    fn active_load_us(&self) -> u64 {
        if self.blocked == 0 {
            return self.load_us;
        }
        let mut costs: Vec<u64> = self.leases.values().map(|lease| lease.cost_us).collect();
        costs.sort_unstable();
        costs.iter().take(self.active_tasks() as usize).sum()
    }

    /// Completes the worker's registration.
    pub(super) fn admit(&mut self, info: WorkerInfo, labels: &[&str]) {
        let labels = BTreeSet::from_iter(labels).into_iter().map(ToString::to_string).collect();
        self.kind = WorkerKind { python: minor_version(&info.python).to_owned(), labels };
        self.info = Some(info);
    }

    pub(super) fn is_app(&self) -> bool {
        self.info.as_ref().is_some_and(|info| info.is_app)
    }

    pub(crate) fn kind(&self) -> &WorkerKind {
        &self.kind
    }

    /// Returns how many more tasks the worker can take if each task runs for `run_us` microseconds. If the run time is
    /// unknown, only free slots count.
    pub(crate) fn room(&self, run_us: Option<u64>) -> u32 {
        let is_ready = !self.is_leaving
            && !self.is_paused
            && !self.is_full
            && !self.is_congested
            && !self.sender.is_waiting()
            && self.resuming.is_empty()
            && !self.unacked.is_full();
        let Some(info) = self.info.as_ref().filter(|_| is_ready) else { return 0 };
        let free = info.slots.saturating_sub(self.active_tasks());
        let room = match run_us.filter(|run_us| *run_us <= self.reserve.short_us()) {
            None => free,
            Some(run_us) => {
                let window = (info.slots + info.window).saturating_sub(self.active_tasks());
                let reserve_us = (u64::from(info.slots) * self.reserve.load_max_us(run_us))
                    .saturating_sub(self.active_load_us());
                free.max(window.min((reserve_us / (run_us + OVERHEAD_US)) as u32))
            }
        };
        match info.mode {
            WorkerMode::Pull => room.min(self.requested),
            WorkerMode::Push => room,
        }
    }

    /// Leases a task to the worker. `run_us` is the function's mean run time, if it is known. Returns whether the task gets a free slot.
    pub(super) fn assign(&mut self, task: LeasedTask, run_us: Option<u64>, now: Instant) -> bool {
        let is_running = self.tasks() < self.places();
        self.requested = self.requested.saturating_sub(1);
        self.add_lease(task.attempt, task.owner, Some(task.call.function), run_us, is_running, now);
        self.batch.push(task);
        is_running
    }

    pub(super) fn add_lease(
        &mut self,
        attempt: Attempt,
        owner: Owner,
        function: Option<Uuid>,
        run_us: Option<u64>,
        is_running: bool,
        now: Instant,
    ) {
        if self.leases.is_empty() {
            self.last_seen = now;
        }
        self.assigned += 1;
        // A function that has never run may be slow, so charge its task the maximum total run time that may be assigned per slot.
        let cost_us =
            run_us.map_or(self.reserve.load_max_us(self.reserve.short_us()), |run_us| run_us + OVERHEAD_US);
        self.load_us += cost_us;
        let lease = Lease {
            owner,
            function,
            since: now,
            is_slow: false,
            slow_at: None,
            cost_us,
            order: self.assigned,
            is_running,
        };
        self.running += u32::from(is_running);
        if let Some(old) = self.leases.insert(attempt, lease) {
            self.load_us -= old.cost_us;
            self.running -= u32::from(old.is_running);
        }
    }

    /// Returns how many tasks the worker can have started at once.
    fn places(&self) -> u32 {
        self.info.as_ref().map_or(0, |info| info.slots).saturating_add(self.blocked)
    }

    /// Returns how many tasks are running, as opposed to prefetched.
    pub(crate) fn running_tasks(&self) -> u32 {
        self.tasks().min(self.places())
    }

    /// Returns how many prefetched tasks have started without the knowledge of their owners.
    pub(super) fn unreported_starts(&self) -> u32 {
        self.running_tasks().saturating_sub(self.running)
    }

    /// Marks the oldest prefetched tasks as running, one for each unreported start, and returns them.
    pub(super) fn start_oldest(&mut self) -> Vec<(Attempt, Owner)> {
        let count = self.unreported_starts();
        self.running += count;
        let mut prefetched: Vec<_> = self.leases.iter_mut().filter(|(_, lease)| !lease.is_running).collect();
        prefetched.sort_unstable_by_key(|(_, lease)| lease.order);
        let start = |(attempt, lease): (&Attempt, &mut Lease)| {
            lease.is_running = true;
            (*attempt, lease.owner)
        };
        prefetched.into_iter().take(count as usize).map(start).collect()
    }

    /// Takes back a task that has not been sent. In pull mode, the worker's count of requested tasks is restored, so that it gets another
    /// task instead.
    pub(super) fn withdraw(&mut self, attempt: Attempt) {
        self.batch.retain(|task| task.attempt != attempt);
        // The flag may have been set for this task's payload. The next batch that is sent updates it.
        self.is_congested = false;
        self.inputs_sent.take_if(|(sending, _)| *sending == attempt);
        self.end_lease(attempt);
        self.requested += u32::from(self.info.as_ref().is_some_and(|info| info.mode == WorkerMode::Pull));
    }

    pub(super) fn end_lease(&mut self, attempt: Attempt) -> Option<Lease> {
        let lease = self.leases.remove(&attempt)?;
        self.load_us -= lease.cost_us;
        self.running -= u32::from(lease.is_running);
        self.is_leaving &= self.active_tasks() > 0;
        self.is_full = false;
        Some(lease)
    }

    pub(super) fn owner_of(&self, attempt: Attempt) -> Option<Owner> {
        self.leases.get(&attempt).map(|lease| lease.owner)
    }

    /// Returns the ID of each running task, with that of its function if it is known.
    pub(super) fn running(&self) -> impl Iterator<Item = (Uuid, Option<Uuid>)> {
        let running = self.leases.iter().filter(|(_, lease)| lease.is_running);
        running.map(|(attempt, lease)| (attempt.task, lease.function))
    }

    pub(super) fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.leases.values()
    }

    pub(super) fn leases_mut(&mut self) -> impl Iterator<Item = (&Attempt, &mut Lease)> {
        self.leases.iter_mut()
    }

    pub(crate) fn has(&self, attempt: Attempt) -> bool {
        self.owner_of(attempt).is_some()
    }

    /// Returns the tasks that the worker may have started. Its other tasks wait behind these.
    pub(crate) fn oldest_tasks(&self) -> impl Iterator<Item = Uuid> {
        let mut tasks: Vec<_> =
            self.leases.iter().map(|(attempt, lease)| (lease.order, attempt.task)).collect();
        tasks.sort_unstable();
        let count = self.info.as_ref().map_or(0, |info| 2 * info.slots + self.blocked);
        tasks.into_iter().take(count as usize).map(|(_, task)| task)
    }

    /// Returns a lost worker's leases in the order of assignment, and how many tasks at the front of that list
    /// count as running.
    pub(super) fn into_leases(self) -> (Vec<(Attempt, Lease)>, usize) {
        let mut leases: Vec<_> = self.leases.into_iter().collect();
        leases.sort_unstable_by_key(|(_, lease)| lease.order);
        (leases, self.info.map_or(0, |info| 2 * info.slots as usize + self.blocked as usize))
    }
}

/// Returns the connection of the worker with the lowest load per slot, among those that meet `needs` and have room.
pub(super) fn least_loaded(
    workers: &BTreeMap<ConnId, Worker>,
    needs: Needs<'_>,
    run_us: Option<u64>,
) -> Option<ConnId> {
    let load = |worker: &Worker| {
        let slots = worker.info.as_ref().map_or(1, |info| info.slots.max(1));
        (worker.active_tasks() * 1000 / slots, worker.load_us / u64::from(slots))
    };
    let free = workers.values().filter(|worker| worker.room(run_us) > 0 && needs.are_met_by(&worker.kind));
    free.min_by_key(|worker| load(worker)).map(|worker| worker.conn)
}
