//! How the core that owns a task lets a worker resume it. A remote worker that loses its connection to the service keeps running its tasks.
//! When it has reconnected, it asks to continue their attempts. In the meantime the tasks are leased to [`LeaseHolder::Absent`], so that
//! they do not start elsewhere.

use super::Tasks;
use super::task::{Attempt, LastAttempt, LeaseHolder};
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{Instant, Now};
use state::queue::State;

/// The shortest time that a task waits for its worker to reconnect. This must exceed the time between a worker's attempts to connect,
/// which is normally one second but can reach four seconds if an address does not respond.
pub(crate) const RESUME_GRACE: Duration = Duration::from_secs(5);

impl Tasks {
    /// Leases a task to `holder`, whose worker began this attempt before it lost its connection. Returns `false` if the attempt
    /// has been reported, a later attempt has begun, or the task has ended or is unknown.
    pub(crate) fn reassign(&mut self, attempt: Attempt, holder: LeaseHolder, now: Now) -> bool {
        let Some(item) = self.queue_key(attempt.task) else { return false };
        let is_leased = matches!(self.queue.state(item), Some(State::Leased(_)));
        let is_held = is_leased && !self.is_absent(attempt.task);
        let tried = self.queue.tried(item);
        let Some(task) = self.get_mut(attempt.task) else { return false };
        let is_latest = attempt.number == task.attempts && task.last_attempt != LastAttempt::Reported;
        // A crash can lose the records of the latest attempts, so the worker may know a higher number.
        let is_unrecorded = attempt.number > task.attempts && !is_held;
        if !is_latest && !is_unrecorded {
            return false;
        }
        let is_counted = is_leased || (is_latest && task.last_attempt == LastAttempt::Lost);
        task.attempts = attempt.number;
        task.previous_attempt = LastAttempt::Reported;
        task.last_attempt = LastAttempt::Sent;
        if task.times.sent == 0 {
            task.times.sent = now.wall.micros();
        }
        self.queue.reassign(item, attempt.number, tried + u32::from(!is_counted), holder);
        self.prefetched.remove(&attempt.task);
        if holder == LeaseHolder::Absent {
            self.absent.insert(attempt.task);
            self.absent_until = self.absent_until.max(now.at + RESUME_GRACE);
        } else {
            self.absent.remove(&attempt.task);
        }
        true
    }

    /// Requeues a leased task, whose attempt does not count towards `--max-attempts`. Returns the attempt's number and its holder.
    pub(crate) fn revoke(&mut self, id: Uuid) -> Option<(u32, LeaseHolder)> {
        let item = self.queue_key(id)?;
        let State::Leased(holder) = self.queue.state(item)? else { return None };
        let task = self.get_mut(id)?;
        task.last_attempt = LastAttempt::Reported;
        let number = task.attempts;
        self.queue.give_back(item, number, holder).then_some((number, holder))
    }

    /// After recovery, reserves each task that was running, so that its worker can reconnect and resume it. A worker that is still
    /// disconnected may be running its tasks, so it gets the whole `heartbeat_timeout`, as it would without the restart.
    pub(crate) fn await_workers(&mut self, heartbeat_timeout: Duration, now: Now) {
        let sent = self.tasks.iter().filter(|(_, task)| task.last_attempt == LastAttempt::Sent);
        let attempts: Vec<_> =
            sent.map(|(_, task)| Attempt { task: task.id, number: task.attempts }).collect();
        for attempt in attempts {
            self.absent_until = now.at + heartbeat_timeout;
            self.reassign(attempt, LeaseHolder::Absent, now);
        }
    }

    /// Reserves a task for a worker that has disconnected and is expected to reconnect. Does nothing unless the task is leased to `holder`.
    pub(crate) fn detach(&mut self, attempt: Attempt, holder: LeaseHolder, now: Now) {
        if self.is_leased_to(attempt.task, holder) {
            self.reassign(attempt, LeaseHolder::Absent, now);
        }
    }

    /// Requeues the tasks whose workers have not come back in time. Their attempts do not count towards `--max-attempts`.
    pub(super) fn end_grace(&mut self, now: Instant) -> Option<Vec<Uuid>> {
        if self.grace_end()? > now {
            return None;
        }
        let mut requeued = Vec::new();
        for id in core::mem::take(&mut self.absent) {
            if let (Some(item), Some(task)) = (self.queue_key(id), self.get(id))
                && self.queue.give_back(item, task.attempts, LeaseHolder::Absent)
            {
                requeued.push(id);
            }
        }
        Some(requeued)
    }

    pub(super) fn grace_end(&self) -> Option<Instant> {
        (!self.absent.is_empty()).then_some(self.absent_until)
    }

    /// Whether the task is waiting for its worker to reconnect.
    pub(crate) fn is_absent(&self, id: Uuid) -> bool {
        self.is_leased_to(id, LeaseHolder::Absent)
    }

    /// Whether any task is running on a connected worker.
    pub(crate) fn expects_results(&self) -> bool {
        self.queued().leased > self.absent.iter().filter(|id| self.is_absent(**id)).count()
    }

    pub(super) fn is_leased_to(&self, id: Uuid, holder: LeaseHolder) -> bool {
        self.queue_key(id).and_then(|item| self.queue.state(item)) == Some(State::Leased(holder))
    }
}
