//! Decides how long ended jobs are stored, and bounds the size of the store. A *run* is a set of jobs that were started together, and an
//! *array* is a job that creates one job (an *element*) for each index.
//!
//! An ended job is in one of four classes. Each has its own limits, so that no class can displace another:
//!
//! - A *pinned* job cannot be removed. A job is pinned if it is an element of an array, or belongs to an unfinished run. A job is
//!   also pinned while it has a dependent that might still be executed. Pinning one job of a run pins all jobs of that run.
//! - The jobs of a *failed run* are kept a week longer than others, so that someone can inspect and retry them.
//! - The *latest runs* of each definition are kept for over a year.
//! - All other jobs are *ordinary*, and expire after the result TTL.

use super::runs::RunState;
use super::{JobStore, Rejection, Reply, UNFINISHED_MAX};
use crate::job::{Job, JobId, JobResult, JobSpec};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// At most this many ordinary jobs are kept, and as many jobs of failed runs and of latest runs. Beyond a limit, the oldest jobs of
/// that class are removed.
const ENDED_MAX: usize = 50_000;

/// The approximate maximum size of unfinished and ordinary jobs, in bytes. The oldest ended jobs are removed to stay
/// within it.
const BYTES_MAX: usize = 512 << 20;

/// Nodes reject new jobs while unfinished jobs use at least this many bytes. This leaves the rest of `BYTES_MAX` for results. For
/// `Change::Submitted`, the API enforces this limit, and the state machine does not. A log may have been written by a release
/// without this limit, and its replay must accept the same jobs.
pub(crate) const UNFINISHED_BYTES_MAX: usize = BYTES_MAX / 2;

/// How much longer than the result TTL a failed run is kept.
const FAILED_RUN_EXTRA_MS: u64 = 7 * 24 * 3600 * 1000;

/// How much longer than the result TTL the latest runs are kept. It covers a yearly job.
const LATEST_RUN_EXTRA_MS: u64 = 400 * 24 * 3600 * 1000;

/// The approximate maximum size of failed runs, and also of latest runs, in bytes. The oldest are removed.
const FAILED_RUN_BYTES_MAX: usize = 256 << 20;

/// When pinned jobs exceed this many bytes, ended arrays are removed early. If there is no ended array to remove, each further result of a
/// pinned job is cut down to the end of its output. If pinned jobs reach twice this size, new runs, arrays and dependent jobs are refused.
pub(super) const PINNED_BYTES_MAX: usize = 512 << 20;

/// A new array is refused if the unfinished arrays would take more than this many bytes once all their elements are stored. The
/// estimate does not include output.
const PLANNED_BYTES_MAX: usize = 512 << 20;

/// Expired arrays are removed gradually: this many elements after each log entry, and `SWEPT_PER_PURGE` more for a purge entry.
/// Removing a whole array at once could stall the leader for long enough to cause an election.
const SWEPT_PER_ENTRY: usize = 16;
const SWEPT_PER_PURGE: usize = 10_000;

/// The removable jobs of one class, ordered by the time at which their TTL began.
#[derive(Clone, Debug, Default)]
struct Expiring {
    jobs: BTreeSet<(u64, JobId)>,
    bytes: usize,
}

impl Expiring {
    /// Returns the oldest job if it has expired or a limit is exceeded.
    fn victim(&self, before_ms: u64, bytes_max: usize) -> Option<JobId> {
        let (since_ms, id) = *self.jobs.first()?;
        (since_ms < before_ms || self.jobs.len() > ENDED_MAX || self.bytes > bytes_max).then_some(id)
    }
}

#[derive(Clone, Copy)]
enum Class {
    Ordinary,
    FailedRun,
    LatestRun,
}

