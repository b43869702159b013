//! Applies changes to jobs, and indexes the jobs by queue order, by name, and by the order in which they were accepted.

use super::arrays::Array;
use super::queue::Fitting;
use super::retries::AfterLoss;
use super::transitions::AppliedEntry;
use super::{ApplyResult, Change, Entry, JobStore, Notice, Rejection, UNFINISHED_MAX};
use crate::config::cron::FOREGROUND_FILE;
use crate::job::{Demand, Job, JobId, JobSpec, JobState};
use crate::schedule::REWIND_AFTER_MS;
use core::ops::RangeInclusive;
use std::sync::Arc;

/// The store keeps at most this many bytes of output from the earlier attempts of retried jobs. Beyond the limit, the oldest jobs
/// lose that output first. This limit is separate from the limits in `retention`, so that jobs that fail repeatedly do not
/// displace the results of other jobs.
const EARLIER_OUTPUT_BYTES_MAX: usize = 64 << 20;

/// The number of jobs in each stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    pub waiting: usize,
    pub with_workers: usize,
    pub ended: usize,
}

impl JobStore {
    /// Adds the jobs of a snapshot that was taken after the entry at `applied`. The rest of the state (`self.topics`) must already be
    /// restored.
    pub(super) fn restore(&mut self, applied: u64, now_ms: u64, jobs: impl IntoIterator<Item = Job>) {
        self.applied = applied;
        self.now_ms = now_ms;
        let mut unlinked = Vec::new();
        for job in jobs {
            // A snapshot from an earlier release does not contain the store's clock. Use the time of the latest job event
            // instead.
            if now_ms == 0 {
                let latest = job.history.iter().map(|event| event.at_ms).max();
                self.now_ms = self.now_ms.max(latest.unwrap_or_default());
            }
            self.late += job.late_results().count() as u64;
            let job = self.insert(job);
            unlinked.extend((job.state != JobState::Finished).then_some(job));
        }
        unlinked.iter().for_each(|job| self.link(job));
        let arrays = self.topics.arrays.all().map(|(id, _)| *id);
        self.topics.arrays.expired = arrays.filter(|id| !self.jobs.contains_key(id)).collect();
    }

    #[must_use]
    pub fn job(&self, id: JobId) -> Option<&Job> {
        self.jobs.get(&id).map(Arc::as_ref)
    }

    /// Returns all stored jobs, including the elements of arrays.
    pub(crate) fn all_jobs(&self) -> impl Iterator<Item = &Job> {
        self.jobs.values().map(Arc::as_ref)
    }

    /// Returns all jobs, newest first. An array appears as one job.
    pub fn newest(&self) -> impl Iterator<Item = &Job> {
        self.newest_from(None)
    }

    /// Like [`newest`](Self::newest), but starts at the job with this `accepted_index` and ID.
    pub(crate) fn newest_from(&self, from: Option<(u64, JobId)>) -> impl Iterator<Item = &Job> {
        self.accepted.range(..=from.unwrap_or((u64::MAX, JobId(0)))).rev().filter_map(|(_, id)| self.job(*id))
    }

    /// Returns the number of jobs in [`newest`](Self::newest).
    pub(crate) fn listed_count(&self) -> usize {
        self.accepted.len()
    }

    pub(crate) fn jobs_between(&self, ids: RangeInclusive<JobId>) -> impl Iterator<Item = &Job> {
        self.jobs.range(ids).map(|(_, job)| &**job)
    }

