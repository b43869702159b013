//! Dependencies between jobs. A job stays out of the queue until its prerequisites have ended. It is skipped if a prerequisite that had to
//! succeed did not, and is revived when that prerequisite is retried.
//!
//! Each job has a count of its unmet prerequisites, so the end of a job takes only one update for each job that depends on it. Skipping or
//! reviving a job can affect its dependents in turn. These effects are propagated through a work list instead of by recursion, because a
//! chain can have thousands of jobs. There can be no cycle, because a job can only depend on jobs that were accepted before it.

use super::{AppliedEntry, ApplyResult, JobStore, Rejection, Reply};
use crate::job::{Job, JobId, JobSpec, JobState, Prerequisite, SKIPPED};
use std::collections::BTreeMap;

/// For each job that has not succeeded yet, the edges to its prerequisites. The graph is derived from the stored jobs.
#[derive(Clone, Debug, Default)]
pub(super) struct Graph {
    /// Maps each pair `(prerequisite, dependent)` to [`Prerequisite::is_any`], which is true if the prerequisite only has to end and need
    /// not succeed.
    edges: BTreeMap<(JobId, JobId), bool>,
    unmet: BTreeMap<JobId, Unmet>,
}

/// The number of prerequisites that keep a job from running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Unmet {
    /// The prerequisites that have not ended.
    open: u32,
    /// The prerequisites that had to succeed, but ended in another state.
    failed: u32,
}

impl Unmet {
    fn counter(&mut self, state: JobState, is_any: bool) -> Option<&mut u32> {
        if !state.is_final() {
            return Some(&mut self.open);
        }
        (state != JobState::Finished && !is_any).then_some(&mut self.failed)
    }

    fn add(&mut self, state: JobState, is_any: bool, amount: i32) {
        if let Some(counter) = self.counter(state, is_any) {
            *counter = counter.checked_add_signed(amount).expect("the prerequisite was counted");
        }
    }
}

impl Graph {
    pub(super) fn is_blocked(&self, id: JobId) -> bool {
        self.unmet.get(&id).is_some_and(|unmet| *unmet != Unmet::default())
    }

    pub(super) fn has_failed_prerequisite(&self, id: JobId) -> bool {
        self.unmet.get(&id).is_some_and(|unmet| unmet.failed > 0)
    }
}

impl JobStore {
    /// Submits an array, or a job with prerequisites.
    pub(super) fn submit_related(
        &mut self,
        at: AppliedEntry,
        key: &str,
        mut spec: JobSpec,
    ) -> Result<Reply, Reply> {
        let id = JobId::from_key(key);
        if let Some(job) = self.job(id) {
            return match job.key == key && job.spec.without_relations().is_same(&spec) {
                true => Ok(Reply::submitted(ApplyResult::AlreadyDone(id))),
                false => Err(Rejection::KeyInUse.into()),
            };
        }
        let options = spec.options();
        let resolve = |(name, is_any)| Ok(Prerequisite { id: self.find_prerequisite(name)?, is_any });
        spec.set_prerequisites(options.prerequisites().map(resolve).collect::<Result<_, Reply>>()?);
        self.topics.files.check_inputs(&spec)?;
        self.check_room([&spec])?;
        self.accept(at, Job::accept(at, id, key, &spec));
        Ok(Reply::submitted(ApplyResult::Changed(id)))
    }

    /// Resolves an ID or a name.
    fn find_prerequisite(&self, name: &str) -> Result<JobId, Reply> {
        let why = match JobId::parse_reference(name).and_then(|id| self.job_or_planned(id)) {
            Some(job) if job.element().is_none() => return Ok(job.id),
            Some(_) => format!("{name} is an element of an array; a job can only depend on the whole array"),
            None => format!(
                "the job cannot run after {name:?}, because no job has that name or ID; \
                 submit it first, or start a stored job with `scheduler run`"
            ),
        };
        self.newest_named(name).ok_or_else(|| Reply::error(400, why))
    }

