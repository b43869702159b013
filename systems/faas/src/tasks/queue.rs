//! The task queue. Accepted tasks enter it, and are leased from it to workers. Sandboxed functions are served round-robin, so
//! that many calls of one function do not starve the others. The module `order` has the order of the tasks of applications.

use super::Tasks;
use super::task::{
    Attempt, AttemptResult, Call, LastAttempt, LeaseHolder, LeasedTask, Owner, Stage, Task, TaskResult, Times,
};
use crate::message::Rank;
use crate::uuid::Uuid;
use machine::id::Key;
use machine::{CoreId, Now, WallTime};
use state::queue::State;

/// The number of unused entries that `Tasks::queue_groups` may always keep, so that pruning is rare.
const SPARE_QUEUE_GROUPS: usize = 1024;

impl Tasks {
    /// Adds a task that was accepted at `accepted` (Unix microseconds). An existing task is left unchanged. To apply
    /// the task's delay, call [`pause`](Self::pause) afterwards.
    pub(crate) fn accept(&mut self, id: Uuid, call: Call, accepted: u64) {
        if self.by_id.contains_key(&id) {
            return;
        }
        self.counts.accepted += 1;
        self.data_uses.add(&call.data);
        let key = self.tasks.next_key();
        let stage = Stage::Queued(self.enqueue(key, &call));
        let delay_us = call.options.delay_ms * 1000;
        let not_before = if delay_us > 0 { accepted + delay_us } else { 0 };
        let times = Times { accepted, ..Times::default() };
        let task = Task {
            id,
            call,
            attempts: 0,
            last_attempt: LastAttempt::Reported,
            previous_attempt: LastAttempt::Reported,
            retried: 0,
            not_before,
            last_error: None,
            is_revoked: false,
            stage,
            end: 0,
            times,
        };
        self.bytes.add(&task);
        self.groups.add(&task);
        self.tasks.insert(task);
        self.by_id.insert(id, key);
    }

    /// Restores a task during recovery. If the service once ran with a different number of cores, a task with this ID may already have been
    /// restored from an older log. Two things can have happened since that log was written: the task left its group, or the task was
    /// evicted and a client reused its ID. In both cases, the newer record takes precedence.
    pub(crate) fn recover_task(&mut self, id: Uuid, call: Call, accepted: u64) {
        match self.get(id) {
            Some(task) if task.times.accepted != accepted => self.remove(id),
            Some(_) if call.group().is_none() => self.leave_group(id),
            Some(_) | None => {}
        }
        self.accept(id, call, accepted);
    }

    /// Adds a task to the queue, and returns its key in the queue.
    pub(super) fn enqueue(&mut self, key: Key, call: &Call) -> Key {
        let group = self.queue_group(call.function);
        let item = self.queue.add(group, key.to_bits());
        if call.options.priority != 0 {
            self.queue.prioritize(item, call.options.priority);
        }
        item
    }

    /// Returns the queue group of a function. Clients may create any number of functions over time, so this
    /// occasionally removes the entries of functions that have no tasks.
    fn queue_group(&mut self, function: Uuid) -> u32 {
        if self.queue_groups.len() > 2 * self.tasks.len() + SPARE_QUEUE_GROUPS {
            let used = self.tasks.iter().map(|(_, task)| task.call.function);
            self.queue_groups =
                used.filter_map(|function| self.queue_groups.remove_entry(&function)).collect();
        }
        if let Some(group) = self.queue_groups.get(&function) {
            return *group;
        }
        let group = self.unused_queue_group();
        self.queue_groups.insert(function, group);
        group
    }

    /// Returns a queue group that no function has. If two functions shared a group, a task that no worker can take would also block the
    /// tasks of the other function.
    #[allow(clippy::disallowed_methods, reason = "the groups are collected into a sorted set")]
    fn unused_queue_group(&mut self) -> u32 {
        loop {
            self.last_queue_group = self.last_queue_group.wrapping_add(1);
            if self.last_queue_group == 0 {
                self.old_queue_groups = self.queue_groups.values().copied().collect();
            }
            if !self.old_queue_groups.remove(&self.last_queue_group) {
                return self.last_queue_group;
            }
        }
    }

