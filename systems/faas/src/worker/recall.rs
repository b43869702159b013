//! The worker's side of the agreement on which tasks a slot has started. `python/recalls.py` is the other side.
//!
//! A slot's reports lag behind the slot, so they never prove that a task has not started. The worker therefore follows two rules:
//! - A task leaves a slot with its attempt number only if the zygote has confirmed that the task did not start there and never will, or if
//!   the slot has announced that it exits before that task.
//! - Before a slot is killed because of one task, the other wanted tasks are recalled. If one of them has started, the first task has ended
//!   by itself, and the slot is not killed.

use core::time::Duration;
use machine::Instant;

/// Once a task has run for this long, the tasks behind it in its slot are recalled. The time is well above a time slice of the kernel, so
/// that a busy machine causes few recalls.
const RECALL_AFTER: Duration = Duration::from_millis(20);

/// A refused recall is repeated after this time.
const RETRY_AFTER: Duration = Duration::from_millis(5);

/// A kill waits at most this long for a recall, because a function may have stopped its process or corrupted its connection. Any other
/// task that has started by then is reported as lost.
const KILL_DELAY_MAX: Duration = Duration::from_secs(5);

/// The zygote's information about a slot. The numbers are values of `AssignedTask::sequence`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecallEvent {
    /// The slot skips the recalled tasks after `started`.
    Recalled { started: u64 },
    /// Nothing was recalled, because the slot is between two tasks.
    Refused,
    /// The slot has ended, and `started` is the last task that it started.
    Ended { started: u64 },
}

impl RecallEvent {
    /// Parses a line of the zygote into a launch number and an event.
    pub(super) fn parse(line: &str) -> Option<(u64, Self)> {
        let mut words = line.split(' ');
        let verb = words.next()?;
        let mut number = || words.next()?.parse().ok();
        let launch = number()?;
        let event = match verb {
            "recalled" => Self::Recalled { started: number()? },
            "refused" => Self::Refused,
            "started" => Self::Ended { started: number()? },
            _ => return None,
        };
        Some((launch, event))
    }
}

/// The state of the recalls from one slot's process. Tasks are identified by their sequence numbers.
#[derive(Debug, Default)]
pub(super) struct Recall {
    /// The last task of the recall that the zygote has not answered yet.
    pending: Option<u64>,
    /// The last task of the latest successful recall.
    settled: u64,
    retry_at: Instant,
    /// The task whose kill waits for a recall, and the end of that wait.
    delayed_kill: Option<(u64, Instant)>,
}

impl Recall {
    pub(super) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Returns when to recall from a slot that holds the tasks `first` to `last`, and has been running `first` since `since`.
    pub(super) fn due(&self, first: u64, last: u64, has_cancelled: bool, since: Instant) -> Option<Instant> {
        if first == last || self.is_pending() || last <= self.settled {
            return None;
        }
        let is_urgent = has_cancelled || self.kill_at(first).is_some();
        Some(self.retry_at.max(if is_urgent { since } else { since + RECALL_AFTER }))
    }

    pub(super) fn on_request(&mut self, last: u64) {
        self.pending = Some(last);
    }

    /// Ends the pending recall, and returns its last task.
    pub(super) fn on_recalled(&mut self) -> u64 {
        self.settled = self.pending.take().unwrap_or(self.settled);
        self.settled
    }

    pub(super) fn on_refused(&mut self, now: Instant) {
        self.pending = None;
        self.retry_at = now + RETRY_AFTER;
    }

    /// If the kill of `task` is waiting for a recall, returns the end of that wait.
    pub(super) fn kill_at(&self, task: u64) -> Option<Instant> {
        self.delayed_kill.and_then(|(sequence, at)| (sequence == task).then_some(at))
    }

    /// Makes the kill of `task` wait for a recall. Returns `false` if it has already waited for `KILL_DELAY_MAX`.
    pub(super) fn delay_kill(&mut self, task: u64, now: Instant) -> bool {
        let at = self.kill_at(task).unwrap_or(now + KILL_DELAY_MAX);
        self.delayed_kill = Some((task, at));
        at > now
    }
}
