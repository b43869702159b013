//! The store of all jobs. It indexes them by queue order, by end time, and by the order in which they were accepted.

use super::queue::{Fitting, Queue};
use super::transitions::AppliedEntry;
use super::{ApplyResult, Change, Entry, Rejection, UNFINISHED_MAX};
use crate::job::{Job, JobId, JobSpec, Size};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of ended jobs. The oldest are removed.
const ENDED_MAX: usize = 50_000;

/// The approximate maximum size of all jobs, in bytes. The oldest ended jobs are removed to stay within it.
const BYTES_MAX: usize = 512 << 20;

/// Nodes reject new jobs while unfinished jobs use at least this many bytes. This leaves the rest of `BYTES_MAX` for
/// results. This limit is enforced by the API and not by the state machine, because the state machine must still accept
/// every job when it replays a log that was written without this limit.
pub(crate) const UNFINISHED_BYTES_MAX: usize = BYTES_MAX / 2;

/// The maximum bytes of output from earlier attempts. The output of the oldest jobs is dropped first. This limit is
/// separate from `BYTES_MAX`, so that jobs that fail repeatedly do not displace results.
const EARLIER_OUTPUT_BYTES_MAX: usize = 64 << 20;

/// All jobs. [`apply`](Self::apply) is the only way to change them.
#[derive(Clone, Debug, Default)]
pub struct JobStore {
    /// The jobs are shared with any snapshot in progress, and are copied on write.
    pub(super) jobs: BTreeMap<JobId, Arc<Job>>,
    waiting: Queue,
    with_workers: BTreeSet<JobId>,
    /// Ended jobs, oldest end first.
    ended: BTreeSet<(u64, JobId)>,
    /// All jobs, by the index of the entry that accepted them.
    accepted: BTreeMap<u64, JobId>,
    applied: u64,
    now_ms: u64,
    bytes: usize,
    unfinished_bytes: usize,
    /// The jobs that have output from earlier attempts, by the index of the entry that accepted them.
    with_earlier_output: BTreeMap<u64, JobId>,
    earlier_output_bytes: usize,
    late: u64,
    /// The nodes that are shutting down and their boot IDs, in order of announcement. Snapshots omit this list, because
    /// no change to a job depends on it. A leader that has lost the list learns of a shutdown again when the stopping
    /// node returns a job.
    stopping: Vec<(u16, u64)>,
}

/// The number of jobs in each stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    pub waiting: usize,
    pub with_workers: usize,
    pub ended: usize,
}

impl JobStore {
    /// Rebuilds the store from a snapshot that was taken after the entry at `applied`.
    pub(super) fn restore(applied: u64, now_ms: u64, jobs: impl IntoIterator<Item = Job>) -> Self {
        let mut store = Self { applied, now_ms, ..Self::default() };
        for job in jobs {
            let latest = job.history.iter().map(|event| event.at_ms).max();
            store.now_ms = store.now_ms.max(latest.unwrap_or_default());
            store.late += job.late_results().count() as u64;
            store.insert(job);
        }
        store
    }

    #[must_use]
    pub fn job(&self, id: JobId) -> Option<&Job> {
        self.jobs.get(&id).map(Arc::as_ref)
    }

    /// Returns all jobs, newest first.
    pub fn newest(&self) -> impl Iterator<Item = &Job> {
        self.accepted.values().rev().filter_map(|id| self.job(*id))
    }

    /// Returns the jobs that are waiting for a worker, in order of acceptance.
    pub fn waiting(&self) -> impl Iterator<Item = &Job> {
        self.waiting.iter().filter_map(|id| self.job(id))
    }