    /// Keeps a task from being leased until [`end_hold`](Self::end_hold) is called. Does nothing if the task is already leased. A held task
    /// is stored in the queue's `Dead` state. That state has no other use here, because a task that has used up its attempts leaves the
    /// queue.
    pub(crate) fn hold(&mut self, id: Uuid) {
        if let Some(item) = self.queue_key(id)
            && !matches!(self.queue.state(item), Some(State::Leased(_)))
        {
            self.queue.insert_dead(item);
        }
    }

    /// Makes a held task ready, or delayed if its start time has not come.
    pub(crate) fn end_hold(&mut self, id: Uuid, now: Now) {
        let Some(item) = self.queue_key(id) else { return };
        let tried = self.queue.tried(item);
        if self.queue.revive(item) {
            self.queue.resume(item, self.get(id).map_or(0, |task| task.attempts), tried);
            self.pause(id, now);
        }
    }

    /// Returns the number of tasks that are waiting for an input, or for a permit to run under their function's limits.
    pub(crate) fn held(&self) -> usize {
        self.queue.counts().dead
    }

    /// Returns the next task that is not being skipped.
    pub(crate) fn front(&mut self) -> Option<&Task> {
        self.tasks.get(Key::from_bits(self.queue.peek()?))
    }

    /// Whether a task can be given to a worker.
    pub(crate) fn has_next(&mut self) -> bool {
        self.queue.peek().is_some()
    }

    /// Skips the next task, and all others of its function, until [`end_passes`](Self::end_passes) is called.
    pub(crate) fn pass_next(&mut self) {
        self.queue.pass();
    }

    pub(crate) fn end_passes(&mut self) {
        self.queue.end_passes();
    }

    /// Skips exactly the tasks that precede the first one whose call matches, and returns the rank of that task.
    pub(crate) fn skip_to(&mut self, is_match: impl Fn(&Call) -> bool) -> Option<Rank> {
        self.end_passes();
        loop {
            if is_match(&self.front()?.call) {
                return self.front_rank();
            }
            self.pass_next();
        }
    }

    /// Leases the next task. It counts as queued until [`mark_running`](Self::mark_running) is called.
    pub(crate) fn lease_next(
        &mut self,
        holder: LeaseHolder,
        owner: CoreId,
        wall: WallTime,
    ) -> Option<LeasedTask> {
        let rank = self.front_rank()?;
        let lease = self.queue.take(holder)?;
        let task = self.tasks.get_mut(Key::from_bits(lease.token))?;
        task.attempts = lease.attempt;
        task.previous_attempt = core::mem::replace(&mut task.last_attempt, LastAttempt::Sent);
        task.times.sent = wall.micros();
        self.prefetched.insert(task.id, ());
        let attempt = Attempt { task: task.id, number: lease.attempt };
        let call = task.call.clone().with_values(self.inputs.values(task.id));
        Some(LeasedTask { attempt, owner: Owner::Core(owner), rank, call, retried: task.retried })
    }

    /// Marks a leased task as running, unless the lease has ended.
    pub(crate) fn mark_running(&mut self, attempt: Attempt, holder: LeaseHolder) {
        let is_latest = self.get(attempt.task).is_some_and(|task| task.attempts == attempt.number);
        if is_latest && self.is_leased_to(attempt.task, holder) {
            self.prefetched.remove(&attempt.task);
        }
    }