    /// Adds the edges from a stored job to its prerequisites.
    pub(super) fn link(&mut self, job: &Job) {
        if job.prerequisites().next().is_none() {
            return;
        }
        let is_in_run = job.run().is_some();
        let mut unmet = Unmet::default();
        for Prerequisite { id, is_any } in job.prerequisites() {
            let Some(prerequisite) = self.job(id) else { continue };
            unmet.add(prerequisite.state, is_any, 1);
            self.graph.edges.insert((id, job.id), is_any);
            // Pinning keeps the prerequisite from being removed. Jobs that were started together as a `Run` need no pin, because they are
            // also removed together.
            if !is_in_run {
                self.pin(id, 1);
            }
        }
        self.reindex(&[job.id], |store| store.graph.unmet.insert(job.id, unmet));
    }

    /// Removes the edges from a job that can never run again.
    pub(super) fn unlink(&mut self, job: &Job) {
        if self.graph.unmet.remove(&job.id).is_some() {
            let is_in_run = job.run().is_some();
            for Prerequisite { id, .. } in job.prerequisites() {
                if self.graph.edges.remove(&(id, job.id)).is_some() && !is_in_run {
                    self.pin(id, -1);
                }
            }
        }
    }

    /// Updates the dependents of a job that has entered or left a final state.
    pub(super) fn update_dependents(&mut self, job: &Job, before: JobState) {
        let edges = self.graph.edges.range((job.id, JobId(0))..=(job.id, JobId(u64::MAX)));
        let dependents: Vec<_> = edges.map(|((_, dependent), is_any)| (*dependent, *is_any)).collect();
        for (dependent, is_any) in dependents {
            self.reindex(&[dependent], |store| {
                let unmet = store.graph.unmet.entry(dependent).or_default();
                unmet.add(before, is_any, -1);
                unmet.add(job.state, is_any, 1);
            });
            self.unsettled.push_back(dependent);
        }
        if job.state == JobState::Finished {
            self.unlink(job);
        }
    }

    /// Processes the work list until it is empty. A job with a failed prerequisite is marked as skipped. A skipped job is revived if its
    /// prerequisite was retried. An array queues more of its elements. Each such change can add more jobs to the list.
    pub(super) fn settle(&mut self, at: AppliedEntry) {
        while let Some(id) = self.unsettled.pop_front() {
            let Some(job) = self.job(id) else { continue };
            let has_failed_prerequisite = self.graph.has_failed_prerequisite(id);
            if job.state == JobState::Accepted && has_failed_prerequisite {
                let cause = self.failed_prerequisite(job).unwrap_or_default();
                self.change(at, id, |job| job.skip(at, cause));
            } else if job.state == JobState::Accepted {
                self.advance_array(at, id);
            } else if job.skip_cause().is_some() && !has_failed_prerequisite {
                self.change(at, id, |job| job.reopen(at, "the job that caused it to be skipped was retried"));
            }
        }
    }

    /// Describes the failure that keeps a job from running. The job that failed may be an indirect prerequisite.
    pub(crate) fn failed_prerequisite(&self, job: &Job) -> Option<String> {
        let required = self.array_or_self(job).prerequisites().filter(|each| !each.is_any);
        let failed = required
            .filter_map(|each| self.job(each.id))
            .find(|each| each.state.is_final() && each.state != JobState::Finished)?;
        let outcome = match failed.state {
            JobState::Failed => "failed".to_owned(),
            state => format!("is {}", state.name()),
        };
        let direct = || format!("it depends on {}, which {outcome}", failed.title());
        Some(failed.skip_cause().map_or_else(direct, str::to_owned))
    }

    /// Describes the prerequisites for which a job is waiting, if there are any.
    pub(crate) fn open_prerequisites(&self, job: &Job) -> Option<String> {
        let others = self.graph.unmet.get(&job.id)?.open.checked_sub(1)?;
        let first =
            job.prerequisites().filter_map(|each| self.job(each.id)).find(|each| !each.state.is_final())?;
        let more = if others == 0 { String::new() } else { format!(", and for {others} more") };
        Some(format!("waits for {}, which is {}{more}", first.title(), first.state_name()))
    }
}

impl Job {
    pub(super) fn skip(&mut self, at: AppliedEntry, cause: String) -> ApplyResult {
        self.state = JobState::Cancelled;
        self.ended_ms = at.at_ms;
        self.log(at, SKIPPED, cause);
        ApplyResult::Changed(self.id)
    }
}
