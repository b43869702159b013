//! Decides when the tasks of [groups](Group) run.
//!
//! Requests arrive only between turns, and replies leave only at their end. Groups therefore run in one short *round* per turn, after
//! the other tasks, which are called the *foreground*.
//!
//! The scheduler's clock counts the time that the core spends on anything but groups. A poll serves its group for the poll's duration,
//! divided by the group's share. A group is *due* once the clock has passed that time. In a turn without foreground work, the clock is set
//! to that of the next group, so no time is wasted, and no group owes the time that nobody else wanted. A group that had no ready task
//! starts at the current time, so it saves nothing up.

use super::group::{FULL_SHARE, Group};
use super::run_queue::RunQueue;
use machine::id::Key;
use std::collections::VecDeque;

/// The length of a round in a turn without foreground work. A request waits for this time plus one poll. A turn without
/// work takes a few microseconds, so a shorter time would waste more of the core.
pub(super) const SLICE_NANOS: u64 = 25_000;
/// A round ends after this time even if groups are still due, so that they cannot starve sockets and timers.
const ROUND_NANOS_MAX: u64 = 1_000_000;
/// A group makes up for at most this much of the foreground's time, for example after a stall.
const ARREARS_NANOS_MAX: u64 = 10_000_000;

/// The arguments named `now` are the core's nanoseconds, from any origin.
#[derive(Default)]
pub(super) struct Scheduler {
    /// The groups that have ready tasks, or had some in this round. They are few, so they are searched linearly.
    groups: Vec<ReadyGroup>,
    clock: u64,
    /// The core's time at which `clock` was last brought up to date.
    updated_at: u64,
    round_began: u64,
    is_foreground_idle: bool,
}

struct ReadyGroup {
    group: Group,
    tasks: VecDeque<Key>,
}

impl Scheduler {
    /// Returns whether a task is ready. It is exact only between rounds.
    #[inline]
    pub(super) fn has_tasks(&self) -> bool {
        !self.groups.is_empty()
    }

    pub(super) fn push(&mut self, group: &Group, task: Key) {
        if let Some(ready) = self.groups.iter_mut().find(|ready| ready.group.is(group)) {
            ready.tasks.push_back(task);
        } else {
            group.served_until().update(|until| until.max(self.clock));
            self.groups.push(ReadyGroup { group: group.clone(), tasks: [task].into() });
        }
    }

    pub(super) fn begin_round(&mut self, now: u64, is_foreground_idle: bool) {
        self.update_clock(now);
        self.round_began = self.updated_at;
        self.is_foreground_idle = is_foreground_idle;
        for ready in &self.groups {
            ready
                .group
                .served_until()
                .update(|until| until.max(self.clock.saturating_sub(ARREARS_NANOS_MAX)));
        }
    }

    /// Returns the next task of this round. The caller must poll it, and then call [`charge`](Self::charge).
    pub(super) fn next(&mut self, run_queue: &RunQueue) -> Option<(Group, Key)> {
        let waiting = self.groups.iter_mut().filter(|ready| !ready.tasks.is_empty());
        let ready = waiting.min_by_key(|ready| ready.group.served_until().get())?;
        let served_until = ready.group.served_until().get();
        let elapsed = self.updated_at - self.round_began;
        if self.is_foreground_idle && elapsed < SLICE_NANOS {
            self.clock = served_until;
        } else if self.is_foreground_idle || served_until >= self.clock || elapsed >= ROUND_NANOS_MAX {
            return None;
        }
        Some((ready.group.clone(), run_queue.take_next(&mut ready.tasks)?))
    }

    /// Charges a group for the time since the last charge or update of the clock.
    pub(super) fn charge(&mut self, group: &Group, now: u64) {
        // A poll never counts as free, so that the round ends even if the clock is coarse.
        let took = now.saturating_sub(self.updated_at).max(1);
        self.updated_at += took;
        group.served_until().update(|until| until + took * u64::from(FULL_SHARE) / u64::from(group.share()));
    }

    pub(super) fn end_round(&mut self) {
        self.groups.retain(|ready| !ready.tasks.is_empty());
    }

    /// Counts the time since the last update as the foreground's.
    pub(super) fn update_clock(&mut self, now: u64) {
        self.clock += now.saturating_sub(self.updated_at);
        self.updated_at = self.updated_at.max(now);
    }
}
