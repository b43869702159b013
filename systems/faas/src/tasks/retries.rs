//! Retries. A task whose worker or process was lost is retried after a backoff, until its attempts are used up. The task is then *dead*,
//! and only a client can retry it. A task that raised an exception is retried as often as its options allow, and after that
//! by a client.

use super::Tasks;
use super::task::{Attempt, AttemptResult, LastAttempt, LeaseHolder, Stage};
use crate::apps::FunctionKind;
use crate::functions::{Functions, requested_delay};
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{Blob, Instant, Now};
use state::queue::{Lost, RetryPolicy, State};

/// The maximum backoff before a retry after an exception.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// A task keeps this many bytes of the error that has caused its retry. They do not count towards `--bytes-max`.
pub(crate) const LAST_ERROR_BYTES_MAX: usize = 400;

impl Tasks {
    /// Ends a lease without a result. Returns the task's new state and the number of attempts that now count against
    /// it, or `None` if the lease had already ended.
    pub(crate) fn lose_attempt(
        &mut self,
        attempt: Attempt,
        holder: LeaseHolder,
        policy: &RetryPolicy,
        now: Now,
    ) -> Option<(Lost, u32)> {
        let item = self.queue_key(attempt.task)?;
        let lost = self.queue.lost(item, attempt.number, holder, policy, now.at);
        if lost == Lost::Late {
            return None;
        }
        self.counts.lost += 1;
        self.prefetched.remove(&attempt.task);
        self.get_mut(attempt.task)?.last_attempt = LastAttempt::Lost;
        Some((lost, self.queue.tried(item)))
    }

    /// Returns the delay before the retry of a failed attempt, or `None` if the task has neither requested a retry nor has one left for
    /// this type of exception.
    pub(crate) fn retry_delay(&self, result: &AttemptResult, functions: &Functions) -> Option<Duration> {
        let task = self.get(result.attempt.task)?;
        let (options, function) = (task.call.options, functions.get(task.call.function));
        let is_allowed = task.retried < options.retries
            && function.is_none_or(|function| function.settings.retry_filter.allows(&result.classes));
        requested_delay(&result.classes)
            .or_else(|| is_allowed.then(|| backoff(options.retry_delay_ms, task.retried)))
    }

    /// Schedules a retry of an attempt that raised an exception. Returns the number of retries so far and the end of
    /// the backoff, in Unix microseconds. Returns `None` and changes nothing if the lease has ended.
    pub(crate) fn retry_later(
        &mut self,
        attempt: Attempt,
        holder: LeaseHolder,
        delay: Duration,
        now: Now,
    ) -> Option<(u16, u64)> {
        let item = self.queue_key(attempt.task)?;
        let task = self.tasks.get_mut(*self.by_id.get(&attempt.task)?)?;
        if !self.queue.postpone(item, attempt.number, holder, now.at + delay) {
            return None;
        }
        task.retried = task.retried.saturating_add(1);
        task.last_attempt = LastAttempt::Reported;
        task.not_before = (now.wall + delay).micros();
        self.counts.retried += 1;
        self.prefetched.remove(&attempt.task);
        Some((task.retried, task.not_before))
    }

    /// Gives the next attempts of an unfinished task other arguments.
    pub(crate) fn replace_payload(&mut self, id: Uuid, payload: &[u8]) {
        if self.queue_key(id).is_some() {
            self.change(id, |task| task.call.payload = Blob::from(payload.to_vec()));
        }
    }

