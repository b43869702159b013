//! Workers that are held for large jobs, which smaller ones would otherwise pass for ever: each takes what becomes free before there
//! is enough.
//!
//! Later jobs still go to such a worker if their time limits end before there is room for the large one, for then they do not delay it
//! (backfilling; Lifka, "The ANL/IBM SP Scheduling System", 1995).

use super::Candidate;
use crate::job::{JobSpec, Size};
use core::time::Duration;
use std::collections::BTreeMap;

/// So long jobs of a size are passed before a worker is held for one, which leaves processors idle.
pub(super) const RESERVE_AFTER: Duration = Duration::from_secs(5);

/// A job that a worker has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HeldJob {
    /// Until its time limit.
    pub(super) left: Duration,
    pub(super) worker: u16,
    pub(super) size: Size,
}

/// By worker: after how long it has room at the latest.
#[derive(Debug, Default)]
pub(super) struct Reservations(BTreeMap<u16, Duration>);

impl Reservations {
    /// Holds the one of these workers that has room for such a job first, of those that are not held yet.
    pub(super) fn reserve(&mut self, size: Size, workers: &[Candidate], mut held: Vec<HeldJob>) {
        held.sort_unstable();
        let others = workers.iter().filter(|each| !self.0.contains_key(&each.worker));
        if let Some((after, worker)) = others.map(|each| (room_after(size, *each, &held), each.worker)).min()
        {
            self.0.insert(worker, after);
        }
    }

    /// Whether a later job may go to that worker.
    pub(super) fn allow(&self, spec: &JobSpec, worker: u16) -> bool {
        self.0.get(&worker).is_none_or(|after| Duration::from_millis(spec.timeout_ms) < *after)
    }
}

/// When enough of a worker's jobs have reached their time limits. `held` is in that order.
fn room_after(size: Size, mut worker: Candidate, held: &[HeldJob]) -> Duration {
    let (number, mut after) = (worker.worker, Duration::ZERO);
    for job in held.iter().filter(|job| job.worker == number) {
        if worker.has_room_for(size) {
            break;
        }
        worker.assigned_cpu_milli -= job.size.cpu_milli;
        worker.assigned_memory_mb -= job.size.memory_mb;
        after = job.left;
    }
    after
}
