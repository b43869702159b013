//! The leader's logic. It assigns waiting jobs to workers, asks workers to run their jobs, and reclaims the jobs of
//! lost workers.
//!
//! The leader bases its decisions on the job store and on heartbeats, and proposes every decision as a change. If the leader dies, its
//! successor therefore needs none of its private state.
//!
//! The job store does not reflect a proposal until it is committed. The leader remembers each proposal until it takes
//! effect, or until a timeout shows that it was lost.

mod liveness;
mod overlap;
mod placement;
mod reservation;
mod shares;
#[cfg(test)]
mod tests;
mod worker_status;

pub(crate) use placement::{Candidate, exclude_leader, waiting_reason};
pub(crate) use shares::Shares;

use crate::job::{Demand, Job, JobId, JobState, Size, TIMEOUT_MAX};
use crate::lease::{Confirmations, LEASE};
use crate::message::Heartbeat;
use crate::state_machine::hung::HungJobs;
use crate::state_machine::{Change, JobStore, Origin};
use core::time::Duration;
use machine::{Instant, Now, Rng};
use reservation::{HeldJob, RESERVE_AFTER, Reservations};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use worker_status::WorkerStatus;

/// The maximum number of uncommitted assignments. At this limit, the leader assigns no more jobs until some assignments have been
/// committed. The number is large enough for a batch of assignments to fill one disk write.
const ASSIGNING_MAX: usize = 1024;

/// In one pass over the queue, the leader skips up to this many unplaceable jobs one by one. After that, each further unplaceable job makes
/// the leader skip all jobs with the same *demand* (size and required labels) at once. Unplaceable jobs therefore never block the jobs
/// behind them.
const SKIPPED_MAX: usize = 64;

/// A proposal or message that has had no effect is repeated after this interval.
const REPEAT_AFTER: Duration = Duration::from_millis(600);

/// The interval between checks for expired results is the result TTL, clamped to this range.
const PURGE_EVERY: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(10)];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Propose(Change),
    /// Send `worker` a `Message::RunJob` with these fields.
    RunJob {
        worker: u16,
        id: JobId,
        attempt: u32,
        index: u64,
        boot_id: u64,
    },
    ReportDeadWorker,
}

/// An attempt number with a timestamp, such as the time of a proposal for that attempt.
#[derive(Clone, Copy, Debug)]
struct Stamp {
    attempt: u32,
    at: Instant,
}

#[derive(Clone, Copy, Debug)]
struct PendingAssignment {
    worker: u16,
    proposed: Stamp,
    size: Size,
}

/// The state that a node keeps while it is the leader. It is reset for each term.
#[derive(Debug)]
pub(crate) struct Leader {
    since: Instant,
    rng: Rng,
    me: u16,
    workers: BTreeMap<u16, WorkerStatus>,
    /// The workers whose process has exited, each with its boot ID and the time at which the exit was noticed. A *boot ID* identifies one
    /// start of a node's process.
    exited: BTreeMap<u16, (u64, Instant)>,
    pub(crate) confirmations: Confirmations,
    /// Whether assignments are not durable at present, so that a job with `at_most_once` must wait.
    pub(crate) may_forget: bool,
    /// Identifies the proposals that are in the log but have not been applied yet. Nodes resend a proposal that is slow to commit. This set
    /// keeps the duplicates out of the log, where they would slow commits down further.
    pub(crate) proposed: BTreeSet<Origin>,
    /// Workers that have announced their shutdown, with their boot IDs. The job store shows a shutdown only once the announcement is
    /// committed. Without this set, the leader could assign a job to the worker in the meantime, and that job would never start.
    stopping: BTreeSet<(u16, u64)>,
    assigning: BTreeMap<JobId, PendingAssignment>,
    /// For each job whose worker is lost, when the leader proposed `Change::WorkerLost`.
    taking_back: BTreeMap<JobId, Stamp>,
    /// When each job's worker was last asked to run it.
    run_sent: BTreeMap<JobId, Stamp>,
    /// When each job was first missing from the heartbeats of the worker that should be running it.
    missing: BTreeMap<JobId, Stamp>,
    /// For each job that failed or lost its worker, the time at which it may be tried again.
    backing_off: BTreeMap<JobId, Stamp>,
    /// For each demand, the time since which its jobs have been skipped. A demand is skipped when no worker
    /// has room for it, although some worker still has room for smaller jobs.
    passed_since: BTreeMap<Demand, Instant>,
    /// The jobs that hang, and the time of the next search for them.
    pub(crate) hung: Arc<HungJobs>,
    pub(crate) search_hung_at: Instant,
    purge_at: Instant,
    /// This is false after a step of the cluster's time, which can make new results look old.
    pub(crate) are_ages_known: bool,
    /// The last value of the job store's clock, in Unix milliseconds, and the time at which this leader first saw that value.
    store_clock: (u64, Instant),
}

