//! The tasks that one core owns: a table of all of them, and the queue of those that have not ended.
//!
//! A task waits in the queue until a worker takes it under a lease. When a lease is lost, the task is retried until its
//! attempts are used up. A result is accepted only if it comes from the current holder of the lease.

mod groups;
mod inputs;
mod links;
mod order;
mod queue;
mod results;
mod resuming;
mod retention;
mod retries;
mod revocation;
mod task;
mod waiters;

use groups::Groups;
use inputs::Inputs;
pub(crate) use links::{Links, Membership, TaskInput};
pub(crate) use order::{is_ordered, period_end};
pub(crate) use queue::at_limit;
pub(crate) use results::failure;
pub(crate) use resuming::RESUME_GRACE;
use retention::EndedTasks;
pub(crate) use retries::{LAST_ERROR_BYTES_MAX, given_up};
pub(crate) use revocation::{EXPIRED, REVOKED, REVOKED_IDS_MAX, REVOKED_IDS_TTL};
pub(crate) use task::{
    Attempt, AttemptResult, Call, CallOptions, LastAttempt, LeaseHolder, LeasedTask, Outcome, Owner, Stage,
    StateName, Submission, Task, TaskOutput, TaskResult, TaskState, Times,
};
pub(crate) use waiters::Waiters;

use crate::config::Limits;
use crate::data::DataUses;
use crate::uuid::{Uuid, UuidMap};
use machine::id::Key;
use machine::{Instant, Now, Slab};
use state::queue::{Counts as QueueCounts, Queue, State};
use std::collections::BTreeSet;

/// Counters of task events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub accepted: u64,
    pub completed: u64,
    pub failed: u64,
    pub cancelled: u64,
    /// Tasks whose attempts were used up.
    pub dead: u64,
    /// Attempts whose worker or process was lost.
    pub lost: u64,
    /// Attempts that raised an exception and were followed by a retry.
    pub retried: u64,
    /// Results of attempts whose lease had ended.
    pub late: u64,
    /// Results that were removed because their TTL ended or the results exceeded a limit.
    pub expired: u64,
}

/// The memory used by tasks, in bytes. Ended tasks have their own limit, so that they never block new tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bytes {
    /// Bytes of queued and running tasks.
    pub open: usize,
    /// Bytes of ended tasks.
    pub ended: usize,
}

impl Bytes {
    fn add(&mut self, task: &Task) {
        *self.count_of(task) += task.bytes();
    }

    fn remove(&mut self, task: &Task) {
        *self.count_of(task) -= task.bytes();
    }

    fn count_of(&mut self, task: &Task) -> &mut usize {
        match task.stage {
            Stage::Queued(_) => &mut self.open,
            Stage::Ending(_) | Stage::Ended(_) => &mut self.ended,
        }
    }
}

/// The limit that prevents new tasks from being accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Full {
    Tasks,
    Bytes,
}

#[derive(Debug, Default)]
pub(crate) struct Tasks {
    by_id: UuidMap<Key>,
    tasks: Slab<Task>,
    queue: Queue<LeaseHolder>,
    /// Each function has two queue groups: the one stored here, and the next. Queue groups are unrelated to the named groups in
    /// `groups`.
    queue_groups: UuidMap<u32>,
    last_queue_group: u32,
    last_arrival: u64,
    /// The groups that were in use when `last_queue_group` wrapped, and that it has not passed yet.
    old_queue_groups: BTreeSet<u32>,
    /// The leased tasks that are not known to have started. Clients see them as queued.
    prefetched: UuidMap<()>,
    groups: Groups,
    /// The tasks that wait for their worker to reconnect (`LeaseHolder::Absent`), and the time at which they stop waiting.
    absent: BTreeSet<Uuid>,
    absent_until: Instant,
    pub inputs: Inputs,
    ended: EndedTasks,
    bytes: Bytes,
    /// The counts since this process started.
    counts: Counts,
    /// The counts from the replay of the log. They are left out of the metrics, because they can be lower than the counts that the previous
    /// process reported. If a counter dropped, Prometheus would assume that it had restarted from zero, and would count the recovered tasks
    /// a second time.
    recovered: Counts,
    /// The number of results that were evicted before the end of their TTL, since the last summary.
    pub evicted: u64,
    /// The references from tasks to large arguments and results.
    pub data_uses: DataUses,
}

