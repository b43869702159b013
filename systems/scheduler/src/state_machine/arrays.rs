//! Job arrays. An array runs one program for each of many indexes.
//!
//! Creating 100,000 jobs at once would stall every node, fill the queue, and copy the program 100,000 times. An array is therefore one job
//! that never gets a worker, with a cursor over its indexes. The job for an index, an *element*, is created when there is room for it in
//! the queue. Until then it is only *planned*. New elements join the back of the queue, so an array takes turns with other arrays and with
//! ordinary jobs.

use super::{AppliedEntry, ApplyResult, JobStore, Rejection};
use crate::job::{Indexes, Job, JobId, JobResult, JobSpec, JobState, SKIPPED};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An array adds no more elements to the queue while this many of its elements are queued and ready to run. A job that is submitted later
/// therefore waits behind at most this many elements of the array.
const READY_MAX: usize = 8;

/// The maximum number of an array's elements that are queued, running, or waiting for a retry.
const PARALLEL_MAX: u32 = 4096;

#[derive(Serialize, Deserialize, Clone, Debug)]
pub(crate) struct Array {
    pub(crate) indexes: Indexes,
    /// The specification that an element has while it is not assigned to a worker. It omits the program, to save memory.
    idle_spec: JobSpec,
    /// The next index to run, or `None` if all have had their turn or the array has ended.
    cursor: Option<u32>,
    /// The log index of the last retry of the whole array. When the cursor reaches an element that ended without success before this log
    /// index, that element is retried.
    retried_index: u64,
    /// The elements that were retried individually, and wait for their turn outside the queue.
    held: BTreeSet<JobId>,
    #[serde(skip)]
    tally: Tally,
}

/// Figures that are derived from an array's stored elements.
#[derive(Clone, Debug, Default)]
struct Tally {
    by_state: [usize; JobState::ALL.len()],
    unfinished: BTreeSet<JobId>,
    /// The number of queued elements that have no retry delay.
    ready: usize,
}

impl Array {
    fn has_room(&self) -> bool {
        self.tally.ready < READY_MAX && !self.is_at_limit()
    }

    /// Whether as many elements are in progress as may run in parallel.
    pub(crate) fn is_at_limit(&self) -> bool {
        let limit = self.indexes.parallel.unwrap_or(PARALLEL_MAX).min(PARALLEL_MAX);
        self.tally.unfinished.len() - self.held.len() >= limit as usize
    }