impl Leader {
    pub(crate) fn new(me: u16, now: Instant, rng: Rng) -> Self {
        Self {
            since: now,
            rng,
            me,
            workers: BTreeMap::new(),
            exited: BTreeMap::new(),
            confirmations: Confirmations::default(),
            may_forget: false,
            proposed: BTreeSet::new(),
            stopping: BTreeSet::new(),
            assigning: BTreeMap::new(),
            taking_back: BTreeMap::new(),
            run_sent: BTreeMap::new(),
            missing: BTreeMap::new(),
            backing_off: BTreeMap::new(),
            passed_since: BTreeMap::new(),
            hung: Arc::default(),
            search_hung_at: now,
            purge_at: now,
            are_ages_known: true,
            store_clock: (0, now),
        }
    }

    /// Records a heartbeat from a worker, which may be this node itself.
    pub(crate) fn on_heartbeat(&mut self, now: Instant, worker: u16, heartbeat: Heartbeat) {
        self.workers.insert(worker, WorkerStatus::new(now, heartbeat));
    }

    /// Records that a worker is shutting down, so that no more jobs are assigned to it.
    pub(crate) fn on_stopping(&mut self, worker: u16, boot_id: u64) {
        self.stopping.insert((worker, boot_id));
    }

    pub(crate) fn is_stopping(&self, worker: u16, boot_id: u64) -> bool {
        self.stopping.contains(&(worker, boot_id))
    }

    /// Returns the actions that are due. `takes_jobs` returns whether a worker may get more jobs, which requires that
    /// the worker is not shutting down and that this node can reach it. Heartbeats do not prove that the worker is
    /// reachable, because they arrive on a different connection from the one on which this node sends.
    pub(crate) fn step(
        &mut self,
        clocks: Now,
        store: &JobStore,
        takes_jobs: impl Fn(u16) -> bool,
        result_ttl: Duration,
    ) -> Vec<Action> {
        let now = clocks.at;
        let mut actions = Vec::new();
        self.report_dead_workers(now, store, &mut actions);
        for job in store.with_workers() {
            self.check_assigned(now, job, store, &mut actions);
        }
        let is_current = |id: &JobId, stamp: &mut Stamp| {
            store.job(*id).is_some_and(|job| job.state.is_with_worker() && job.attempt == stamp.attempt)
        };
        self.run_sent.retain(is_current);
        self.missing.retain(is_current);
        self.taking_back.retain(is_current);
        self.assigning.retain(|id, pending| {
            let is_waiting = store.job(*id).is_some_and(|job| {
                job.state == JobState::Accepted && job.attempt + 1 == pending.proposed.attempt
            });
            is_waiting && now.since(pending.proposed.at) < REPEAT_AFTER
        });
        self.assign_waiting(clocks, store, takes_jobs, &mut actions);
        self.purge(now, store, result_ttl, &mut actions);
        actions
    }

    /// Asks a job's worker to run the job if it has not started yet, or reclaims the job if the worker is lost.
    fn check_assigned(&mut self, now: Instant, job: &Job, store: &JobStore, actions: &mut Vec<Action>) {
        let Some(number) = job.worker else { return };
        let stamp = Stamp { attempt: job.attempt, at: now };
        if let Some(why) = self.lost_reason(now, job, number, store) {
            let before = self.taking_back.get(&job.id);
            if before.is_none_or(|it| it.attempt != job.attempt || now.since(it.at) >= REPEAT_AFTER) {
                self.taking_back.insert(job.id, stamp);
                actions.push(Action::Propose(Change::WorkerLost { id: job.id, attempt: job.attempt, why }));
            }
            return;
        }
        let Some(worker) = self.workers.get(&number) else { return };
        let has_it = worker.heartbeat.attempts.contains(&(job.id, job.attempt));
        let before = self.run_sent.get(&job.id).filter(|before| before.attempt == job.attempt);
        let is_due = before.is_none_or(|before| !has_it && now.since(before.at) >= REPEAT_AFTER);
        if job.state == JobState::Assigned && is_due {
            self.run_sent.insert(job.id, stamp);
            actions.push(Action::RunJob {
                worker: number,
                id: job.id,
                attempt: job.attempt,
                index: job.assigned_index,
                boot_id: job.worker_boot_id,
            });
        }
    }

