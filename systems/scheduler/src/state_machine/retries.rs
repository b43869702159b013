//! Retries. A job is retried automatically if its worker is lost or shuts down. It is also retried after a failure if
//! it has the `retries` option. A client can request a retry manually.

use super::transitions::AppliedEntry;
use super::{ApplyResult, Rejection};
use crate::job::reasons::{REPEATED, Reason};
use crate::job::{Job, JobEvent, JobResult, JobState};
use core::time::Duration;

/// A job becomes dead, and is not retried automatically, once this many attempts in a row have lost their worker.
pub const ATTEMPTS_MAX: u32 = 5;

/// The backoff after the second consecutive lost worker. It doubles with each further loss.
const BACK_OFF: Duration = Duration::from_millis(500);

/// A hard limit on retries after failures. The limit is needed because failures are counted in the job's history, whose
/// length is bounded.
const RETRIES_MAX: u64 = 50;

/// The default delay before the first retry.
const RETRY_DELAY_MS: u64 = 1000;

/// The upper bound of the exponential retry delay.
const RETRY_DELAY_MAX_MS: u64 = 24 * 3600 * 1000;

/// The history records at most this many characters of a failed program's last stderr line.
const LINE_CHARS_MAX: usize = 200;

/// The name of the history event that is recorded when a stopping worker gives a job back without having started it.
const RETURNED: &str = "returned";

/// The treatment of a job whose worker is lost.
#[derive(Clone, Copy)]
pub(super) enum AfterLoss {
    Requeue,
    /// The job becomes lost, because it may itself have caused the loss, for example with a reboot. Its node may later repeat it.
    MayRepeat,
    /// The job becomes lost. `scheduler cron` repeats no job.
    End,
}

/// Returns the backoff after `workers_lost` consecutive lost workers. There is no backoff after the first loss, because
/// the worker is then more likely to be at fault than the job.
fn back_off(workers_lost: u32) -> Duration {
    match workers_lost {
        0 | 1 => Duration::ZERO,
        lost => BACK_OFF * (1 << (lost - 2)),
    }
}

impl JobResult {
    /// Returns the last line of stderr, as a suffix for the reason of a failure.
    pub(crate) fn stderr_remark(&self) -> Option<String> {
        let line = self.stderr.lines().rfind(|line| !line.trim().is_empty())?;
        Some(format!("; last line of stderr: {line:.LINE_CHARS_MAX$}"))
    }
}

impl Job {
    /// Returns why a running attempt last lost its worker, unless a user has retried the job since.
    pub(crate) fn interruption(&self) -> Option<&str> {
        let mut events = self
            .history
            .iter()
            .rev()
            .take_while(|event| event.what != "accepted" || Reason::of(&event.why) == Reason::Repeated);
        let loss = events.find(|event| event.what == "expired")?;
        events.any(|event| event.what == "running").then_some(&loss.why)
    }

    /// Ends a waiting job whose next attempt has already been started, although the log does not show it.
    pub(super) fn end_forgotten(&mut self, at: AppliedEntry, attempt: u32) -> ApplyResult {
        if self.state != JobState::Accepted || attempt != self.attempt + 1 {
            return ApplyResult::Stale;
        }
        self.attempt = attempt;
        let why = "it may have been interrupted, and is not repeated: its node restarted with a full disk, and has no result";
        self.finish(at, JobState::Lost, why)
    }

    /// Reopens a lost job, unless that has been done before. A job that restarts its own node therefore runs at most twice.
    pub(super) fn repeat_once(&mut self, at: AppliedEntry, attempt: u32) -> ApplyResult {
        let is_lost = self.state == JobState::Lost && self.attempt == attempt;
        if !is_lost || self.spec.at_most_once || self.element().is_some() || self.was_repeated() {
            return ApplyResult::Stale;
        }
        self.reopen(at, REPEATED)
    }

    pub(crate) fn was_repeated(&self) -> bool {
        self.history.iter().any(|event| Reason::of(&event.why) == Reason::Repeated)
    }

    pub(super) fn lose_worker(
        &mut self,
        at: AppliedEntry,
        attempt: u32,
        why: &str,
        after: AfterLoss,
    ) -> ApplyResult {
        if !self.state.is_with_worker() || attempt != self.attempt {
            return ApplyResult::Stale;
        }
        self.workers_lost += u32::from(Reason::of(why) != Reason::NodeStopped);
        self.log(at, "expired", why);
        if self.spec.at_most_once {
            return self.finish(
                at,
                JobState::Lost,
                "it may be started at most once, and may already have started",
            );
        }
        let outlook = match after {
            AfterLoss::Requeue => None,
            AfterLoss::MayRepeat => Some(
                ". If it was killed with the node, it may start again when the node is back; otherwise it is not repeated",
            ),
            AfterLoss::End => Some(""),
        };
        if let Some(outlook) = outlook {
            let why = format!("it was interrupted or outlived its node: {why}{outlook}");
            return self.finish(at, JobState::Lost, &why);
        }
        if self.workers_lost >= ATTEMPTS_MAX {
            let lost = self.workers_lost;
            let why = format!("{lost} attempts in a row lost their worker; the last: {why}");
            return self.finish(at, JobState::Dead, &why);
        }
        self.state = JobState::Accepted;
        self.not_before_ms = at.at_ms + back_off(self.workers_lost).as_millis() as u64;
        ApplyResult::Changed(self.id)
    }