impl Tasks {
    /// Returns the limit that `count` more tasks with `bytes` bytes would exceed, if any.
    pub(crate) fn is_full(&self, count: usize, bytes: usize, limits: &Limits) -> Option<Full> {
        let queued = self.queue.counts();
        let open = queued.ready + queued.delayed + queued.leased + self.held();
        if open + count > limits.tasks_max {
            return Some(Full::Tasks);
        }
        let pinned_excess = self.ended.pinned_bytes.saturating_sub(limits.bytes_max);
        (self.bytes.open + pinned_excess + bytes > limits.bytes_max).then_some(Full::Bytes)
    }

    /// Returns the bytes of payloads and results, including the overhead per task.
    pub(crate) fn bytes(&self) -> Bytes {
        self.bytes
    }

    /// How many tasks are ready, delayed and leased.
    pub(crate) fn queued(&self) -> QueueCounts {
        self.queue.counts()
    }

    /// Like `queued`, but counts prefetched tasks as ready, as clients see them.
    pub(crate) fn queued_by_state(&self) -> QueueCounts {
        let mut counts = self.queue.counts();
        counts.ready += self.prefetched.len();
        counts.leased -= self.prefetched.len();
        counts
    }

    /// Whether the task may have started and its result is not durable yet. Unlike `TaskState::Running`, this includes prefetched tasks.
    pub(crate) fn is_dispatched(&self, id: Uuid) -> bool {
        self.prefetched.contains_key(&id) || matches!(self.find(id), Some((_, TaskState::Running)))
    }

    pub(crate) fn counts(&self) -> Counts {
        self.counts
    }

    /// The counts of the tasks that were recovered from the log.
    pub(crate) fn recovered_counts(&self) -> Counts {
        self.recovered
    }

    /// Returns the number of tasks, including ended ones.
    pub(crate) fn len(&self) -> usize {
        self.tasks.len()
    }

    pub(crate) fn find(&self, id: Uuid) -> Option<(&Task, TaskState<'_>)> {
        let task = self.get(id)?;
        Some((task, self.state(task)))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Task, TaskState<'_>)> {
        self.tasks.iter().map(|(_, task)| (task, self.state(task)))
    }

    fn state<'a>(&self, task: &'a Task) -> TaskState<'a> {
        match &task.stage {
            Stage::Queued(item) => match self.queue.state(*item) {
                Some(State::Leased(_)) if self.prefetched.contains_key(&task.id) => TaskState::Queued,
                Some(State::Leased(_)) => TaskState::Running,
                Some(State::Delayed(_)) => TaskState::Delayed,
                Some(State::Dead) if self.inputs.is_waiting(task.id) => TaskState::Waiting,
                Some(State::Ready | State::Dead) | None => TaskState::Queued,
            },
            Stage::Ending(_) => TaskState::Running,
            Stage::Ended(result) => TaskState::Ended(result),
        }
    }

    /// Returns the end of a delayed task's delay or backoff, in Unix microseconds.
    pub(crate) fn delayed_until(&self, task: &Task, now: Now) -> Option<u64> {
        let Stage::Queued(item) = task.stage else { return None };
        let State::Delayed(until) = self.queue.state(item)? else { return None };
        Some(now.wall.micros() + until.nanos().saturating_sub(now.at.nanos()) / 1000)
    }

    fn get(&self, id: Uuid) -> Option<&Task> {
        self.tasks.get(*self.by_id.get(&id)?)
    }

    fn get_mut(&mut self, id: Uuid) -> Option<&mut Task> {
        self.tasks.get_mut(*self.by_id.get(&id)?)
    }

    /// Modifies a task and updates the byte counts.
    fn change(&mut self, id: Uuid, change: impl FnOnce(&mut Task)) {
        let Self { by_id, tasks, bytes, .. } = self;
        let Some(task) = by_id.get(&id).and_then(|key| tasks.get_mut(*key)) else { return };
        bytes.remove(task);
        change(task);
        bytes.add(task);
    }

    /// Returns a task's key in the queue, or `None` if the task has ended.
    fn queue_key(&self, id: Uuid) -> Option<Key> {
        match self.get(id)?.stage {
            Stage::Queued(item) => Some(item),
            Stage::Ending(_) | Stage::Ended(_) => None,
        }
    }
}
