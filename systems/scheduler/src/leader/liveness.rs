//! Decides when an attempt (one execution of a job) is certain to have stopped, so that the job may start again.

use super::{Action, Leader, REPEAT_AFTER, Stamp};
use crate::job::{Job, JobState};
use crate::lease::{LEASE, WorkerTimeout};
use crate::message::Heartbeat;
use crate::state_machine::{JobStore, NODE_STOPPED};
use core::time::Duration;
use machine::Instant;
use std::collections::BTreeSet;

/// When a worker's process exits, its supervisor kills the worker's programs. The leader allows this much time for that before it reassigns
/// the jobs.
const KILL_WITHIN: Duration = Duration::from_millis(100);

impl Leader {
    /// Records that a worker's process no longer exists.
    pub(crate) fn on_exit(&mut self, now: Instant, worker: u16, boot_id: u64) {
        self.exited.insert(worker, (boot_id, now));
    }

    pub(crate) fn exited_at(&self, worker: u16, boot_id: u64) -> Option<Instant> {
        self.exited.get(&worker).filter(|(known, _)| *known == boot_id).map(|(_, at)| *at)
    }

    pub(super) fn report_dead_workers(&mut self, now: Instant, store: &JobStore, actions: &mut Vec<Action>) {
        for (number, worker) in self.workers.iter_mut().filter(|(_, worker)| !worker.is_reported_dead) {
            let boot_id = worker.heartbeat.boot_id;
            worker.is_reported_dead = self.exited.get(number).is_some_and(|(known, _)| *known == boot_id)
                || now.since(worker.heartbeat_at) >= LEASE;
            if worker.is_reported_dead
                && *number != self.me
                && store.stopping_position(*number, boot_id).is_none()
            {
                actions.push(Action::ReportDeadWorker);
            }
        }
    }

    /// Returns a reason if the job's last attempt has certainly stopped without its worker reporting it: the worker has restarted or
    /// exited, or its lease has ended. `number` is the worker's node ID.
    fn dead_reason(&self, now: Instant, job: &Job, number: u16, store: &JobStore) -> Option<String> {
        let worker = self.workers.get(&number);
        if worker.is_some_and(|worker| worker.heartbeat.boot_id != job.worker_boot_id) {
            return Some(format!("node-{number} has restarted and lost its jobs"));
        }
        if self.exited_at(number, job.worker_boot_id).is_some_and(|at| now.since(at) >= KILL_WITHIN) {
            return Some(format!("node-{number}: its connection ended, and its process has exited"));
        }
        // A worker that has sent no heartbeat to this leader may still hold a lease from the previous leader, so its silence is measured
        // from when this node became the leader.
        let silence = now.since(worker.map_or(self.since, |worker| worker.heartbeat_at));
        // The first comparison avoids parsing the options of every job in every step.
        let is_over =
            silence >= LEASE && silence >= timeout(job, number, store).lost_after(job.spec.options().grace());
        is_over.then(|| {
            format!("node-{number}: its lease ended: it sent no heartbeat for {} ms", silence.as_millis())
        })
    }

    /// Whether the job's last attempt was cancelled, and may still be running or in its grace period between SIGTERM and SIGKILL.
    pub(super) fn may_still_run(&self, now: Instant, job: &Job, store: &JobStore) -> bool {
        let Some(number) = job.worker.filter(|worker| !job.has_result_of((job.attempt, *worker))) else {
            return false;
        };
        let mut events = job.history.iter().filter(|event| event.attempt == job.attempt);
        let end = events.find(|event| !matches!(event.what.as_str(), "assigned" | "running"));
        let Some(cancel) = end.filter(|event| event.what == JobState::Cancelled.name()) else { return false };
        let has_stopped = self.workers.get(&number).is_some_and(|worker| {
            worker.heartbeat.applied >= cancel.index
                && !worker.heartbeat.attempts.contains(&(job.id, job.attempt))
        });
        !has_stopped && self.dead_reason(now, job, number, store).is_none()
    }

    /// Returns the schedules that have a cancelled job whose program is still in its grace period. If a new run of such a schedule replaces
    /// the cancelled run, the new run's jobs must wait until that program has stopped.
    pub(super) fn stopping_schedules<'a>(&self, now: Instant, store: &'a JobStore) -> BTreeSet<&'a str> {
        let attempts = self.workers.values().flat_map(|worker| &worker.heartbeat.attempts);
        let jobs = attempts.filter_map(|(id, _)| store.job(*id));
        jobs.filter(|job| job.state == JobState::Cancelled && self.may_still_run(now, job, store))
            .filter_map(|job| schedule_of(job, store))
            .collect()
    }

    /// Returns why the worker no longer has the job, or `None` if it still does.
    pub(super) fn lost_reason(
        &mut self,
        now: Instant,
        job: &Job,
        number: u16,
        store: &JobStore,
    ) -> Option<String> {
        if let Some(why) = self.dead_reason(now, job, number, store) {
            return Some(why);
        }
        let worker = self.workers.get(&number)?;
        let Heartbeat { boot_id, attempts, given_up, resources, .. } = &worker.heartbeat;
        if given_up.contains(&(job.id, job.attempt)) {
            if store.stopping_position(number, *boot_id).is_some() || self.is_stopping(number, *boot_id) {
                return Some(NODE_STOPPED.into());
            }
            return Some(format!(
                "node-{number} stopped the job because its lease ended without contact to a leader (--worker-timeout)"
            ));
        }
        // A worker with a full disk reports a CPU capacity of zero and starts no jobs, so its unstarted jobs are reclaimed. An
        // `at_most_once` job is not reclaimed, because the worker could still start it later.
        let will_start =
            job.state == JobState::Assigned && (resources.cpu_milli > 0 || job.spec.at_most_once);
        if will_start || attempts.contains(&(job.id, job.attempt)) {
            self.missing.remove(&job.id);
            return None;
        }
        // This heartbeat may predate the program's start. Only a later heartbeat proves that the attempt is missing.
        let first = Stamp { attempt: job.attempt, at: worker.heartbeat_at };
        let since = self.missing.entry(job.id).or_insert(first);
        if since.attempt != job.attempt {
            *since = first;
        }
        (worker.heartbeat_at.since(since.at) >= 2 * REPEAT_AFTER)
            .then(|| format!("node-{number} no longer has the job"))
    }
}

/// Returns the timeout of a job's last attempt. A node is removed only after its jobs have ended or have been cancelled, and the operator
/// must then switch it off. The long timeout of such an attempt therefore need not delay the job's next attempt.
fn timeout(job: &Job, worker: u16, store: &JobStore) -> WorkerTimeout {
    let members = &store.topics.members;
    let is_removed = members.version > 0 && members.get(worker).is_none();
    if is_removed { WorkerTimeout::MIN } else { store.timeout_of(job) }
}

/// Returns the name of a job's run. If a schedule started the run, this is the schedule's full name (`FILE:SCHEDULE`).
pub(super) fn schedule_of<'a>(job: &Job, store: &'a JobStore) -> Option<&'a str> {
    store.run(store.array_or_self(job).run()?).map(|run| run.name.as_str())
}
