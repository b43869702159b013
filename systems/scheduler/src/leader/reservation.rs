//! A worker that is held for a large job, which smaller ones would otherwise pass for ever: each takes what becomes free before there
//! is enough.
//!
//! Later jobs still go to that worker if their time limits end before those of the jobs that it has, for then they delay nothing
//! (backfilling; Lifka, "The ANL/IBM SP Scheduling System", 1995).

use super::Candidate;
use crate::job::Job;
use crate::state_machine::JobStore;

/// So long a job is passed before a worker is held for it, which leaves processors idle.
const RESERVE_AFTER_MS: u64 = 5000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Reservation {
    worker: u16,
    /// How long its jobs may still run.
    busy_ms: u64,
}

impl Reservation {
    /// For a job that none of these workers has room for, the one that is free first; `None` while the job has not waited long.
    pub(super) fn for_job(job: &Job, workers: &[Candidate], store: &JobStore, wall_ms: u64) -> Option<Self> {
        if age_ms(job, wall_ms) < RESERVE_AFTER_MS {
            return None;
        }
        let reservation = |each: &Candidate| {
            let held = store.with_workers().filter(|held| held.worker == Some(each.worker));
            let left_ms = held.map(|held| held.spec.timeout_ms.saturating_sub(age_ms(held, wall_ms)));
            Self { worker: each.worker, busy_ms: left_ms.max().unwrap_or_default() }
        };
        workers.iter().map(reservation).min_by_key(|each| each.busy_ms)
    }

    /// Whether a later job may go to that worker.
    pub(super) fn allows(&self, job: &Job, worker: u16) -> bool {
        worker != self.worker || job.spec.timeout_ms < self.busy_ms
    }
}

/// For how long a job has been in its state.
fn age_ms(job: &Job, wall_ms: u64) -> u64 {
    wall_ms.saturating_sub(job.history.last().map_or(wall_ms, |event| event.at_ms))
}
