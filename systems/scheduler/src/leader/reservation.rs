//! Reserves workers for large jobs. Otherwise smaller jobs would take resources as soon as they become free, and a
//! large job would starve because enough resources would never be free at the same time.
//!
//! A job that is behind the large job in the queue may still run on the reserved worker, if its time limit ends before the large job could
//! start. Such a job does not delay the large job (backfilling; Lifka, "The ANL/IBM SP Scheduling System", 1995).

use super::Candidate;
use crate::job::{JobSpec, Size, TIMEOUT_MAX};
use core::time::Duration;
use std::collections::BTreeMap;

/// When jobs of some size have been overtaken by smaller jobs for this long, a worker is reserved for a job of that size. Workers are not
/// reserved immediately, because a reservation leaves CPUs idle.
pub(super) const RESERVE_AFTER: Duration = Duration::from_secs(5);

/// A job that is assigned to a worker or running on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HeldJob {
    /// The time remaining until the job's time limit, or `TIMEOUT_MAX` if it has none.
    pub(super) left: Duration,
    pub(super) worker: u16,
    pub(super) size: Size,
}

/// The reserved workers. The value is the longest time that the large job may have to wait for room on that worker.
#[derive(Debug, Default)]
pub(super) struct Reservations(BTreeMap<u16, Duration>);

impl Reservations {
    /// Among the workers that are not reserved yet, reserves the one that will first have room for a job of this size.
    pub(super) fn reserve(&mut self, size: Size, workers: &[Candidate], mut held: Vec<HeldJob>) {
        held.sort_unstable();
        let others = workers.iter().filter(|each| !self.0.contains_key(&each.worker));
        if let Some((after, worker)) = others.map(|each| (room_after(size, *each, &held), each.worker)).min()
        {
            self.0.insert(worker, after);
        }
    }

    /// Whether a later job may be assigned to `worker` without delaying a reservation. A hung job must wait, because the reservation may
    /// depend on the end of its runs. The job of a run does not wait behind a job without a time limit.
    pub(super) fn allow(&self, spec: &JobSpec, is_hung: bool, worker: u16) -> bool {
        let is_in_time = |after| {
            !is_hung
                && (Duration::from_millis(spec.timeout_ms) < after
                    || (spec.is_of_run() && after >= TIMEOUT_MAX))
        };
        self.0.get(&worker).is_none_or(|after| spec.size().is_zero() || is_in_time(*after))
    }
}

/// Returns the time until the worker has room for `size`, assuming that each of its jobs runs until its time limit.
/// `held` is sorted by remaining time, and lacks the hung jobs. If those are in the way, the result is `Duration::MAX`.
fn room_after(size: Size, mut worker: Candidate, held: &[HeldJob]) -> Duration {
    let (number, mut after) = (worker.worker, Duration::ZERO);
    for job in held.iter().filter(|job| job.worker == number) {
        if worker.has_room_for(size) {
            break;
        }
        // The job's CPUs may already have been lent.
        worker.assigned_cpu_milli = worker.assigned_cpu_milli.saturating_sub(job.size.cpu_milli);
        worker.assigned_memory_mb -= job.size.memory_mb;
        after = job.left;
    }
    if worker.has_room_for(size) { after } else { Duration::MAX }
}