    /// Requeues a job as if it had not been assigned. This applies when the job's worker shuts down before starting the
    /// job.
    pub(super) fn give_back(&mut self, at: AppliedEntry, by: (u32, u16)) -> ApplyResult {
        if self.state != JobState::Assigned || !self.is_last_attempt(by) {
            return ApplyResult::Stale;
        }
        self.state = JobState::Accepted;
        self.not_before_ms = 0;
        self.log(at, RETURNED, "its worker was shutting down and had not started it");
        ApplyResult::Changed(self.id)
    }

    /// Whether the job's program may have run. Any assigned attempt counts as possibly started, unless its worker gave the job
    /// back without starting it.
    pub(super) fn may_have_started(&self) -> bool {
        let is_about_start = |event: &&JobEvent| matches!(event.what.as_str(), "assigned" | RETURNED);
        let last = self.history.iter().rfind(is_about_start);
        self.attempt > 0 && last.is_none_or(|event| event.what != RETURNED)
    }

    /// Returns the delay before a failed program is retried, or `None` if the program is not retried. The delay doubles
    /// with each failure.
    pub(super) fn retry_delay_ms(&self) -> Option<u64> {
        let option = |name: &str| self.spec.option(name).and_then(|text| text.parse::<u64>().ok());
        let since = self.history.iter().rev().take_while(|event| event.what != JobState::Accepted.name());
        let failures = since.filter(|event| event.what == JobState::Failed.name()).count() as u64;
        let is_left = !self.spec.at_most_once && failures < option("retries")?.min(RETRIES_MAX);
        let first = option("retry_delay_ms").unwrap_or(RETRY_DELAY_MS);
        is_left.then(|| first.saturating_mul(1_u64 << failures).min(RETRY_DELAY_MAX_MS))
    }

    /// Schedules a retry of a failed program. The history records the program's last stderr line, which most likely has
    /// the error.
    pub(super) fn try_again_later(
        &mut self,
        at: AppliedEntry,
        why: &str,
        result: &JobResult,
        delay_ms: u64,
    ) -> ApplyResult {
        self.state = JobState::Accepted;
        self.workers_lost = 0;
        self.not_before_ms = at.at_ms + delay_ms;
        let mut why = format!("{why}; it is tried again after {} s", delay_ms as f64 / 1000.0);
        why.extend(result.stderr_remark());
        self.log(at, JobState::Failed.name(), why);
        ApplyResult::Changed(self.id)
    }

    /// Returns the wait before the next attempt, measured from the job's last change of state. The result is a duration and not a
    /// time, so that each node can measure the wait on its own clock.
    pub(crate) fn back_off(&self) -> Duration {
        let last = self.last_transition();
        Duration::from_millis(self.not_before_ms.saturating_sub(last.map_or(0, |event| event.at_ms)))
    }

    /// Retries the job at a client's request, provided that `attempt` is still the job's latest attempt.
    pub(super) fn retry(&mut self, at: AppliedEntry, attempt: u32) -> ApplyResult {
        if attempt != self.attempt {
            return ApplyResult::Stale;
        }
        match self.state {
            JobState::Failed | JobState::Dead | JobState::Cancelled | JobState::Lost => {}
            JobState::Accepted | JobState::Assigned | JobState::Running | JobState::Finished => {
                return ApplyResult::Rejected(Rejection::NotRetryable(self.state));
            }
        }
        if self.spec.at_most_once && self.may_have_started() {
            return ApplyResult::Rejected(Rejection::StartedOnce);
        }
        self.reopen(at, "a user requested a retry")
    }

    /// Makes an ended job wait for another attempt.
    pub(super) fn reopen(&mut self, at: AppliedEntry, why: &str) -> ApplyResult {
        self.state = JobState::Accepted;
        self.workers_lost = 0;
        self.ended_ms = 0;
        if let (Some(result), Some(worker)) = (self.result.take(), self.worker) {
            self.store_output((self.attempt, worker), &result);
        }
        self.not_before_ms = at.at_ms;
        self.log(at, "accepted", why);
        ApplyResult::Changed(self.id)
    }
}