    /// Returns the jobs with this name, newest first.
    pub(crate) fn named(&self, name: &str) -> impl Iterator<Item = &Job> + use<'_> {
        let all = (name.to_owned(), 0, JobId(0))..=(name.to_owned(), u64::MAX, JobId(0));
        self.named.range(all).rev().filter_map(|(.., id)| self.job(*id))
    }

    /// Returns the newest job with this name. If there is none, looks for this name followed by a file extension, so that `train`
    /// finds `train.py`. This helps because `scheduler submit` names a job after its file.
    pub(crate) fn newest_named(&self, name: &str) -> Option<JobId> {
        let start = |suffix: char| (format!("{name}{suffix}"), 0, JobId(0));
        let exact = self.named.range(..start('\0')).next_back().filter(|(known, ..)| known == name);
        // The names that start with `name.` sort between `name.` and `name/`, because `/` follows `.` in ASCII. Visit only the
        // newest job of each such name.
        let newest_before = |end| self.named.range(start('.')..end).next_back();
        let files = core::iter::successors(newest_before(start('/')), |(known, ..)| {
            newest_before((known.clone(), 0, JobId(0)))
        });
        exact.or_else(|| files.max_by_key(|(_, index, _)| *index)).map(|(.., id)| *id)
    }

    /// Returns the jobs that are waiting for a worker, in order of acceptance.
    pub fn waiting(&self) -> impl Iterator<Item = &Job> {
        self.waiting.iter().filter_map(|id| self.job(id))
    }

    /// Returns the IDs of the waiting jobs whose demand (the CPU, memory and labels that they require) satisfies `fits`.
    pub(crate) fn waiting_that(&self, fits: impl Fn(&Demand) -> bool) -> Fitting<'_> {
        self.waiting.fitting(fits)
    }

    /// Returns the distinct demands of the waiting jobs.
    pub(crate) fn waiting_demands(&self) -> impl Iterator<Item = &Demand> {
        self.waiting.demands()
    }

    /// Returns the jobs that are assigned or running.
    pub fn with_workers(&self) -> impl Iterator<Item = &Job> {
        self.with_workers.iter().filter_map(|id| self.job(*id))
    }

    #[must_use]
    pub fn counts(&self) -> Counts {
        Counts {
            waiting: self.waiting.len(),
            with_workers: self.with_workers.len(),
            ended: self.jobs.len() - self.unfinished_count(),
        }
    }

    /// Returns the number of jobs that wait for other jobs. These include dependent jobs and arrays.
    pub(crate) fn blocked_count(&self) -> usize {
        self.blocked
    }

    pub(super) fn unfinished_count(&self) -> usize {
        self.waiting.len() + self.with_workers.len() + self.blocked
    }

    /// Whether a waiting job must stay out of the queue, because it has unmet prerequisites, is an array, or is an array element
    /// that waits for its turn.
    pub(crate) fn is_blocked(&self, job: &Job) -> bool {
        self.graph.is_blocked(job.id) || self.topics.arrays.holds(job)
    }

    /// Returns the total number of jobs.
    #[must_use]
    pub fn count(&self) -> usize {
        self.jobs.len()
    }

    /// Returns the number of late results, which are results that arrived after their attempt had been abandoned.
    pub(crate) fn late(&self) -> u64 {
        self.late
    }

    /// The index of the last entry applied.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the store's clock, which is the latest timestamp of any entry, in Unix milliseconds. It goes back only if the
    /// cluster's clock is set back by more than [`REWIND_AFTER_MS`]. Without this exception, a cluster clock that was once far
    /// ahead would leave the store's clock in the future.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns a node's position among the nodes that have announced their shutdown, in order of announcement. Returns `None` if
    /// the node has made no announcement, or has restarted after making it.
    pub(crate) fn stopping_position(&self, node: u16, boot_id: u64) -> Option<usize> {
        self.stopping.iter().position(|known| *known == (node, boot_id))
    }

    /// Approximate bytes of all jobs.
    pub(crate) fn bytes(&self) -> usize {
        self.unfinished_bytes + self.retention.bytes()
    }

    /// Returns the approximate bytes of unfinished jobs.
    pub(crate) fn unfinished_bytes(&self) -> usize {
        self.unfinished_bytes
    }

    /// Applies the entry at `index`. Entries must be applied in order, and only once.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> ApplyResult {
        let at = self.begin_entry(index, entry.at_ms);
        let result = match &entry.change {
            Change::Submitted { key, spec } => self.submit(at, key, spec),
            Change::Assigned { id, attempt, worker, boot_id, why } => {
                self.assign(at, (*id, *attempt), (*worker, *boot_id), why)
            }
            Change::Started { id, attempt, worker, pid } => {
                self.change(at, *id, |job| job.start(at, (*attempt, *worker), *pid))
            }
            Change::Ended { id, attempt, worker, result } => {
                let shortened = self.fit_result(*id, result);
                self.change(at, *id, |job| {
                    job.end(at, (*attempt, *worker), shortened.as_ref().unwrap_or(result))
                })
            }
            Change::WorkerLost { id, attempt, why } => {
                let imported = self.job(*id).filter(|job| self.has_level(2) && job.spec.is_imported());
                let after = imported.map_or(AfterLoss::Requeue, |job| {
                    let name = self.defined_name(job).unwrap_or_default();
                    let is_foreground = name.split(':').next() == Some(FOREGROUND_FILE);
                    if is_foreground { AfterLoss::End } else { AfterLoss::MayRepeat }
                });
                let result = self.change(at, *id, |job| job.lose_worker(at, *attempt, why, after));
                let is_waiting = self.job(*id).is_some_and(|job| job.state == JobState::Accepted);
                if result == ApplyResult::Changed(*id) && is_waiting && self.is_upgraded() {
                    self.notify_of_job(
                        *id,
                        "restarted",
                        &format!("was interrupted, and starts again: {why}"),
                    );
                }
                result
            }
            Change::Cancelled { id } => self.cancel(at, *id),
            Change::Retried { id, attempt } => self.retry(at, *id, *attempt),
            Change::Purged { before_ms } => {
                self.purge(*before_ms);
                ApplyResult::Purged
            }
            Change::Returned { id, attempt, worker } => {
                self.change(at, *id, |job| job.give_back(at, (*attempt, *worker)))
            }
            Change::Stopping { node, boot_id } => {
                self.add_stopping(*node, *boot_id);
                ApplyResult::Stale
            }
        };
        self.late += u64::from(matches!(result, ApplyResult::LateResult(_)));
        self.finish_entry(at);
        result
    }

    pub(super) fn begin_entry(&mut self, index: u64, at_ms: u64) -> AppliedEntry {
        self.notices.clear();
        debug_assert!(index > self.applied, "entry {index} after {}", self.applied);
        self.applied = index;
        // Older releases wrote no `Operation` entries, and never set the store's clock back. Entries before the first `Operation`
        // may come from such a release, so they must not set the clock back either. A replay must produce the original times,
        // because the times decide which jobs a purge removes.
        let may_rewind = !self.topics.origins.is_empty();
        if at_ms > self.now_ms || (may_rewind && self.now_ms - at_ms > REWIND_AFTER_MS) {
            self.now_ms = at_ms;
        }
        AppliedEntry { index, at_ms: self.now_ms }
    }

    pub(super) fn finish_entry(&mut self, at: AppliedEntry) {
        self.settle(at);
        self.purge(0);
        self.limit_earlier_output(at);
    }

    pub(super) fn assign(
        &mut self,
        at: AppliedEntry,
        (id, attempt): (JobId, u32),
        to: (u16, u64),
        why: &str,
    ) -> ApplyResult {
        if self.job(id).is_some_and(|job| self.is_blocked(job)) {
            return ApplyResult::Stale;
        }
        self.change(at, id, |job| job.assign(at, attempt, to, why))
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
        if self.unfinished_count() >= UNFINISHED_MAX {
            return ApplyResult::Rejected(Rejection::Full);
        }
        self.accept(at, Job::accept(at, id, key, spec));
        ApplyResult::Changed(id)
    }

    /// Stores a new job. Its prerequisites and its run must already be stored.
    pub(super) fn accept(&mut self, at: AppliedEntry, job: Job) {
        let id = job.id;
        if self.topics.arrays.expired.contains(&id) {
            // The new job reuses the idempotency key, and so the ID, of an expired array. Remove that array's remaining elements first.
            self.sweep_array(id, usize::MAX);
        }
        self.topics.arrays.add(&job);
        let job = self.insert(job);
        self.link(&job);
        self.on_job_accepted(at, id);
    }

    /// Modifies one job, updates the indexes, and calls `on_job_ended` or `on_job_retried` if the job has entered or left a final
    /// state.
    pub(super) fn change(
        &mut self,
        at: AppliedEntry,
        id: JobId,
        change: impl FnOnce(&mut Job) -> ApplyResult,
    ) -> ApplyResult {
        let Some(mut job) = self.jobs.remove(&id) else { return ApplyResult::Rejected(Rejection::NotFound) };
        let before = job.state;
        self.unindex(&job);
        let result = change(Arc::make_mut(&mut job));
        if job.state.is_with_worker() != before.is_with_worker() {
            self.update_element_spec(Arc::make_mut(&mut job));
        }
        self.index(&job);
        self.jobs.insert(id, Arc::clone(&job));
        self.unsettled.extend(job.element().filter(|_| job.state != before).map(|(array, _)| array));
        if job.state != before {
            self.notices.push(Notice::Job(Arc::clone(&job)));
        }
        if job.state.is_final() != before.is_final() {
            self.update_dependents(&job, before);
            if before.is_final() { self.on_job_retried(at, id) } else { self.on_job_ended(at, id) }
        }
        result
    }

    /// Runs `change` and updates the indexes for these jobs. Use this for a change that does not modify the jobs
    /// themselves, but affects which indexes they belong in.
    pub(super) fn reindex<T>(&mut self, ids: &[JobId], change: impl FnOnce(&mut Self) -> T) {
        let jobs: Vec<Arc<Job>> = ids.iter().filter_map(|id| self.jobs.get(id).cloned()).collect();
        jobs.iter().for_each(|job| self.unindex(job));
        change(self);
        jobs.iter().for_each(|job| self.index(job));
    }

    fn insert(&mut self, job: Job) -> Arc<Job> {
        if job.element().is_none() {
            self.accepted.insert((job.accepted_index, job.id));
            self.named.extend(name_key(&job));
        }
        self.index(&job);
        let job = Arc::new(job);
        self.jobs.insert(job.id, Arc::clone(&job));
        job
    }

    /// Removes an ended job.
    pub(super) fn remove(&mut self, id: JobId) {
        let Some(job) = self.jobs.remove(&id) else { return };
        self.accepted.remove(&(job.accepted_index, id));
        if let Some(key) = name_key(&job) {
            self.named.remove(&key);
        }
        self.unindex(&job);
        self.unlink(&job);
        self.on_job_removed(&job);
    }

    /// Adds a job to the indexes that depend on its state.
    fn index(&mut self, job: &Job) {
        if let bytes @ 1.. = job.earlier_output_bytes() {
            self.earlier_output_bytes += bytes;
            self.with_earlier_output.insert((job.accepted_index, job.id));
        }
        self.topics.arrays.count(job, true);
        if job.state.is_final() {
            return self.index_ended(job, true);
        }
        self.unfinished_bytes += job.approximate_bytes();
        if job.state.is_with_worker() {
            self.with_workers.insert(job.id);
        } else if self.is_blocked(job) {
            self.blocked += 1;
            self.planned_bytes += self.array(job.id).map_or(0, Array::planned_bytes);
        } else {
            self.waiting.insert(job);
        }
    }

    fn unindex(&mut self, job: &Job) {
        self.earlier_output_bytes -= job.earlier_output_bytes();
        self.with_earlier_output.remove(&(job.accepted_index, job.id));
        self.topics.arrays.count(job, false);
        if job.state.is_final() {
            return self.index_ended(job, false);
        }
        self.unfinished_bytes -= job.approximate_bytes();
        if job.state.is_with_worker() {
            self.with_workers.remove(&job.id);
        } else if self.is_blocked(job) {
            self.blocked -= 1;
            self.planned_bytes -= self.array(job.id).map_or(0, Array::planned_bytes);
        } else {
            self.waiting.remove(job);
        }
    }

    fn limit_earlier_output(&mut self, at: AppliedEntry) {
        while self.earlier_output_bytes > EARLIER_OUTPUT_BYTES_MAX
            && let Some(&(_, oldest)) = self.with_earlier_output.first()
        {
            self.change(at, oldest, |job| {
                job.drop_earlier_output();
                ApplyResult::Changed(oldest)
            });
        }
    }
}

fn name_key(job: &Job) -> Option<(String, u64, JobId)> {
    Some((job.spec.option("name")?.to_owned(), job.accepted_index, job.id))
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