    /// Accepts a result from the lease holder and moves the task to `Stage::Ending`, where it stays until the result is durable. Any other
    /// result is counted as late and ignored.
    pub(crate) fn complete(&mut self, result: &AttemptResult, holder: LeaseHolder, wall: WallTime) -> bool {
        let Attempt { task: id, number } = result.attempt;
        let is_held = self.queue_key(id).is_some_and(|item| self.queue.done(item, number, holder));
        let Some(task) = self.get_mut(id).filter(|_| is_held) else {
            self.count_late_result();
            return false;
        };
        (task.times.queued_us, task.times.run_us) = (result.queued_us, result.run_us);
        let AttemptResult { outcome, value, output, data, .. } = result.clone();
        self.set_ending(id, TaskResult { outcome, value, at: wall.micros(), output, data, cause: None });
        true
    }

    pub(crate) fn count_late_result(&mut self) {
        self.counts.late += 1;
    }

    /// Takes back a task that its holder has not started. Returns false if the lease had already ended.
    pub(crate) fn give_back(&mut self, attempt: Attempt, holder: LeaseHolder) -> bool {
        let was_held = self.abandon(attempt, holder);
        if was_held {
            self.release_number(attempt);
        }
        was_held
    }

    /// Takes back a task that its holder may have started. The attempt uses up its number, but does not count towards `--max-attempts`.
    /// Returns false if the lease had already ended.
    pub(crate) fn abandon(&mut self, attempt: Attempt, holder: LeaseHolder) -> bool {
        let item = self.queue_key(attempt.task);
        let was_held = item.is_some_and(|item| self.queue.give_back(item, attempt.number, holder));
        if was_held {
            self.prefetched.remove(&attempt.task);
        }
        was_held
    }

    /// Frees the number of a task's latest attempt, which never started. The next attempt reuses the number, so that
    /// only attempts that started are counted.
    ///
    /// Reusing the number is safe, because no earlier report with that number can still be accepted. A worker reports
    /// only once on each lease, and reports from a worker's earlier connections are ignored.
    pub(crate) fn release_number(&mut self, attempt: Attempt) {
        let Some(item) = self.queue_key(attempt.task) else { return };
        let Some(task) = self.get_mut(attempt.task).filter(|task| task.attempts == attempt.number) else {
            return;
        };
        let starts = attempt.number.saturating_sub(1);
        task.attempts = starts;
        task.last_attempt = core::mem::replace(&mut task.previous_attempt, LastAttempt::Reported);
        self.queue.resume(item, starts, self.queue.tried(item));
    }
}

/// Returns the reason why a task of a function with limits is not running. A limit that the function lacks is 0 or empty.
pub(crate) fn at_limit(function: &str, concurrency: u32, rate: &str) -> String {
    let limit = match (concurrency, rate) {
        (_, "") => format!("concurrency limit of {concurrency}"),
        (0, _) => format!("rate limit of {rate}"),
        _ => format!("concurrency limit of {concurrency} or its rate limit of {rate}"),
    };
    format!("the function {function} has reached its {limit}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_functions_without_tasks_lose_their_queue_group() {
        let call = |function| Call {
            function,
            payload: Vec::new().into(),
            timeout_ms: 0,
            options: Default::default(),
            data: [].into(),
            links: None,
        };
        let mut tasks = Tasks::default();
        tasks.accept(Uuid(0), call(Uuid(0)), 0);
        let group = tasks.queue_group(Uuid(0));
        for id in (1..10 * SPARE_QUEUE_GROUPS as u128).map(Uuid) {
            tasks.accept(id, call(id), 0);
            assert_ne!(tasks.queue_group(id), group);
            tasks.remove(id);
        }
        assert!(tasks.queue_groups.len() < 2 * SPARE_QUEUE_GROUPS);
        assert_eq!(tasks.queue_group(Uuid(0)), group);
    }

    #[test]
    fn queue_groups_in_use_are_skipped_after_the_numbers_wrap() {
        let mut tasks = Tasks::default();
        assert_eq!(tasks.queue_group(Uuid(0)), 1);
        tasks.last_queue_group = u32::MAX - 1;
        assert_eq!([1, 2, 3, 0].map(|function| tasks.queue_group(Uuid(function))), [u32::MAX, 0, 2, 1]);
    }
}