    fn assign_waiting(
        &mut self,
        clocks: Now,
        store: &JobStore,
        takes_jobs: impl Fn(u16) -> bool,
        actions: &mut Vec<Action>,
    ) {
        let now = clocks.at;
        self.backing_off.retain(|id, until| {
            store.job(*id).is_some_and(|job| job.state == JobState::Accepted && job.attempt == until.attempt)
        });
        if store.counts().waiting == self.assigning.len() {
            self.passed_since.clear();
            return;
        }
        let mut workers = self.candidates(now, store, takes_jobs);
        let hung = Arc::clone(&self.hung);
        let may_fit_anyway = |demand: &Demand| demand.is_of_run || demand.size.cpu_milli == 0;
        let needs_room = hung.is_empty() && !store.waiting_demands().any(may_fit_anyway);
        let is_full = |workers: &[Candidate]| needs_room && workers.iter().all(Candidate::is_full);
        if is_full(&workers) {
            return;
        }
        let mut shares = Shares::new(store, &hung);
        for (id, pending) in &self.assigning {
            store.job(*id).into_iter().for_each(|job| shares.add(job, pending.worker));
        }
        let (mut skipped, mut reservations) = (0, Reservations::default());
        let passed_before = core::mem::take(&mut self.passed_since);
        let stopping = self.stopping_schedules(now, store);
        let profiles = &store.topics.workers;
        let mut waiting =
            store.waiting_that(|demand| workers.iter().any(|each| each.suits(demand, profiles)));
        while let Some(job) = waiting.next().and_then(|id| store.job(id)) {
            if is_full(&workers) || self.assigning.len() >= ASSIGNING_MAX {
                break;
            }
            if self.assigning.contains_key(&job.id)
                || (self.may_forget && job.spec.at_most_once)
                || self.is_backing_off(clocks, job)
                || self.may_still_run(now, job, store)
                || shares.overlaps(job)
                || liveness::schedule_of(job, store).is_some_and(|name| stopping.contains(name))
            {
                continue;
            }
            let demand = job.spec.demand();
            let size = demand.size;
            let mut eligible = placement::eligible(&demand, &workers, profiles, self.me);
            eligible.retain(|each| shares.allow(job, each));
            let has_room = |workers: &[Candidate]| workers.iter().any(|each| each.has_room_for(size));
            if !has_room(&eligible) {
                eligible.iter_mut().for_each(|each| shares.lend(job, each));
            }
            if !has_room(&eligible) {
                // A job that waits for its own runs must not hold up other jobs of its size, or reserve a worker.
                if eligible.is_empty() || shares.is_hung(job) {
                    continue;
                }
                let since = passed_before.get(&demand).copied().unwrap_or(now);
                self.passed_since.insert(demand, since);
                if now.since(since) >= RESERVE_AFTER && skipped < SKIPPED_MAX {
                    reservations.reserve(size, &eligible, self.held_jobs(now, store, &shares));
                }
                waiting.skip_demand();
            }
            eligible.retain(|each| reservations.allow(&job.spec, shares.is_hung(job), each.worker));
            match placement::choose(&job.spec, &eligible, &mut self.rng) {
                Some(choice) => {
                    shares.add(job, choice.0);
                    actions.push(self.assign(now, job, choice, &mut workers));
                }
                None if skipped < SKIPPED_MAX => skipped += 1,
                None => waiting.skip_demand(),
            }
        }
    }

    /// Assigns a job to the chosen worker, and adds the job's declared resources to that worker's entry in `workers`.
    fn assign(
        &mut self,
        now: Instant,
        job: &Job,
        (worker, why): (u16, String),
        workers: &mut [Candidate],
    ) -> Action {
        let size = job.spec.size();
        let chosen = workers
            .iter_mut()
            .find(|each| each.worker == worker)
            .expect("the chosen worker is among the candidates");
        chosen.add(size);
        let (id, attempt) = (job.id, job.attempt + 1);
        let proposed = Stamp { attempt, at: now };
        self.assigning.insert(id, PendingAssignment { worker, proposed, size });
        let boot_id = self.workers.get(&worker).map_or(0, |worker| worker.heartbeat.boot_id);
        Action::Propose(Change::Assigned { id, attempt, worker, boot_id, why })
    }

