//! Recognizes the defined jobs that hang. Nothing proves that a program hangs, so a job counts as hung if one of its runs has been reported
//! as slow, or if a run takes unusually long and the job has come due again in the meantime. A schedule with `warn_after_s` states
//! how long its runs may take, so only the first rule applies to it.

use super::history::EventKind;
use crate::job::{Job, JobId, JobState};
use crate::state_machine::{JobStore, Run};
use std::collections::{BTreeMap, BTreeSet};

/// A run takes unusually long at this multiple of the job's median success, but not before `UNUSUAL_MIN_MS`.
const UNUSUAL_FACTOR: u64 = 2;
const UNUSUAL_MIN_MS: u64 = 5000;

/// A hung job with this many unfinished runs is reported without waiting for `warn_after_s`. Healthy jobs often overlap once or twice.
const PILE_RUNS_MIN: usize = 4;

/// At most this many of the newest jobs with the same name are searched for later runs.
const SEARCHED_MAX: usize = 128;

#[derive(Debug)]
pub(crate) struct HungJob {
    /// The runs that take too long.
    pub(crate) runs: BTreeSet<JobId>,
    /// The number of runs in which the job is running or waiting.
    pub(crate) unfinished: usize,
    /// Whether a schedule skips or queues its occurrences because of the job.
    pub(crate) holds_up_schedule: bool,
    /// Whether a schedule queues them. Unlike a skipped occurrence, a queued one has no notification of its own.
    has_queue: bool,
}

/// The hung jobs by their full names.
pub(crate) type HungJobs = BTreeMap<String, HungJob>;

impl HungJob {
    pub(crate) fn is_piling_up(&self) -> bool {
        self.unfinished >= PILE_RUNS_MIN
    }

    /// Returns the runs that should be marked as slow before their deadline.
    pub(crate) fn unreported(&self, store: &JobStore) -> impl Iterator<Item = JobId> {
        let runs = self
            .runs
            .iter()
            .filter(|_| self.is_piling_up() || self.has_queue)
            .filter_map(|id| store.run(*id));
        runs.filter(|run| !run.deadlines.is_slow).map(|run| run.id)
    }
}

pub(crate) fn hung_jobs(store: &JobStore, now_ms: u64) -> HungJobs {
    let mut held: BTreeMap<String, Vec<(&Job, &Run)>> = BTreeMap::new();
    for job in store.with_workers() {
        let defined = store.array_or_self(job);
        if let Some((name, run)) = store.defined_name(defined).zip(defined.run().and_then(|id| store.run(id)))
        {
            held.entry(name).or_default().push((job, run));
        }
    }
    let hung = |(name, held): (String, Vec<_>)| examine(store, &name, &held, now_ms).map(|job| (name, job));
    held.into_iter().filter_map(hung).collect()
}

fn examine(store: &JobStore, name: &str, held: &[(&Job, &Run)], now_ms: u64) -> Option<HungJob> {
    let usual_ms = store.topics.records.median_success_ms(name).unwrap_or(0);
    let limit_ms = usual_ms.saturating_mul(UNUSUAL_FACTOR).max(UNUSUAL_MIN_MS);
    let is_unusual =
        |job: &Job| job.last_transition().is_some_and(|event| now_ms.saturating_sub(event.at_ms) >= limit_ms);
    let has_own_limit = |run: &Run| {
        store.definitions().schedule_spec(&run.name).is_some_and(|spec| spec.warn_after_s.is_some())
    };
    let mut long = held
        .iter()
        .filter(|(job, run)| run.deadlines.is_slow || (is_unusual(job) && !has_own_limit(run)))
        .peekable();
    let namesakes = store.named(long.peek()?.0.spec.option("name")?).take(SEARCHED_MAX);
    let recent: Vec<&Job> =
        namesakes.filter(|job| store.defined_name(job).as_deref() == Some(name)).collect();
    let is_due_again = |run: &Run| {
        recent.first().is_some_and(|newest| newest.run() != Some(run.id)) || holds_up_schedule(store, run)
    };
    let runs: BTreeSet<JobId> =
        long.filter(|(_, run)| run.deadlines.is_slow || is_due_again(run)).map(|(_, run)| run.id).collect();
    let waiting = recent.iter().filter(|job| job.state == JobState::Accepted).filter_map(|job| job.run());
    let unfinished: BTreeSet<JobId> = held.iter().map(|(_, run)| run.id).chain(waiting).collect();
    let holds_up_schedule = held.iter().any(|(_, run)| holds_up_schedule(store, run));
    let mut schedules = held.iter().filter_map(|(_, run)| store.definitions().schedules.get(&run.name));
    let has_queue = schedules.any(|schedule| !schedule.queue.is_empty());
    (!runs.is_empty()).then_some(HungJob { runs, unfinished: unfinished.len(), holds_up_schedule, has_queue })
}

/// Whether the run's schedule has queued or skipped an occurrence since it last started one.
fn holds_up_schedule(store: &JobStore, run: &Run) -> bool {
    store.definitions().schedules.get(&run.name).is_some_and(|schedule| {
        let mut since = schedule.history.events.iter().rev().take_while(|event| event.run.is_none());
        !schedule.queue.is_empty() || since.any(|event| event.what == EventKind::Skipped)
    })
}