    /// Returns the state that is shown for the elements that have not been created yet. `job` is the array's own job.
    pub(crate) fn planned_state(&self, job: &Job) -> &'static str {
        match self.cursor {
            Some(_) => JobState::Accepted.name(),
            None if job.skip_cause().is_some() => SKIPPED,
            None => JobState::Cancelled.name(),
        }
    }

    /// Counts the stored and planned elements by state. `job` is the array's own job.
    pub(crate) fn states(&self, job: &Job) -> BTreeMap<&'static str, usize> {
        let stored = self.tally.by_state;
        let mut states: BTreeMap<_, _> = JobState::ALL.map(JobState::name).into_iter().zip(stored).collect();
        *states.entry(self.planned_state(job)).or_default() +=
            self.indexes.count() - stored.iter().sum::<usize>();
        states.retain(|_, count| *count > 0);
        states
    }

    pub(crate) fn unfinished(&self) -> impl Iterator<Item = JobId> {
        self.tally.unfinished.iter().copied()
    }

    /// Returns the approximate bytes of all elements once they are stored, without their output.
    pub(super) fn planned_bytes(&self) -> usize {
        self.indexes.count() * self.idle_spec.approximate_bytes()
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Arrays {
    by_id: BTreeMap<JobId, Arc<Array>>,
    /// The arrays whose own job has been removed. Their elements are removed a few at a time.
    pub(super) expired: BTreeSet<JobId>,
}

impl Arrays {
    pub(super) fn all(&self) -> impl Iterator<Item = (&JobId, &Arc<Array>)> {
        self.by_id.iter()
    }

    pub(super) fn insert(&mut self, id: JobId, array: Arc<Array>) {
        self.by_id.insert(id, array);
    }

    /// Registers a new job, if it is an array.
    pub(super) fn add(&mut self, job: &Job) {
        let Some(indexes) = job.spec.options().array else { return };
        let array = Array {
            cursor: indexes.next_from(0),
            indexes,
            idle_spec: job.spec.idle_element(job.id),
            retried_index: 0,
            held: BTreeSet::new(),
            tally: Tally::default(),
        };
        self.insert(job.id, Arc::new(array));
    }

    pub(super) fn expire(&mut self, id: JobId) {
        if self.by_id.contains_key(&id) {
            self.expired.insert(id);
        }
    }

    pub(super) fn remove(&mut self, id: JobId) {
        self.by_id.remove(&id);
        self.expired.remove(&id);
    }

    fn get_mut(&mut self, id: JobId) -> Option<&mut Array> {
        self.by_id.get_mut(&id).map(Arc::make_mut)
    }

    /// Whether a job must stay out of the queue, because it is an array or an element that waits for its turn.
    pub(super) fn holds(&self, job: &Job) -> bool {
        match job.element() {
            Some((array, _)) => self.by_id.get(&array).is_some_and(|array| array.held.contains(&job.id)),
            None => self.by_id.contains_key(&job.id),
        }
    }

    /// Adds an element to the tally of its array, or removes it. Other jobs are ignored.
    pub(super) fn count(&mut self, job: &Job, is_added: bool) {
        let Some(array) = job.element().and_then(|(array, _)| self.get_mut(array)) else { return };
        if job.state.is_final() {
            array.held.remove(&job.id);
        }
        let is_ready =
            job.state == JobState::Accepted && job.back_off().is_zero() && !array.held.contains(&job.id);
        let tally = &mut array.tally;
        if is_added {
            tally.by_state[job.state as usize] += 1;
            tally.ready += usize::from(is_ready);
            tally.unfinished.extend((!job.state.is_final()).then_some(job.id));
        } else {
            tally.by_state[job.state as usize] -= 1;
            tally.ready -= usize::from(is_ready);
            tally.unfinished.remove(&job.id);
        }
    }
}

impl JobStore {
    pub(crate) fn array(&self, id: JobId) -> Option<&Array> {
        self.topics.arrays.by_id.get(&id).map(Arc::as_ref)
    }

    /// Returns the stored elements of an array, by index.
    pub(crate) fn elements(&self, array: JobId) -> impl Iterator<Item = &Job> {
        let nearby = self.jobs.range(array.element(0)..=array.element(u32::MAX)).map(|(_, job)| job.as_ref());
        nearby.filter(move |job| job.element().is_some_and(|(own, _)| own == array))
    }

    /// If `job` is an element, returns its array's job, which holds the program, the prerequisites and the ID of the enclosing `Run`.
    /// Otherwise returns `job` itself.
    pub(crate) fn array_or_self<'a>(&'a self, job: &'a Job) -> &'a Job {
        job.element().and_then(|(array, _)| self.job(array)).unwrap_or(job)
    }

    /// Returns a stored job. If the ID belongs to an element that has not been created yet, returns a temporary job that represents the
    /// element.
    pub(crate) fn job_or_planned(&self, id: JobId) -> Option<Cow<'_, Job>> {
        self.job(id).map(Cow::Borrowed).or_else(|| self.planned(id).map(Cow::Owned))
    }

    fn planned(&self, id: JobId) -> Option<Job> {
        let (array_id, array) = self.topics.arrays.by_id.range(..id).next_back()?;
        let index = id.index_in(*array_id)?;
        let parent = self.job(*array_id).filter(|_| array.indexes.next_from(index.into()) == Some(index))?;
        let accepted = AppliedEntry { index: parent.accepted_index, at_ms: parent.accepted_ms };
        let mut job = Job::accept(accepted, id, "", &array.idle_spec);
        if array.cursor.is_none() {
            let at = parent
                .last_transition()
                .map(|event| AppliedEntry { index: event.index, at_ms: event.at_ms })?;
            match parent.skip_cause() {
                Some(cause) => job.skip(at, cause.to_owned()),
                None => job.cancel_with_array(at),
            };
        }
        Some(job)
    }

    /// Cancels a job, which may be a planned element.
    pub(super) fn cancel(&mut self, at: AppliedEntry, id: JobId) -> ApplyResult {
        if let Some(Cow::Owned(planned)) = self.job_or_planned(id) {
            self.accept(at, planned);
        }
        self.change(at, id, |job| job.cancel(at))
    }

    /// Retries a job, which may be a planned element, unless one of its prerequisites has failed.
    pub(super) fn retry(&mut self, at: AppliedEntry, id: JobId, attempt: u32) -> ApplyResult {
        let Some(job) = self.job_or_planned(id) else { return ApplyResult::Rejected(Rejection::NotFound) };
        let owner = job.element().map_or(id, |(array, _)| array);
        if self.job(owner).is_none() {
            return ApplyResult::Rejected(Rejection::NotFound);
        }
        let is_planned = matches!(job, Cow::Owned(_));
        if self.graph.has_failed_prerequisite(owner) || (is_planned && !job.state.is_final()) {
            return ApplyResult::Rejected(Rejection::NotRetryable(job.state));
        }
        if let Cow::Owned(planned) = job {
            self.accept(at, planned);
        }
        let result = self.change(at, id, |job| job.retry(at, attempt));
        if owner != id && result == ApplyResult::Changed(id) {
            self.reindex(&[id], |store| {
                store.topics.arrays.get_mut(owner).map(|array| array.held.insert(id))
            });
            if self.job(owner).is_some_and(|job| job.state.is_final()) {
                self.change(at, owner, |job| job.reopen(at, "one of its jobs was retried"));
                // Reopening the array has rewound its cursor. Clear the cursor, so that only this element is retried.
                self.set_cursor(owner, None);
            }
        }
        result
    }

    /// Copies the array's program into an element when the element gets a worker, and drops that copy once the element has no worker.
    pub(super) fn update_element_spec(&self, job: &mut Job) {
        if let Some((id, index)) = job.element()
            && let (Some(parent), Some(array)) = (self.job(id), self.array(id))
        {
            job.spec = match job.state.is_with_worker() {
                true => parent.spec.runnable_element(&array.idle_spec, id, index),
                false => array.idle_spec.clone(),
            };
        }
    }

    fn set_cursor(&mut self, id: JobId, cursor: Option<u32>) {
        if let Some(array) = self.topics.arrays.get_mut(id) {
            array.cursor = cursor;
        }
    }

    /// Queues further elements of an unfinished array, and updates the state of the array's own job.
    pub(super) fn advance_array(&mut self, at: AppliedEntry, id: JobId) {
        while let Some(array) = self.array(id).filter(|array| array.has_room() && !self.graph.is_blocked(id))
        {
            if let Some(&held) = array.held.first() {
                self.reindex(&[held], |store| {
                    store.topics.arrays.get_mut(id).map(|array| array.held.remove(&held))
                });
            } else if let Some(index) = array.cursor {
                self.set_cursor(id, array.indexes.next_from(u64::from(index) + 1));
                self.queue_element(at, id, index);
            } else {
                break;
            }
        }
        let Some(array) = self.array(id) else { return };
        let count = |state: JobState| array.tally.by_state[state as usize];
        let running = JobState::Running.name();
        if array.cursor.is_none() && array.tally.unfinished.is_empty() {
            let (finished, all) = (count(JobState::Finished), array.indexes.count());
            self.change(at, id, |job| job.finish_array(at, finished, all));
        } else if count(JobState::Assigned) > 0 && self.job(id).is_some_and(|job| job.state_name() != running)
        {
            self.change(at, id, |job| {
                job.log(at, running, "one of its jobs has a worker");
                ApplyResult::Changed(id)
            });
        }
    }

    /// Creates an element, or retries it if it failed before the array was retried.
    fn queue_element(&mut self, at: AppliedEntry, id: JobId, index: u32) {
        let Some(array) = self.array(id) else { return };
        let element = id.element(index);
        let Some(job) = self.job(element) else {
            return self.accept(at, Job::accept(at, element, "", &array.idle_spec));
        };
        if job.state != JobState::Finished
            && job.element() == Some((id, index))
            && job.last_transition().is_some_and(|event| event.index < array.retried_index)
        {
            self.change(at, element, |job| {
                job.accepted_index = at.index;
                job.retry(at, job.attempt)
            });
        }
    }

    /// Cancels the unfinished elements of an array whose own job has ended.
    pub(super) fn close_array(&mut self, at: AppliedEntry, id: JobId) {
        let Some(array) = self.topics.arrays.get_mut(id) else { return };
        array.cursor = None;
        for element in array.tally.unfinished.clone() {
            self.change(at, element, |job| job.cancel_with_array(at));
        }
    }

    /// Moves the cursor back to the first index, after the array's own job was retried.
    pub(super) fn reopen_array(&mut self, at: AppliedEntry, id: JobId) {
        let Some(array) = self.topics.arrays.get_mut(id) else { return };
        array.cursor = array.indexes.next_from(0);
        array.retried_index = at.index;
        self.unsettled.push_back(id);
    }
}

impl Job {
    fn cancel_with_array(&mut self, at: AppliedEntry) -> ApplyResult {
        self.finish(at, JobState::Cancelled, "its array was cancelled")
    }

    /// Ends an array with a result, so that clients can treat it like any other job.
    fn finish_array(&mut self, at: AppliedEntry, finished: usize, all: usize) -> ApplyResult {
        let took_ms = self.last_transition().map_or(0, |event| at.at_ms.saturating_sub(event.at_ms));
        let result = JobResult { took_ms, ..JobResult::default() };
        if finished == all {
            self.result = Some(result);
            return self.finish(at, JobState::Finished, "all of its jobs succeeded");
        }
        let why = format!("{} of the array's {all} jobs did not succeed", all - finished);
        self.result = Some(JobResult { exit: 1, why: Some(why.clone()), ..result });
        self.finish(at, JobState::Failed, &why)
    }
}