    /// Returns the jobs that workers hold, except those that hang or may never end. This leader does not know how long the jobs started by
    /// a previous leader have been running, so it assumes that they have just begun.
    fn held_jobs(&self, now: Instant, store: &JobStore, shares: &Shares<'_>) -> Vec<HeldJob> {
        let assigned = store.with_workers().filter_map(|job| Some((job, job.worker?)));
        let assigning = self.assigning.iter().filter_map(|(id, each)| Some((store.job(*id)?, each.worker)));
        let held =
            assigned.chain(assigning).filter(|(job, _)| !shares.is_hung(job)).filter_map(|(job, worker)| {
                let ran = self.run_sent.get(&job.id).map_or(Duration::ZERO, |sent| now.since(sent.at));
                let left = job.spec.time_limit().map_or(TIMEOUT_MAX, |limit| limit.saturating_sub(ran));
                (!job.spec.is_long(ran)).then(|| HeldJob { left, worker, size: job.spec.size() })
            });
        held.collect()
    }

    /// Whether a job is still in its backoff after a lost worker or a failure. The wall clock can jump, so only the
    /// first call for a job relies on it. That call computes the remaining wait, caps it at the full backoff, and
    /// stores a deadline on this node's monotonic clock.
    fn is_backing_off(&mut self, clocks: Now, job: &Job) -> bool {
        let back_off = job.back_off();
        if back_off.is_zero() {
            return false;
        }
        let left = Duration::from_millis(job.not_before_ms.saturating_sub(clocks.wall.millis()));
        let until = Stamp { attempt: job.attempt, at: clocks.at + left.min(back_off) };
        clocks.at < self.backing_off.entry(job.id).or_insert(until).at
    }

    /// Returns the workers that may get jobs, with their current load. The leader itself is included only if it may be needed: no other
    /// worker is as large, a worker has a full disk, or a waiting job requires labels.
    fn candidates(&self, now: Instant, store: &JobStore, takes_jobs: impl Fn(u16) -> bool) -> Vec<Candidate> {
        let is_candidate = |number: &u16, worker: &WorkerStatus| {
            let is_stopping = self.is_stopping(*number, worker.heartbeat.boot_id);
            worker.is_available(now) && !is_stopping && takes_jobs(*number)
        };
        // A new leader has not received the other workers' heartbeats yet, so it waits for one lease period before it
        // assigns jobs to itself.
        let knows_all = now.since(self.since) >= LEASE;
        let mut found: BTreeMap<u16, Candidate> = BTreeMap::new();
        for (number, worker) in &self.workers {
            if is_candidate(number, worker) && (*number != self.me || knows_all) {
                found.insert(*number, Candidate::new(*number, worker.heartbeat.resources));
            }
        }
        let assigned = store.with_workers().filter_map(|job| Some((job.worker?, job.spec.size())));
        let assigning = self.assigning.values().map(|each| (each.worker, each.size));
        for (worker, size) in assigned.chain(assigning) {
            if let Some(candidate) = found.get_mut(&worker) {
                candidate.add(size);
            }
        }
        let has_full_disk = found.keys().any(|worker| store.topics.workers.is_disk_low(*worker));
        let mut found = found.into_values().collect();
        if !has_full_disk && store.waiting_demands().all(|demand| demand.labels.is_empty()) {
            exclude_leader(&mut found, self.me);
        }
        found
    }

    /// Periodically proposes the removal of expired results.
    fn purge(&mut self, now: Instant, store: &JobStore, result_ttl: Duration, actions: &mut Vec<Action>) {
        if now < self.purge_at {
            return;
        }
        self.purge_at = now + result_ttl.clamp(PURGE_EVERY[0], PURGE_EVERY[1]);
        // The store's clock advances only with log entries, but results must also expire in an idle cluster.
        if self.store_clock.0 != store.now_ms() {
            self.store_clock = (store.now_ms(), now);
        }
        let now_ms = store.now_ms() + now.since(self.store_clock.1).as_millis() as u64;
        let before_ms = now_ms.saturating_sub(result_ttl.as_millis() as u64);
        if self.are_ages_known && store.oldest_end_ms().is_some_and(|oldest| oldest < before_ms) {
            actions.push(Action::Propose(Change::Purged { before_ms }));
        }
    }
}
