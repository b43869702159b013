//! Runs. A run is a set of jobs that may depend on each other. The jobs of a run are accepted together and removed together.

use super::deadlines::Deadlines;
use super::{AppliedEntry, ApplyResult, JobStore, Rejection, Reply};
use crate::job::{Job, JobId, JobSpec, JobState, Prerequisite, dependency_order};
use core::ops::RangeInclusive;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of jobs in a run. An array counts as one job.
pub(crate) const RUN_JOBS_MAX: usize = 10_000;

/// This many of the latest runs with each name are kept, with their output.
const LATEST_MAX: usize = 3;

#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunState {
    Running,
    /// Every job succeeded.
    Finished,
    /// At least one job ended as `Failed`, `Dead` or `Lost`.
    Failed,
    /// A job was cancelled, and none failed.
    Cancelled,
}

impl RunState {
    pub(crate) const ALL: [Self; 4] = [Self::Running, Self::Finished, Self::Failed, Self::Cancelled];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Finished => "finished",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

#[derive(Serialize, Deserialize, Clone, Debug)]
pub(crate) struct Run {
    pub(crate) id: JobId,
    pub(crate) name: String,
    pub(crate) state: RunState,
    /// The jobs in dependency order: each job comes after its prerequisites.
    pub(crate) jobs: Arc<[JobId]>,
    /// The index of the log entry that started the run.
    pub(crate) started_index: u64,
    pub(crate) started_ms: u64,
    pub(crate) ended_ms: Option<u64>,
    unfinished: usize,
    #[serde(default)]
    pub(super) deadlines: Deadlines,
    /// Whether the run is among the latest with its name, which are kept longer.
    #[serde(default)]
    pub(super) is_latest: bool,
}

impl Run {
    /// Returns the ID of the run with this idempotency key.
    pub(crate) fn id_of(key: &str) -> JobId {
        // The idempotency keys of jobs arrive in an HTTP header, which cannot contain a line break. The line break therefore keeps the
        // run's key distinct from every job's key.
        JobId::from_key(&format!("run\n{key}"))
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Runs {
    by_id: BTreeMap<JobId, Arc<Run>>,
    by_start: BTreeSet<(u64, JobId)>,
    by_deadline: BTreeSet<(u64, JobId)>,
    latest: BTreeSet<(String, u64, JobId)>,
}

impl Runs {
    pub(super) fn all(&self) -> impl Iterator<Item = &Arc<Run>> {
        self.by_id.values()
    }

    pub(super) fn insert(&mut self, run: Arc<Run>) {
        self.remove(run.id);
        self.by_start.insert((run.started_index, run.id));
        self.by_deadline.extend(run.deadlines.next_ms().map(|at_ms| (at_ms, run.id)));
        self.latest.extend(run.is_latest.then(|| (run.name.clone(), run.started_index, run.id)));
        self.by_id.insert(run.id, run);
    }

    pub(super) fn remove(&mut self, id: JobId) {
        if let Some(run) = self.by_id.remove(&id) {
            self.by_start.remove(&(run.started_index, id));
            self.by_deadline.remove(&(run.deadlines.next_ms().unwrap_or_default(), id));
            self.latest.remove(&(run.name.clone(), run.started_index, id));
        }
    }
}

impl JobStore {
    pub(crate) fn run(&self, id: JobId) -> Option<&Run> {
        self.topics.runs.by_id.get(&id).map(Arc::as_ref)
    }

    pub(crate) fn run_count(&self) -> usize {
        self.topics.runs.by_id.len()
    }

    pub(crate) fn is_run_active(&self, id: JobId) -> bool {
        self.run(id).is_some_and(|run| run.state == RunState::Running)
    }

    /// Returns the runs, newest first. `from` is the `started_index` and the ID of the first run to return.
    pub(crate) fn newest_runs(&self, from: Option<(u64, JobId)>) -> impl Iterator<Item = &Run> {
        let older = self.topics.runs.by_start.range(..=from.unwrap_or((u64::MAX, JobId(0))));
        older.rev().filter_map(|(_, id)| self.run(*id))
    }

    pub(crate) fn runs_between(&self, ids: RangeInclusive<JobId>) -> impl Iterator<Item = &Run> {
        self.topics.runs.by_id.range(ids).map(|(_, run)| &**run)
    }

    /// Returns the runs with a deadline that is not after `now_ms`.
    pub(crate) fn runs_due(&self, now_ms: u64) -> impl Iterator<Item = &Run> {
        let due = self.topics.runs.by_deadline.iter().take_while(move |(at_ms, _)| *at_ms <= now_ms);
        due.filter_map(|(_, id)| self.run(*id))
    }

    /// Returns the jobs of a run in dependency order.
    pub(crate) fn jobs_of<'a>(&'a self, run: &'a Run) -> impl Iterator<Item = &'a Job> {
        run.jobs.iter().filter_map(|id| self.job(*id))
    }

    /// Starts a run. Each template is a name and a job, and refers to its prerequisites by their names in `templates`. If a run
    /// with this key is already stored, returns that run's ID and starts nothing. If an error is returned, no job has been
    /// accepted.
    pub(crate) fn start_run(
        &mut self,
        at: AppliedEntry,
        key: &str,
        name: &str,
        mut templates: Vec<(String, JobSpec)>,
    ) -> Result<JobId, Reply> {
        let id = Run::id_of(key);
        if let Some(run) = self.run(id) {
            return if run.name == name { Ok(id) } else { Err(Rejection::KeyInUse.into()) };
        }
        if !(1..=RUN_JOBS_MAX).contains(&templates.len()) {
            return Err(Reply::error(400, format!("a run must have 1 to {RUN_JOBS_MAX} jobs")));
        }
        self.check_room(templates.iter().map(|(_, spec)| spec))?;
        let named: Vec<_> = templates.iter().map(|(name, spec)| (name.as_str(), spec)).collect();
        let order = dependency_order(&named).map_err(|error| Reply::error(400, error.message))?;
        let key_of = |name: &str| format!("{id}/{name}");
        let id_of = |name: &str| JobId::from_key(&key_of(name));
        let jobs: Arc<[JobId]> = order.iter().map(|position| id_of(named[*position].0)).collect();
        let unused: BTreeSet<_> = jobs.iter().filter(|job| self.job(**job).is_none()).collect();
        if unused.len() < jobs.len() {
            return Err(Rejection::KeyInUse.into());
        }
        self.topics.runs.insert(Arc::new(Run {
            id,
            name: name.to_owned(),
            state: RunState::Running,
            unfinished: jobs.len(),
            jobs,
            started_index: at.index,
            started_ms: at.at_ms,
            ended_ms: None,
            deadlines: Deadlines::default(),
            is_latest: false,
        }));
        for position in order {
            let (name, spec) = &mut templates[position];
            let resolve = |(name, is_any)| Prerequisite { id: id_of(name), is_any };
            let options = spec.options();
            spec.set_prerequisites(options.prerequisites().map(resolve).collect());
            spec.set_run(id);
            if spec.option("name").is_none() {
                spec.set_option("name", name.clone());
            }
            self.accept(at, Job::accept(at, id_of(name), &key_of(name), spec));
        }
        Ok(id)
    }

    /// Cancels all unfinished jobs of a run, including `after_any` jobs, which would otherwise start once their prerequisites are
    /// cancelled.
    pub(crate) fn cancel_run(&mut self, at: AppliedEntry, id: JobId) -> Reply {
        self.cancel_run_because(at, id, "its run was cancelled")
    }

    pub(super) fn cancel_run_because(&mut self, at: AppliedEntry, id: JobId, why: &str) -> Reply {
        let Some(run) = self.run(id) else { return Reply::no_such_run() };
        if matches!(run.state, RunState::Finished | RunState::Failed) {
            return Reply::error(409, format!("the run has ended: it is {}", run.state.name()));
        }
        let unfinished = self.jobs_of(run).filter(|job| !job.state.is_final());
        for job in unfinished.map(|job| job.id).collect::<Vec<_>>() {
            self.change(at, job, |job| job.finish(at, JobState::Cancelled, why));
        }
        self.run_reply(id)
    }

    /// Retries a run's failed, dead, lost and cancelled jobs. Jobs that succeeded do not run again.
    pub(super) fn retry_run(&mut self, at: AppliedEntry, id: JobId) -> Reply {
        let Some(run) = self.run(id) else { return Reply::no_such_run() };
        let unsuccessful =
            self.jobs_of(run).filter(|job| job.state.is_final() && job.state != JobState::Finished);
        let attempts: Vec<_> = unsuccessful.map(|job| (job.id, job.attempt)).collect();
        if attempts.is_empty() {
            return Reply::error(409, format!("the run is {} and has no job to retry", run.state.name()));
        }
        let mut has_retried = false;
        for (job, attempt) in attempts {
            has_retried |= self.retry(at, job, attempt) == ApplyResult::Changed(job);
        }
        if has_retried { self.run_reply(id) } else { Rejection::StartedOnce.into() }
    }

    fn run_reply(&self, id: JobId) -> Reply {
        Reply::ok(json!({"id": id.to_string(), "state": self.run(id).map(|run| run.state.name())}))
    }

    fn run_of_mut(&mut self, job: JobId) -> Option<&mut Run> {
        let id = self.job(job)?.run()?;
        self.topics.runs.by_id.get_mut(&id).map(Arc::make_mut)
    }

    /// Records that a job has ended. If it was the last unfinished job of a run, ends the run and returns the run's ID.
    pub(super) fn count_ended_in_run(&mut self, at: AppliedEntry, job: JobId) -> Option<JobId> {
        let run = self.run_of_mut(job)?;
        run.unfinished -= 1;
        let run = (run.unfinished == 0).then(|| run.clone())?;
        let state = self.jobs_of(&run).fold(RunState::Finished, |state, job| match job.state {
            JobState::Failed | JobState::Dead | JobState::Lost => RunState::Failed,
            JobState::Cancelled if state == RunState::Finished => RunState::Cancelled,
            _ => state,
        });
        let id = run.id;
        self.replace_run(Run { state, ended_ms: Some(at.at_ms), deadlines: Deadlines::default(), ..run });
        Some(id)
    }

    pub(super) fn count_retried_in_run(&mut self, job: JobId) {
        let Some(run) = self.run_of_mut(job) else { return };
        run.unfinished += 1;
        if run.state != RunState::Running {
            let run = Run { state: RunState::Running, ended_ms: None, ..run.clone() };
            self.topics.definitions.schedules.on_run_retried(&run.name, run.id);
            self.replace_run(run);
        }
    }

    /// Keeps a run that has just ended in place of the oldest kept run with its name. Arrays and output files can be huge, so a run with
    /// either expires as usual.
    pub(super) fn keep_as_latest(&mut self, id: JobId) {
        let Some(run) = self.run(id).filter(|run| self.definitions().has(&run.name) && self.has_started(run))
        else {
            return;
        };
        if self
            .jobs_of(run)
            .map(|job| job.spec.options())
            .any(|options| options.array.is_some() || options.keep_output || !options.outputs.is_empty())
        {
            return;
        }
        let same_name = (run.name.clone(), 0, JobId(0))..(run.name.clone(), u64::MAX, JobId(0));
        self.change_run(id, |run| run.is_latest = true);
        if let Some(&(.., oldest)) = self.topics.runs.latest.range(same_name).nth_back(LATEST_MAX) {
            self.change_run(oldest, |run| run.is_latest = false);
        }
    }

    /// Lets the runs of the definitions that have been removed from this file expire as usual.
    pub(super) fn release_latest(&mut self, file: &str) {
        let kept = self.topics.runs.latest.range((file.to_owned(), 0, JobId(0))..);
        let kept = kept.take_while(|(name, ..)| name.starts_with(file));
        let removed: Vec<JobId> =
            kept.filter(|(name, ..)| !self.definitions().has(name)).map(|(.., id)| *id).collect();
        removed.into_iter().for_each(|id| self.change_run(id, |run| run.is_latest = false));
    }

    pub(super) fn change_run(&mut self, id: JobId, change: impl FnOnce(&mut Run)) {
        if let Some(mut run) = self.run(id).cloned() {
            change(&mut run);
            self.replace_run(run);
        }
    }

    /// Stores a run whose state has changed. Its jobs are reindexed, because the run's state decides how long they are kept.
    fn replace_run(&mut self, run: Run) {
        self.reindex(&Arc::clone(&run.jobs), |store| store.topics.runs.insert(Arc::new(run)));
    }
}

impl Reply {
    pub(crate) fn no_such_run() -> Self {
        Self::error(
            404,
            "there is no such run, or it ended so long ago that it was removed; `scheduler runs` lists the IDs",
        )
    }
}
