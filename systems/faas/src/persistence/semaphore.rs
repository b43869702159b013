//! Decides when the tasks of one function name may start under their concurrency and rate limits. `shared_store/lua/queue.lua` and
//! `rates.lua` follow the same rules. Times and intervals are in microseconds.
//!
//! A task with a rate limit is due one interval after the previous start. The interval begins when a task gets a slot, and not when it gets
//! its permit. Otherwise permits would accumulate while the workers are busy, and their tasks would then start in a burst.

use crate::uuid::Uuid;
use core::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A start that is at most this late counts as punctual, so that the latency of timers and messages does not lower the rate.
const LATENESS_US_MAX: u64 = 20_000;

/// The sort key that orders waiting requests: the task's priority, its acceptance time, and the request's number on the task's core.
pub(super) type Rank = (Reverse<i8>, u64, u64);

/// The limits of a task. Functions that share a name may have different limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskLimits {
    pub concurrency: u32,
    /// The interval of the rate limit, or 0 if there is none.
    pub interval_us: u64,
}

#[derive(Debug, Default)]
pub(super) struct Semaphore {
    holders: BTreeSet<Uuid>,
    /// The holders with a rate limit that have not started, each with its interval.
    starting: BTreeMap<Uuid, u64>,
    /// The waiting tasks by their limits, so that a task with a tight limit does not block the others.
    waiting: BTreeMap<TaskLimits, BTreeSet<(Rank, Uuid)>>,
    requests: BTreeMap<Uuid, (TaskLimits, Rank)>,
    /// The time of the latest start under a rate limit, or 0.
    pub last_start: u64,
    /// The task of that start, and the previous value of `last_start`.
    undo: Option<(Uuid, u64)>,
}

impl Semaphore {
    pub(super) fn is_idle(&self) -> bool {
        self.holders.is_empty() && self.requests.is_empty()
    }

    pub(super) fn holders(&self) -> usize {
        self.holders.len()
    }

    pub(super) fn request(&mut self, task: Uuid, limits: TaskLimits, rank: Rank) {
        self.release(task);
        self.requests.insert(task, (limits, rank));
        self.waiting.entry(limits).or_default().insert((rank, task));
    }

    pub(super) fn take(&mut self, task: Uuid) {
        self.release(task);
        self.holders.insert(task);
    }

    pub(super) fn release(&mut self, task: Uuid) {
        self.holders.remove(&task);
        self.starting.remove(&task);
        self.undo.take_if(|(latest, _)| *latest == task);
        if let Some((limits, rank)) = self.requests.remove(&task)
            && let Some(line) = self.waiting.get_mut(&limits)
        {
            line.remove(&(rank, task));
            if line.is_empty() {
                self.waiting.remove(&limits);
            }
        }
    }

    pub(super) fn record_start(&mut self, task: Uuid, now: u64) {
        let Some(interval_us) = self.starting.remove(&task) else { return };
        let due = self.last_start + interval_us;
        self.undo = Some((task, self.last_start));
        self.last_start = if now.abs_diff(due) <= LATENESS_US_MAX { due } else { now };
    }

    /// Releases the permit of a task that its worker has returned, and takes back its start unless another has followed.
    pub(super) fn undo_start(&mut self, task: Uuid) {
        if let Some((_, previous)) = self.undo.filter(|(latest, _)| *latest == task) {
            self.last_start = previous;
        }
        self.release(task);
    }

    /// Returns when a task with these limits may get a permit, or `None` if another task must first start or end.
    fn due(&self, TaskLimits { concurrency, interval_us }: TaskLimits) -> Option<u64> {
        let granted_us = interval_us * self.starting.len() as u64;
        let due = if interval_us == 0 || self.last_start == 0 {
            0
        } else {
            self.last_start + granted_us + interval_us
        };
        (self.holders.len() < concurrency as usize && granted_us < LATENESS_US_MAX).then_some(due)
    }

    pub(super) fn next_due(&self) -> Option<u64> {
        self.waiting.keys().filter_map(|limits| self.due(*limits)).min()
    }

    /// Grants a permit to the first waiting task whose limits allow it. Returns the task and its request's number.
    pub(super) fn grant_next(&mut self, now: u64) -> Option<(Uuid, u64)> {
        let open = self.waiting.iter().filter(|(limits, _)| self.due(**limits).is_some_and(|due| due <= now));
        let (((_, _, number), task), limits) =
            open.filter_map(|(limits, line)| Some((*line.first()?, *limits))).min()?;
        self.take(task);
        if limits.interval_us > 0 {
            self.starting.insert(task, limits.interval_us);
        }
        Some((task, number))
    }
}
