//! The queue of jobs that are waiting for a worker. It is ordered by acceptance, so a job that lost its worker keeps
//! its place ahead of newer jobs.
//!
//! Jobs are also indexed by their demand, which is the CPU, the memory and the labels that they require of a worker. The leader scans the
//! queue after every event, and must be able to skip thousands of jobs that fit no worker.

use crate::job::{Demand, Job, JobId};
use core::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, btree_set};

/// A job's sort key in the queue: the Raft log index at which the job was accepted, then the job's ID.
type Place = (u64, JobId);

#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    all: BTreeSet<Place>,
    by_demand: BTreeMap<Demand, BTreeSet<Place>>,
}

impl Queue {
    pub(super) fn insert(&mut self, job: &Job) {
        let place = (job.accepted_index, job.id);
        self.all.insert(place);
        self.by_demand.entry(job.spec.demand()).or_default().insert(place);
    }

    pub(super) fn remove(&mut self, job: &Job) {
        let (place, demand) = ((job.accepted_index, job.id), job.spec.demand());
        self.all.remove(&place);
        if self.by_demand.get_mut(&demand).is_some_and(|same| same.remove(&place) && same.is_empty()) {
            self.by_demand.remove(&demand);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = JobId> {
        self.all.iter().map(|(_, id)| *id)
    }

    /// Returns the distinct demands of the queued jobs.
    pub(super) fn demands(&self) -> impl Iterator<Item = &Demand> {
        self.by_demand.keys()
    }

    pub(super) fn fitting(&self, fits: impl Fn(&Demand) -> bool) -> Fitting<'_> {
        let mut lines: Vec<_> =
            self.by_demand.iter().filter(|(demand, _)| fits(demand)).map(|(_, same)| same.iter()).collect();
        let firsts = lines.iter_mut().enumerate().filter_map(|(at, line)| Some(Reverse((*line.next()?, at))));
        Fitting { firsts: firsts.collect(), lines, last_line: None }
    }
}

/// Iterates in queue order over the waiting jobs whose demands were selected by `Queue::fitting`.
pub(crate) struct Fitting<'a> {
    /// One iterator per demand.
    lines: Vec<btree_set::Iter<'a, Place>>,
    firsts: BinaryHeap<Reverse<(Place, usize)>>,
    last_line: Option<usize>,
}

impl Fitting<'_> {
    /// Skips all remaining jobs that have the same demand as the job that was returned last.
    pub(crate) fn skip_demand(&mut self) {
        self.last_line = None;
    }
}

impl Iterator for Fitting<'_> {
    type Item = JobId;

    fn next(&mut self) -> Option<JobId> {
        if let Some(at) = self.last_line.take() {
            self.firsts.extend(self.lines[at].next().map(|next| Reverse((*next, at))));
        }
        let Reverse(((_, id), at)) = self.firsts.pop()?;
        self.last_line = Some(at);
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::JobSpec;
    use crate::state_machine::transitions::AppliedEntry;

    #[test]
    fn fitting_jobs_keep_their_queue_order() {
        let job = |(index, cpu): (u64, u32)| {
            let spec = JobSpec::parse(format!(r#"{{"program":"","cpu":{cpu}}}"#).as_bytes());
            Job::accept(
                AppliedEntry { index, at_ms: 0 },
                JobId(index),
                "",
                &spec.expect("the job should be valid"),
            )
        };
        let jobs: Vec<Job> = (1..).zip([2, 9, 1, 2, 3, 1]).map(job).collect();
        let mut queue = Queue::default();
        jobs.iter().for_each(|job| queue.insert(job));
        queue.remove(&jobs[4]);
        let fitting = queue.fitting(|demand| demand.size.cpu_milli <= 4000);
        assert_eq!(fitting.map(|id| id.0).collect::<Vec<_>>(), [1, 3, 4, 6]);
        assert_eq!(
            queue.demands().map(|demand| demand.size.cpu_milli).collect::<Vec<_>>(),
            [1000, 2000, 9000]
        );
    }
}