/// Indexes of the ended jobs. They are derived from the jobs and the runs.
#[derive(Clone, Debug, Default)]
pub(super) struct Retention {
    ordinary: Expiring,
    failed_runs: Expiring,
    latest_runs: Expiring,
    pinned_bytes: usize,
    /// The removable jobs that are arrays.
    arrays: BTreeSet<(u64, JobId)>,
    /// The number of dependent jobs that pin each run, by run ID. A job that belongs to no run is listed under its own ID.
    pins: BTreeMap<JobId, u32>,
}

impl Retention {
    pub(super) fn bytes(&self) -> usize {
        self.ordinary.bytes + self.failed_runs.bytes + self.latest_runs.bytes + self.pinned_bytes
    }
}

impl JobStore {
    /// Returns an error unless the store has room for all of these jobs.
    pub(super) fn check_room<'a>(&self, specs: impl IntoIterator<Item = &'a JobSpec>) -> Result<(), Reply> {
        let mut count = self.unfinished_count();
        let mut bytes = self.unfinished_bytes();
        let mut planned_bytes = 0;
        for spec in specs {
            count += 1;
            bytes += spec.approximate_bytes();
            if let Some(indexes) = spec.options().array {
                planned_bytes += indexes.count() * spec.idle_element(JobId(0)).approximate_bytes();
            }
        }
        let (what, limit) = if count > UNFINISHED_MAX {
            return Err(Rejection::Full.into());
        } else if bytes > UNFINISHED_BYTES_MAX {
            ("queued and running jobs", UNFINISHED_BYTES_MAX)
        } else if planned_bytes > 0 && self.planned_bytes + planned_bytes > PLANNED_BYTES_MAX {
            ("unfinished arrays", PLANNED_BYTES_MAX)
        } else if self.retention.pinned_bytes > 2 * PINNED_BYTES_MAX && self.retention.arrays.is_empty() {
            ("the results that other jobs still need", 2 * PINNED_BYTES_MAX)
        } else {
            return Ok(());
        };
        Err(Reply::error(429, format!("{what} would take more than {} MiB; try again later", limit >> 20)))
    }

    /// Returns the time at which an ended job's TTL begins, and its class. Returns `None` if the job is pinned.
    fn expiry(&self, job: &Job) -> Option<(u64, Class)> {
        let run = job.run();
        if job.element().is_some() || self.retention.pins.contains_key(&run.unwrap_or(job.id)) {
            return None;
        }
        match run.and_then(|id| self.run(id)) {
            Some(run) if run.is_latest => Some((run.ended_ms? + LATEST_RUN_EXTRA_MS, Class::LatestRun)),
            Some(run) if run.state == RunState::Failed => {
                Some((run.ended_ms? + FAILED_RUN_EXTRA_MS, Class::FailedRun))
            }
            Some(run) => Some((run.ended_ms?, Class::Ordinary)),
            None => Some((job.ended_ms, Class::Ordinary)),
        }
    }

    /// Adds an ended job to the index of its class, or removes it.
    pub(super) fn index_ended(&mut self, job: &Job, is_added: bool) {
        let bytes = job.approximate_bytes();
        let adjust = |total: &mut usize| if is_added { *total += bytes } else { *total -= bytes };
        let Some((since_ms, class)) = self.expiry(job) else {
            return adjust(&mut self.retention.pinned_bytes);
        };
        let key = (since_ms, job.id);
        let update = |set: &mut BTreeSet<_>| if is_added { set.insert(key) } else { set.remove(&key) };
        if self.array(job.id).is_some() {
            update(&mut self.retention.arrays);
        }
        let class = match class {
            Class::Ordinary => &mut self.retention.ordinary,
            Class::FailedRun => &mut self.retention.failed_runs,
            Class::LatestRun => &mut self.retention.latest_runs,
        };
        adjust(&mut class.bytes);
        assert!(update(&mut class.jobs), "job {} changed its class without being reindexed", job.id);
    }

    /// Returns the ID and the jobs of the run that contains this job. A job that is in no run is treated as a run that contains
    /// only this job and has the job's ID.
    fn unit_of(&self, id: JobId) -> (JobId, Arc<[JobId]>) {
        let run = self.job(id).and_then(|job| self.run(job.run()?));
        run.map_or_else(|| (id, [id].into()), |run| (run.id, Arc::clone(&run.jobs)))
    }

    /// Adds `amount` to the number of dependents that pin a job. A pin covers the job's whole run.
    pub(super) fn pin(&mut self, id: JobId, amount: i32) {
        let (unit, jobs) = self.unit_of(id);
        let before = self.retention.pins.get(&unit).copied().unwrap_or(0);
        let after = before.checked_add_signed(amount).expect("only a pinned job is unpinned");
        let affected = if before == 0 || after == 0 { &jobs[..] } else { &[] };
        self.reindex(affected, |store| match after {
            0 => store.retention.pins.remove(&unit),
            _ => store.retention.pins.insert(unit, after),
        });
    }

    /// Makes room for a job's result. Returns a shortened result if the job will be pinned and there is no room.
    pub(super) fn fit_result(&mut self, id: JobId, result: &JobResult) -> Option<JobResult> {
        if self.retention.pinned_bytes <= PINNED_BYTES_MAX || self.expiry(self.job(id)?).is_some() {
            return None;
        }
        if self.topics.arrays.expired.is_empty() {
            let Some(&(_, oldest)) = self.retention.arrays.first() else { return Some(result.shortened()) };
            self.remove_unit(oldest);
        }
        // Removing an element frees at least 1 KiB, so remove one element for each KiB of the result.
        self.sweep(result.text_bytes() >> 10);
        None
    }

    /// Returns the earliest time at which the TTL of a removable job began, in Unix milliseconds. Returns 0 while elements of
    /// expired arrays remain, so that the leader proposes another purge.
    pub(crate) fn oldest_end_ms(&self) -> Option<u64> {
        let classes = [&self.retention.ordinary, &self.retention.failed_runs, &self.retention.latest_runs];
        let times = classes.into_iter().filter_map(|class| Some(class.jobs.first()?.0));
        times.chain(self.topics.arrays.expired.first().map(|_| 0)).min()
    }

    /// Removes the jobs whose TTL began before `before_ms`, and further jobs until the store is within its limits.
    pub(super) fn purge(&mut self, before_ms: u64) {
        let room = BYTES_MAX.saturating_sub(self.unfinished_bytes());
        while let Some(id) = (self.retention.ordinary.victim(before_ms, room))
            .or_else(|| self.retention.failed_runs.victim(before_ms, FAILED_RUN_BYTES_MAX))
            .or_else(|| self.retention.latest_runs.victim(before_ms, FAILED_RUN_BYTES_MAX))
        {
            self.remove_unit(id);
        }
        self.sweep(if before_ms == 0 { SWEPT_PER_ENTRY } else { SWEPT_PER_PURGE });
    }

    /// Removes a job together with the rest of its run.
    fn remove_unit(&mut self, id: JobId) {
        let (unit, jobs) = self.unit_of(id);
        jobs.iter().for_each(|job| self.remove(*job));
        if unit != id {
            self.topics.runs.remove(unit);
        }
    }

    /// Removes up to `budget` elements of expired arrays.
    fn sweep(&mut self, mut budget: usize) {
        while let Some(&array) = self.topics.arrays.expired.first().filter(|_| budget > 0) {
            budget -= self.sweep_array(array, budget);
        }
    }

    /// Removes up to `budget` elements of an expired array, and returns their number.
    pub(super) fn sweep_array(&mut self, array: JobId, budget: usize) -> usize {
        let elements: Vec<JobId> = self.elements(array).take(budget).map(|job| job.id).collect();
        elements.iter().for_each(|element| self.remove(*element));
        if elements.len() < budget {
            self.topics.arrays.remove(array);
        }
        elements.len()
    }
}
