//! Decides when the tasks of [groups](Group) run.
//!
//! Requests arrive only between turns, and replies leave only at their end. Groups therefore run in one short *round* per turn, after
//! the other tasks, which are called the *foreground*.
//!
//! The scheduler's clock counts the time that the core spends on anything but groups. A poll serves its group for the poll's duration,
//! divided by the group's share. A group is *due* once the clock has passed that time. In a turn without foreground work, the clock is set
//! to that of the next group, so no time is wasted, and no group owes the time that nobody else wanted. A group that had no ready task
//! starts at the current time, so it saves nothing up.

use super::group::{FULL_SHARE, Group, GroupId};
use super::run_queue::RunQueue;
use machine::Metrics;
use machine::id::Key;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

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
    /// The groups that have ready tasks, or may still owe time.
    accounts: BTreeMap<GroupId, Account>,
    /// The number of accounts after the settled ones were last removed.
    accounts_after_sweep: usize,
    /// The groups that have ready tasks, by their [`Account::served_until`]. The group whose task is being polled is not among them.
    ready: BTreeSet<(u64, GroupId)>,
    clock: u64,
    /// The core's time at which `clock` was last brought up to date.
    updated_at: u64,
    /// It changes at the end of each round.
    round: u64,
    round_began: u64,
    /// In this round, every group counts as served until at least this time.
    served_until_min: u64,
    is_foreground_idle: bool,
    polls: u64,
    busy_nanos: u64,
}

#[derive(Default)]
struct Account {
    /// The time on the clock until which the group has used up its share.
    served_until: u64,
    last_round: Option<u64>,
    tasks: VecDeque<(Group, Key)>,
}

impl Scheduler {
    /// Returns whether a task is ready.
    #[inline]
    pub(super) fn has_tasks(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn push(&mut self, group: &Group, task: Key) {
        let account = self.accounts.entry(group.id()).or_default();
        if account.tasks.is_empty() {
            // A group whose only task has yielded was never idle, so it keeps its arrears.
            if account.last_round != Some(self.round) {
                account.served_until = account.served_until.max(self.clock);
            }
            self.ready.insert((account.served_until, group.id()));
        }
        account.tasks.push_back((group.clone(), task));
    }

    /// Forgets the ready tasks.
    pub(super) fn clear(&mut self) {
        self.accounts.clear();
        self.ready.clear();
    }

    pub(super) fn begin_round(&mut self, now: u64, is_foreground_idle: bool) {
        self.update_clock(now);
        self.round_began = self.updated_at;
        self.served_until_min = self.clock.saturating_sub(ARREARS_NANOS_MAX);
        self.is_foreground_idle = is_foreground_idle;
    }

    /// Returns the next task of this round. The caller must poll it, and then call [`charge`](Self::charge).
    pub(super) fn next(&mut self, run_queue: &RunQueue) -> Option<(Group, Key)> {
        let &(served_until, group) = self.ready.first()?;
        let served_until = served_until.max(self.served_until_min);
        let elapsed = self.updated_at - self.round_began;
        if self.is_foreground_idle && elapsed < SLICE_NANOS {
            self.clock = served_until;
        } else if self.is_foreground_idle || served_until >= self.clock || elapsed >= ROUND_NANOS_MAX {
            return None;
        }
        self.ready.pop_first();
        let account = self.accounts.get_mut(&group).expect("a ready group has an account");
        account.served_until = served_until;
        account.last_round = Some(self.round);
        run_queue.take_next(&mut account.tasks)
    }

    /// Charges a group for the time since the last charge or update of the clock, and for time that it has used outside of rounds.
    pub(super) fn charge(&mut self, group: &Group, now: u64, borrowed_nanos: u64) {
        // A poll never counts as free, so that the round ends even if the clock is coarse.
        let took = now.saturating_sub(self.updated_at).max(1);
        self.updated_at += took;
        let used = took + borrowed_nanos;
        self.polls += 1;
        self.busy_nanos += used;
        let account = self.accounts.get_mut(&group.id()).expect("a group that has run has an account");
        account.served_until += used * u64::from(FULL_SHARE) / u64::from(group.share());
        if !account.tasks.is_empty() {
            self.ready.insert((account.served_until, group.id()));
        }
    }

    pub(super) fn end_round(&mut self) {
        self.round += 1;
        if self.accounts.len() > 2 * self.accounts_after_sweep {
            self.accounts.retain(|_, account| !account.tasks.is_empty() || account.served_until > self.clock);
            self.accounts_after_sweep = self.accounts.len();
        }
    }

    pub(super) fn metrics(&self, into: &mut Metrics) {
        let ready: usize = self.accounts.values().map(|account| account.tasks.len()).sum();
        into.gauge(
            "app_group_tasks_ready",
            "tasks of groups that wait for their group's share",
            ready as i64,
        );
        into.counter("app_group_polls_total", "polls of tasks in groups", self.polls);
        into.in_seconds_only(|into| {
            into.counter("app_group_busy_ns_total", "time spent in the tasks of groups", self.busy_nanos);
        });
    }

    /// Counts the time since the last update as the foreground's.
    pub(super) fn update_clock(&mut self, now: u64) {
        self.clock += now.saturating_sub(self.updated_at);
        self.updated_at = self.updated_at.max(now);
    }
}
