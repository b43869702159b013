//! Keeps manual runs and retries from overlapping with other runs, unless their schedule has `overlap = "allow"`.
//!
//! The state machine applies the policy to occurrences. A manual run or a retry exists as soon as it is requested, so the leader holds its
//! jobs back instead.

use crate::job::{Job, JobId};
use crate::schedule::OverlapPolicy;
use crate::state_machine::{JobStore, Run};
use std::collections::{BTreeMap, BTreeSet};

/// The runs that have a job on a worker.
pub(super) struct Overlap<'a> {
    store: &'a JobStore,
    by_run_name: BTreeMap<&'a str, BTreeSet<JobId>>,
    by_job_name: BTreeMap<String, BTreeSet<JobId>>,
}

impl<'a> Overlap<'a> {
    pub(super) fn new(store: &'a JobStore) -> Self {
        Self { store, by_run_name: BTreeMap::new(), by_job_name: BTreeMap::new() }
    }

    /// Returns a job's run and its full name.
    fn place(&self, job: &Job) -> Option<(&'a Run, String)> {
        let whole = self.store.array_or_self(job);
        self.store.run(whole.run()?).zip(self.store.defined_name(whole))
    }

    pub(super) fn add(&mut self, job: &Job) {
        if let Some((run, name)) = self.place(job) {
            self.by_run_name.entry(&run.name).or_default().insert(run.id);
            self.by_job_name.entry(name).or_default().insert(run.id);
        }
    }

    /// Whether the job must wait, either for another run of its schedule, or for a copy of itself if one of the two was started by the name
    /// of the job or the file.
    pub(super) fn forbids(&self, job: &Job) -> bool {
        let Some((run, name)) = self.place(job) else { return false };
        let definitions = self.store.definitions();
        let schedule = definitions.schedule_spec(&run.name);
        let has_other_run = self.by_run_name.get(&*run.name).is_some_and(|runs| !runs.contains(&run.id));
        if has_other_run && schedule.is_some_and(|spec| spec.overlap != OverlapPolicy::Allow) {
            return true;
        }
        let copies = self.by_job_name.get(&name).filter(|runs| !runs.contains(&run.id));
        let mut copies = copies.into_iter().flatten().filter_map(|id| self.store.run(*id));
        copies.any(|other| schedule.is_none() || definitions.schedule_spec(&other.name).is_none())
            && name.split_once(':').is_some_and(|(file, job)| {
                let mut schedules = definitions.schedules_of(file, Some(job));
                schedules.any(|each| definitions.spec_of(each).overlap != OverlapPolicy::Allow)
            })
    }
}
