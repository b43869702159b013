//! How a job is tried again: by itself when its worker is lost or stops, after a failure if the job asks for that, or because
//! somebody does.

use super::transitions::AppliedEntry;
use super::{ApplyResult, Rejection};
use crate::job::{Job, JobEvent, JobResult, JobState};
use core::time::Duration;

/// How many workers in a row a job may lose before it is dead.
pub const ATTEMPTS_MAX: u32 = 5;

/// The wait after the second lost worker in a row; each further one doubles it.
const BACK_OFF: Duration = Duration::from_millis(500);

/// The most that a job is tried again after failures, whatever it asks for: they are counted in its history, which is bounded.
const RETRIES_MAX: u64 = 50;

/// The wait before the first of them, where the job names none.
const RETRY_DELAY_MS: u64 = 1000;

/// However often the wait was doubled.
const RETRY_DELAY_MAX_MS: u64 = 24 * 3600 * 1000;

/// Characters of a line that a failed program wrote last.
const LINE_CHARS_MAX: usize = 200;

/// Why a job lost its worker when somebody had told that one to stop: the job is not to blame.
pub const NODE_STOPPED: &str = "not finished, its node was stopped";

/// What happened when a worker gave a job back.
const RETURNED: &str = "returned";

/// How long a job that lost so many workers in a row waits for the next. After the first there is no wait: most likely the
/// worker is to blame and not the job.
fn back_off(workers_lost: u32) -> Duration {
    match workers_lost {
        0 | 1 => Duration::ZERO,
        lost => BACK_OFF * (1 << (lost - 2)),
    }
}

impl Job {
    pub(super) fn lose_worker(&mut self, at: AppliedEntry, attempt: u32, why: &str) -> ApplyResult {
        if !self.state.is_with_worker() || attempt != self.attempt {
            return ApplyResult::Stale;
        }
        self.workers_lost += u32::from(why != NODE_STOPPED);
        self.log(at, "expired", why);
        if self.spec.at_most_once {
            return self.finish(at, JobState::Lost, "it may be started once only, and may have been");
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

    /// Its worker stops and never starts that attempt: it waits as if it had not been given away.
    pub(super) fn give_back(&mut self, at: AppliedEntry, by: (u32, u16)) -> ApplyResult {
        if self.state != JobState::Assigned || !self.is_last_attempt(by) {
            return ApplyResult::Stale;
        }
        self.state = JobState::Accepted;
        self.not_before_ms = 0;
        self.log(at, RETURNED, "its worker was told to stop and had not started it");
        ApplyResult::Changed(self.id)
    }

    /// Whether a program of it may have run: each attempt may that was not given back.
    pub(super) fn may_have_started(&self) -> bool {
        let is_about_start = |event: &&JobEvent| matches!(event.what.as_str(), "assigned" | RETURNED);
        let last = self.history.iter().rfind(is_about_start);
        self.attempt > 0 && last.is_none_or(|event| event.what != RETURNED)
    }

    /// How long it waits after the failure of its program, doubled each time; `None` if it is not tried again.
    pub(super) fn retry_delay_ms(&self) -> Option<u64> {
        let option = |name: &str| self.spec.option(name).and_then(|text| text.parse::<u64>().ok());
        let since = self.history.iter().rev().take_while(|event| event.what != JobState::Accepted.name());
        let failures = since.filter(|event| event.what == JobState::Failed.name()).count() as u64;
        let is_left = !self.spec.at_most_once && failures < option("retries")?.min(RETRIES_MAX);
        let first = option("retry_delay_ms").unwrap_or(RETRY_DELAY_MS);
        is_left.then(|| first.saturating_mul(1_u64 << failures).min(RETRY_DELAY_MAX_MS))
    }

    /// Its program failed, and is tried again. The history gets the line that most likely tells what was wrong.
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
        if let Some(line) = result.stderr.lines().rfind(|line| !line.trim().is_empty()) {
            why.push_str("; it wrote last: ");
            why.extend(line.chars().take(LINE_CHARS_MAX));
        }
        self.log(at, JobState::Failed.name(), why);
        ApplyResult::Changed(self.id)
    }

    /// How long it waits for its next attempt, from what happened to it last: each node can count that by its own clock.
    pub(crate) fn back_off(&self) -> Duration {
        let last = self.history.iter().rfind(|event| event.what != "late");
        Duration::from_millis(self.not_before_ms.saturating_sub(last.map_or(0, |event| event.at_ms)))
    }

    /// Somebody who saw that attempt asked for another.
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
        self.state = JobState::Accepted;
        self.workers_lost = 0;
        self.ended_ms = 0;
        if let (Some(result), Some(worker)) = (self.result.take(), self.worker) {
            self.store_output((attempt, worker), &result);
        }
        self.not_before_ms = at.at_ms;
        self.log(at, "accepted", "somebody asked for another try");
        ApplyResult::Changed(self.id)
    }
}