    /// Returns the IDs of the waiting jobs whose size satisfies `fits`.
    pub(crate) fn waiting_that(&self, fits: impl Fn(Size) -> bool) -> Fitting<'_> {
        self.waiting.fitting(fits)
    }

    /// Returns the distinct sizes of the waiting jobs.
    pub(crate) fn waiting_sizes(&self) -> impl Iterator<Item = Size> {
        self.waiting.sizes()
    }

    /// Returns the jobs that are assigned or running.
    pub fn with_workers(&self) -> impl Iterator<Item = &Job> {
        self.with_workers.iter().filter_map(|id| self.job(*id))
    }

    #[must_use]
    pub fn counts(&self) -> Counts {
        Counts { waiting: self.waiting.len(), with_workers: self.with_workers.len(), ended: self.ended.len() }
    }

    /// Returns the total number of jobs.
    #[must_use]
    pub fn count(&self) -> usize {
        self.jobs.len()
    }

    /// Returns the number of late results received.
    pub(crate) fn late(&self) -> u64 {
        self.late
    }

    /// The index of the last entry applied.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the latest timestamp of any entry, in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns the earliest end time of any stored job, in Unix milliseconds.
    pub(crate) fn oldest_end_ms(&self) -> Option<u64> {
        self.ended.first().map(|(at, _)| *at)
    }

    /// Returns a node's position in the shutdown order, or `None` if it is not shutting down or has restarted since.
    pub(crate) fn stopping_position(&self, node: u16, boot_id: u64) -> Option<usize> {
        self.stopping.iter().position(|known| *known == (node, boot_id))
    }

    /// Approximate bytes of all jobs.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the approximate bytes of unfinished jobs.
    pub(crate) fn unfinished_bytes(&self) -> usize {
        self.unfinished_bytes
    }

    /// Applies the entry at `index`. Entries must be applied in order, and only once.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> ApplyResult {
        debug_assert!(index > self.applied, "entry {index} after {}", self.applied);
        self.applied = index;
        self.now_ms = self.now_ms.max(entry.at_ms);
        let at = AppliedEntry { index, at_ms: self.now_ms };
        let result = match &entry.change {
            Change::Submitted { key, spec } => self.submit(at, key, spec),
            Change::Assigned { id, attempt, worker, boot_id, why } => {
                self.change(*id, |job| job.assign(at, *attempt, (*worker, *boot_id), why))
            }
            Change::Started { id, attempt, worker, pid } => {
                self.change(*id, |job| job.start(at, (*attempt, *worker), *pid))
            }
            Change::Ended { id, attempt, worker, result } => {
                self.change(*id, |job| job.end(at, (*attempt, *worker), result))
            }
            Change::WorkerLost { id, attempt, why } => {
                self.change(*id, |job| job.lose_worker(at, *attempt, why))
            }
            Change::Cancelled { id } => self.change(*id, |job| job.cancel(at)),
            Change::Retried { id, attempt } => self.change(*id, |job| job.retry(at, *attempt)),
            Change::Purged { before_ms } => {
                self.purge(*before_ms);
                ApplyResult::Purged
            }
            Change::Returned { id, attempt, worker } => {
                self.change(*id, |job| job.give_back(at, (*attempt, *worker)))
            }
            Change::Stopping { node, boot_id } => {
                self.add_stopping(*node, *boot_id);
                ApplyResult::Stale
            }
        };
        self.late += u64::from(matches!(result, ApplyResult::LateResult(_)));
        self.purge(0);
        self.limit_earlier_output();
        result
    }

    fn add_stopping(&mut self, node: u16, boot_id: u64) {
        if self.stopping_position(node, boot_id).is_none() {
            self.stopping.retain(|(known, _)| *known != node);
            self.stopping.push((node, boot_id));
        }
    }

    fn submit(&mut self, at: AppliedEntry, key: &str, spec: &JobSpec) -> ApplyResult {
        let id = JobId::from_key(key);
        if let Some(job) = self.jobs.get(&id) {
            return match job.key == key && job.spec.is_same(spec) {
                true => ApplyResult::AlreadyDone(id),
                false => ApplyResult::Rejected(Rejection::KeyInUse),
            };
        }
        if self.waiting.len() + self.with_workers.len() >= UNFINISHED_MAX {
            return ApplyResult::Rejected(Rejection::Full);
        }
        self.insert(Job::accept(at, id, key, spec));
        ApplyResult::Changed(id)
    }

    /// Modifies one job and updates the indexes.
    fn change(&mut self, id: JobId, change: impl FnOnce(&mut Job) -> ApplyResult) -> ApplyResult {
        let Some(mut job) = self.remove(id) else { return ApplyResult::Rejected(Rejection::NotFound) };
        let result = change(&mut job);
        self.insert(job);
        result
    }

    fn remove(&mut self, id: JobId) -> Option<Job> {
        let job = self.jobs.remove(&id)?;
        self.bytes -= job.approximate_bytes();
        self.accepted.remove(&job.accepted_index);
        self.earlier_output_bytes -= job.earlier_output_bytes();
        self.with_earlier_output.remove(&job.accepted_index);
        if !job.state.is_final() {
            self.unfinished_bytes -= job.approximate_bytes();
        }
        if job.state.is_final() {
            self.ended.remove(&(job.ended_ms, id));
        } else if job.state.is_with_worker() {
            self.with_workers.remove(&id);
        } else {
            self.waiting.remove(&job);
        }
        Some(Arc::unwrap_or_clone(job))
    }

    fn insert(&mut self, job: Job) {
        self.bytes += job.approximate_bytes();
        self.accepted.insert(job.accepted_index, job.id);
        if let bytes @ 1.. = job.earlier_output_bytes() {
            self.earlier_output_bytes += bytes;
            self.with_earlier_output.insert(job.accepted_index, job.id);
        }
        if !job.state.is_final() {
            self.unfinished_bytes += job.approximate_bytes();
        }
        if job.state.is_final() {
            self.ended.insert((job.ended_ms, job.id));
        } else if job.state.is_with_worker() {
            self.with_workers.insert(job.id);
        } else {
            self.waiting.insert(&job);
        }
        self.jobs.insert(job.id, Arc::new(job));
    }

    fn limit_earlier_output(&mut self) {
        while self.earlier_output_bytes > EARLIER_OUTPUT_BYTES_MAX
            && let Some((_, &oldest)) = self.with_earlier_output.first_key_value()
            && let Some(mut job) = self.remove(oldest)
        {
            job.drop_earlier_output();
            self.insert(job);
        }
    }

    /// Removes the jobs that ended before `before_ms`, and further ended jobs until the store is within its limits.
    fn purge(&mut self, before_ms: u64) {
        while let Some(&(ended_ms, id)) = self.ended.first() {
            let is_too_much = self.ended.len() > ENDED_MAX || self.bytes > BYTES_MAX;
            if ended_ms >= before_ms && !is_too_much {
                return;
            }
            self.remove(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::JobResult;
    use crate::state_machine::Origin;

    #[test]
    fn only_unfinished_jobs_count_towards_the_admission_limit() {
        let mut store = JobStore::default();
        let spec = JobSpec::parse(br#"{"program":"print(1)"}"#).expect("the job should be valid");
        let id = JobId::from_key("key");
        let mut apply = |index, change| {
            store
                .apply(index, &Entry { origin: Origin { node: 1, boot_id: 1, number: 1 }, at_ms: 1, change });
            (store.unfinished_bytes(), store.bytes())
        };
        let (unfinished, all) = apply(1, Change::Submitted { key: "key".into(), spec });
        assert!(unfinished > 0 && unfinished == all);
        assert_eq!(apply(2, Change::Cancelled { id }), (0, all));
        assert_eq!(apply(3, Change::Retried { id, attempt: 0 }), (all, all));
    }

    #[test]
    fn earlier_output_has_its_own_limit_and_evicts_the_oldest() {
        let spec = JobSpec::parse(br#"{"program":""}"#).expect("the job should be valid");
        let stdout = "x".repeat(EARLIER_OUTPUT_BYTES_MAX / 2 - 100);
        let result = JobResult { exit: 1, stdout, ..JobResult::default() };
        let changes = |key: &str| {
            let id = JobId::from_key(key);
            [
                Change::Submitted { key: key.into(), spec: spec.clone() },
                Change::Assigned { id, attempt: 1, worker: 1, boot_id: 1, why: String::new() },
                Change::Ended { id, attempt: 1, worker: 1, result: result.clone() },
                Change::Retried { id, attempt: 1 },
            ]
        };
        let mut store = JobStore::default();
        for (index, change) in (1..).zip(["a", "b", "c"].into_iter().flat_map(changes)) {
            store
                .apply(index, &Entry { origin: Origin { node: 1, boot_id: 1, number: 1 }, at_ms: 1, change });
        }
        let has_output: Vec<bool> = store.waiting().map(|job| job.output_of(1).is_some()).collect();
        assert_eq!(has_output, [false, true, true]);
        assert!(store.bytes() < 1 << 20, "{}", store.bytes());
    }
}
