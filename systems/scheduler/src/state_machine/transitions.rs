//! The state transitions of a job. Retries are in `retries`.

use super::{ApplyResult, Rejection};
use crate::job::reasons::{EXITED, Reason};
use crate::job::{HISTORY_MAX, Job, JobEvent, JobId, JobResult, JobSpec, JobState, LATE_MAX, LateResult};

/// The entry that is being applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppliedEntry {
    pub(crate) index: u64,
    pub(crate) at_ms: u64,
}

/// The number of an attempt, and its worker.
type AttemptOf = (u32, u16);

impl Job {
    pub(super) fn accept(at: AppliedEntry, id: JobId, key: &str, spec: &JobSpec) -> Self {
        let mut job = Self {
            id,
            key: key.to_owned(),
            spec: spec.clone(),
            state: JobState::Accepted,
            attempt: 0,
            workers_lost: 0,
            worker: None,
            worker_boot_id: 0,
            assigned_index: 0,
            not_before_ms: 0,
            accepted_ms: at.at_ms,
            accepted_index: at.index,
            ended_ms: 0,
            result: None,
            late: Vec::new(),
            history: Vec::new(),
        };
        job.log(at, "accepted", "a majority of nodes has stored it on disk");
        job
    }

    pub(super) fn assign(
        &mut self,
        at: AppliedEntry,
        attempt: u32,
        (worker, boot_id): (u16, u64),
        why: &str,
    ) -> ApplyResult {
        let was_started = self.spec.at_most_once && self.may_have_started();
        if self.state != JobState::Accepted || attempt != self.attempt + 1 || was_started {
            return ApplyResult::Stale;
        }
        self.state = JobState::Assigned;
        self.attempt = attempt;
        self.worker = Some(worker);
        self.worker_boot_id = boot_id;
        self.assigned_index = at.index;
        self.log(at, "assigned", why);
        ApplyResult::Changed(self.id)
    }

    pub(super) fn start(&mut self, at: AppliedEntry, by: AttemptOf, pid: u32) -> ApplyResult {
        if self.state != JobState::Assigned || !self.is_last_attempt(by) {
            return ApplyResult::Stale;
        }
        self.state = JobState::Running;
        self.log(at, "running", format!("as process {pid}"));
        ApplyResult::Changed(self.id)
    }

    pub(super) fn end(&mut self, at: AppliedEntry, by: AttemptOf, result: &JobResult) -> ApplyResult {
        if !self.state.is_with_worker() || !self.is_last_attempt(by) {
            return self.add_late_result(at, by, result);
        }
        let mut why = result.why.clone().unwrap_or_else(|| format!("{EXITED} {}", result.exit));
        if let Some(note) = &result.note {
            why = format!("{why}; {note}");
        }
        if let Some(delay_ms) = self.retry_delay_ms().filter(|_| !result.is_success()) {
            self.store_output(by, result);
            return self.try_again_later(at, &why, result, delay_ms);
        }
        self.result = Some(result.clone());
        self.finish(at, if result.is_success() { JobState::Finished } else { JobState::Failed }, &why)
    }

    /// Ends the job in `state`.
    pub(super) fn finish(&mut self, at: AppliedEntry, state: JobState, why: &str) -> ApplyResult {
        self.state = state;
        self.ended_ms = at.at_ms;
        self.log(at, state.name(), why);
        ApplyResult::Changed(self.id)
    }

    fn add_late_result(&mut self, at: AppliedEntry, by: AttemptOf, result: &JobResult) -> ApplyResult {
        let (attempt, worker) = by;
        if self.has_result_of(by) || attempt == 0 || attempt > self.attempt {
            return ApplyResult::Stale;
        }
        if result.why.as_deref().map(Reason::of) == Some(Reason::Cancelled) {
            self.store_output(by, result);
            return ApplyResult::AlreadyDone(self.id);
        }
        if self.late_results().count() < LATE_MAX {
            self.late.push(LateResult { attempt, worker, result: result.clone() });
        }
        let why = format!("the result of attempt {attempt} is ignored, because that attempt was abandoned");
        self.log_of((attempt, Some(worker)), at, "late", why);
        ApplyResult::LateResult(self.id)
    }

    pub(super) fn cancel(&mut self, at: AppliedEntry) -> ApplyResult {
        match self.state {
            JobState::Accepted | JobState::Assigned | JobState::Running => {
                self.finish(at, JobState::Cancelled, "a user requested it")
            }
            // The job was skipped, which is stored as a cancellation. A skipped job is revived when its prerequisite is retried,
            // so record the user's cancellation to prevent that.
            JobState::Cancelled if self.skip_cause().is_some() => {
                self.finish(at, JobState::Cancelled, "a user requested it")
            }
            JobState::Cancelled => ApplyResult::AlreadyDone(self.id),
            JobState::Finished | JobState::Failed | JobState::Dead | JobState::Lost => {
                ApplyResult::Rejected(Rejection::AlreadyEnded(self.state))
            }
        }
    }

    /// Whether the job has already recorded this attempt's result. It may be recorded as the job's final result, as the result of an
    /// abandoned attempt (in `late`), or as a failure that was retried.
    pub(crate) fn has_result_of(&self, by: AttemptOf) -> bool {
        let is_failure = |event: &JobEvent| {
            event.what == JobState::Failed.name() && (event.attempt, event.worker) == (by.0, Some(by.1))
        };
        (self.is_last_attempt(by) && self.result.is_some())
            || self.late.iter().any(|late| (late.attempt, late.worker) == by)
            || self.history.iter().any(is_failure)
    }

    pub(super) fn is_last_attempt(&self, (attempt, worker): AttemptOf) -> bool {
        (attempt, Some(worker)) == (self.attempt, self.worker)
    }

    /// Adds an event of the last attempt to the history.
    pub(super) fn log(&mut self, at: AppliedEntry, what: &str, why: impl Into<String>) {
        self.log_of((self.attempt, self.worker), at, what, why.into());
    }

    fn log_of(&mut self, (attempt, worker): (u32, Option<u16>), at: AppliedEntry, what: &str, why: String) {
        let AppliedEntry { index, at_ms } = at;
        if self.history.len() >= HISTORY_MAX {
            // Failure events are dropped last, because the retry limit is enforced by counting them.
            let others = self.history.iter().skip(1);
            let oldest = others.take_while(|event| event.what == JobState::Failed.name()).count() + 1;
            self.history.remove(if oldest < HISTORY_MAX { oldest } else { 1 });
        }
        self.history.push(JobEvent { index, what: what.into(), at_ms, why, attempt, worker });
    }
}