    /// Remembers why an unfinished task is retried, and returns the part of `error` that is kept.
    pub(crate) fn set_last_error<'a>(&mut self, id: Uuid, error: &'a str) -> &'a str {
        let error = &error[..error.floor_char_boundary(LAST_ERROR_BYTES_MAX)];
        if let Some(task) = self.get_mut(id).filter(|task| matches!(task.stage, Stage::Queued(_))) {
            task.last_error = Some(error.into());
        }
        error
    }

    /// Restores a scheduled retry during recovery.
    pub(crate) fn recover_retry(&mut self, id: Uuid, retried: u16, not_before: u64) {
        if let Some(task) = self.get_mut(id) {
            (task.retried, task.not_before) = (retried, not_before);
            task.last_attempt = LastAttempt::Reported;
        }
    }

    /// Delays a ready task until its `not_before` time, but for no longer than its whole delay, because the clock may have been set back.
    pub(crate) fn pause(&mut self, id: Uuid, now: Now) {
        let Some(item) = self.queue_key(id) else { return };
        let Some(task) = self.get(id) else { return };
        let whole = match task.retried.checked_sub(1) {
            // The task may have chosen the delay, of which the log has only the end.
            Some(_) if FunctionKind::of(task.call.function) == FunctionKind::App => Duration::MAX,
            Some(earlier) => backoff(task.call.options.retry_delay_ms, earlier),
            None => Duration::from_millis(task.call.options.delay_ms),
        };
        let left = Duration::from_micros(task.not_before.saturating_sub(now.wall.micros())).min(whole);
        if !left.is_zero() {
            self.queue.delay(item, now.at + left);
        }
    }

    /// Marks delayed tasks as ready once their delay is over. If the wait for disconnected workers has ended, also requeues and
    /// returns their tasks.
    pub(crate) fn end_pauses(&mut self, now: Instant) -> Option<Vec<Uuid>> {
        self.queue.wake(now);
        self.end_grace(now)
    }

    /// Returns when `end_pauses` must be called next.
    pub(crate) fn next_pause_end(&mut self) -> Option<Instant> {
        self.queue.next_due().into_iter().chain(self.grace_end()).min()
    }

    /// Requeues a failed or dead task. Returns `false` for any other task.
    pub(crate) fn retry(&mut self, id: Uuid) -> bool {
        let Some(&key) = self.by_id.get(&id) else { return false };
        let Some(task) = self.tasks.get(key) else { return false };
        let Stage::Ended(result) = &task.stage else { return false };
        if !result.allows_retry() {
            return false;
        }
        let (call, attempts, end, data) = (task.call.clone(), task.attempts, task.end, result.data.clone());
        let held = result.held_arguments(&call);
        let item = self.enqueue(key, &call);
        self.queue.resume(item, attempts, 0);
        self.change(id, |task| {
            task.stage = Stage::Queued(item);
            (task.retried, task.not_before, task.end) = (0, 0, 0);
            (task.is_revoked, task.call.options.expires_ms) = (false, None);
            task.last_attempt = LastAttempt::Reported;
        });
        self.ended.remove(end);
        self.data_uses.remove_result(id, &data);
        self.data_uses.remove_result(id, held);
        self.data_uses.add(&call.data);
        true
    }

    /// Returns how many attempts would count towards the task's limit after a restart. An attempt that is currently
    /// leased is excluded, because a task should not lose an attempt to a restart of the service.
    pub(crate) fn attempts_used(&self, id: Uuid) -> u32 {
        let Some(item) = self.queue_key(id) else { return 0 };
        let is_leased = matches!(self.queue.state(item), Some(State::Leased(_)));
        self.queue.tried(item).saturating_sub(u32::from(is_leased))
    }

    /// Records during recovery that attempt `number` was started, so that the next attempt gets a new number. If `used`
    /// is given, it replaces the number of attempts that count towards the task's limit.
    pub(crate) fn recover_attempt(&mut self, id: Uuid, number: u32, used: Option<u32>) {
        let Some(item) = self.queue_key(id) else { return };
        let Some(task) = self.get_mut(id) else { return };
        if number > task.attempts {
            task.previous_attempt = task.last_attempt;
        }
        task.attempts = task.attempts.max(number);
        task.last_attempt = if used.is_some() { LastAttempt::Lost } else { LastAttempt::Sent };
        let attempts = task.attempts;
        self.queue.resume(item, attempts, used.unwrap_or(self.queue.tried(item)));
    }
}

/// Returns the delay before the retry that follows `retried` earlier retries.
fn backoff(retry_delay_ms: u32, retried: u16) -> Duration {
    Duration::from_millis(retry_delay_ms.into()).saturating_mul(1_u32 << retried.min(20)).min(RETRY_DELAY_MAX)
}

/// Returns the error of a task that has used up its attempts.
pub(crate) fn given_up(attempts: u32, limit: u32, reason: &str) -> String {
    format!("given up after {attempts} attempts (--max-attempts {limit}); in the last one, {reason}")
}
