//! The order in which tasks start. Higher priorities go first. Within a priority, the tasks of applications go in the order of their
//! arrival, and sandboxed functions take turns.
//!
//! Each core keeps the exact order of its own tasks. The cores compare their queues only by *period* of arrival, so that they need not
//! exchange a message for each task (see `dispatch/urgent_tasks.rs`). Tasks of different cores that arrive within one period may therefore
//! start in any order. A client avoids this by keeping its tasks on one core (see `api/submissions.rs`).

use super::Tasks;
use super::task::{Call, Stage, Task};
use crate::apps::FunctionKind;
use crate::message::Rank;
use crate::uuid::Uuid;
use machine::Instant;

/// The length of a period, in microseconds. A shorter one causes more messages and smaller batches. The manual states this number.
const PERIOD_US: u64 = 50_000;

/// Arrivals are in microseconds. That of a recovered task is the Unix time of its acceptance. That of a new task is this larger number plus
/// the monotonic time, which all cores share, and which a step of the clock does not affect.
const STARTUP: u64 = PERIOD_US << 40;

fn arrival_at(now: Instant) -> u64 {
    STARTUP + now.nanos() / 1000
}

/// Whether the tasks of a function start in the order of their arrival.
pub(crate) fn is_ordered(function: Uuid) -> bool {
    FunctionKind::of(function) == FunctionKind::App
}

impl Call {
    pub(crate) fn is_ordered(&self) -> bool {
        is_ordered(self.function)
    }
}

impl Rank {
    pub(crate) const MIN: Self = Self::of_priority(i8::MIN);

    /// Returns the lowest rank with this priority.
    pub(crate) const fn of_priority(priority: i8) -> Self {
        Self { priority, seniority: 0 }
    }

    pub(crate) fn has_arrival(self) -> bool {
        self.seniority > 0
    }

    /// Returns the lowest rank that exceeds this one.
    pub(crate) fn successor(self) -> Self {
        Self { seniority: self.seniority.saturating_add(1), ..self }
    }

    /// Whether a task of this rank must start before a task of rank `other` may be prefetched.
    pub(crate) fn precedes(self, other: Self) -> bool {
        if other.has_arrival() { self > other } else { self.priority > other.priority }
    }

    /// Returns the rank that other cores learn: the lowest rank of the same period, or `None` if the period has not ended.
    pub(crate) fn rounded(self, now: Instant) -> Option<Self> {
        if !self.has_arrival() {
            return Some(self);
        }
        let last = (u64::MAX - self.seniority) / PERIOD_US * PERIOD_US + PERIOD_US - 1;
        (last < arrival_at(now)).then_some(Self { seniority: u64::MAX - last, ..self })
    }
}

/// Returns the end of the current period.
pub(crate) fn period_end(now: Instant) -> Instant {
    Instant::from_nanos((now.nanos() + 1).next_multiple_of(PERIOD_US * 1000))
}

impl Tasks {
    /// Gives a new or manually retried task its place behind all others. The task keeps that place through delays and attempts.
    pub(crate) fn record_arrival(&mut self, id: Uuid, now: Instant) {
        if let Some(&Task { stage: Stage::Queued(item), ref call, .. }) = self.get(id)
            && call.is_ordered()
        {
            self.last_arrival = arrival_at(now).max(self.last_arrival + 1);
            self.queue.set_arrival(item, self.last_arrival);
        }
    }

    /// Restores the order after recovery, because a snapshot lists the tasks in any order.
    pub(super) fn recover_arrivals(&mut self) {
        for (_, task) in self.tasks.iter().filter(|(_, task)| task.call.is_ordered()) {
            if let Stage::Queued(item) = task.stage {
                self.queue.set_arrival(item, task.times.accepted);
            }
        }
    }

    /// Returns the rank of the task that [`front`](Self::front) returns.
    pub(crate) fn front_rank(&mut self) -> Option<Rank> {
        let &Task { stage: Stage::Queued(item), ref call, .. } = self.front()? else { return None };
        let priority = call.options.priority;
        Some(Rank { priority, seniority: self.queue.arrival(item).map_or(0, |arrival| u64::MAX - arrival) })
    }
}
