//! A job as every node stores it: what was submitted, its state, and everything that has happened to it.

#![allow(missing_docs, reason = "rkyv derives archived types whose fields have no documentation")]

mod command;
mod earlier_output;
mod id;
pub(crate) mod output;
mod spec;
mod state;

pub use id::JobId;
pub use spec::{COMMAND_BYTES_MAX, JobSpec};
pub use state::JobState;

pub(crate) use spec::Size;

use rkyv::{Archive, Deserialize, Serialize};

/// Events stored of one job: more than all attempts of several retries cause. Beyond it the oldest but the first is dropped.
pub const HISTORY_MAX: usize = 100;

/// Late results stored of one job.
pub const LATE_MAX: usize = 4;

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Job {
    pub id: JobId,
    /// The Idempotency-Key under which it was submitted.
    pub key: String,
    pub spec: JobSpec,
    pub state: JobState,
    /// The number of the last attempt, from 1; 0 before the first.
    pub attempt: u32,
    /// Workers lost since it was submitted or last retried by somebody.
    pub workers_lost: u32,
    /// Who has or had the last attempt.
    pub worker: Option<u16>,
    /// The boot id that this worker had.
    pub worker_boot_id: u64,
    /// The entry of the log that assigned the last attempt.
    pub assigned_index: u64,
    /// Not to be tried again before: milliseconds since 1970.
    pub not_before_ms: u64,
    pub accepted_ms: u64,
    pub accepted_index: u64,
    /// When it ended; 0 while it has not.
    pub ended_ms: u64,
    pub result: Option<JobResult>,
    /// Results that do not count: late ones, and the output of attempts that failed or were cancelled.
    pub late: Vec<LateResult>,
    pub history: Vec<JobEvent>,
}

/// Something that happened to a job.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct JobEvent {
    /// The entry of the log that caused it.
    pub index: u64,
    pub what: String,
    /// Milliseconds since 1970.
    pub at_ms: u64,
    pub why: String,
    pub attempt: u32,
    pub worker: Option<u16>,
}

/// How a program ended.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
pub struct JobResult {
    /// Its exit status; 128 and the signal's number where one ended it, as in shells.
    pub exit: i32,
    /// The signal that ended it.
    pub signal: Option<i32>,
    /// Why it failed whatever its status: a time limit, or that it could not be started.
    pub why: Option<String>,
    /// Something to know that is no failure.
    pub note: Option<String>,
    /// A text also where the output is none: [`stdout_bytes`](Self::stdout_bytes) has what was printed.
    pub stdout: String,
    pub stderr: String,
    /// Bytes left out between the beginning and the end.
    pub stdout_left_out: u64,
    pub stderr_left_out: u64,
    /// From start to end.
    pub took_ms: u64,
}

impl JobResult {
    pub(crate) fn is_success(&self) -> bool {
        self.exit == 0 && self.why.is_none()
    }

    /// Bytes of all its texts.
    pub(crate) fn text_bytes(&self) -> usize {
        let reasons = self.why.iter().chain(&self.note).map(String::len).sum::<usize>();
        self.stdout.len() + self.stderr.len() + reasons
    }
}

/// A result that came after its attempt was given up.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct LateResult {
    pub attempt: u32,
    pub worker: u16,
    pub result: JobResult,
}

impl Job {
    /// Roughly the bytes that it takes, without the output of earlier attempts.
    pub(crate) fn approximate_bytes(&self) -> usize {
        const FIXED: usize = 1024;
        let results = self.result.iter().chain(self.late_results().map(|late| &late.result));
        FIXED
            + self.spec.program.len()
            + self.spec.stdin.len()
            + results.map(JobResult::text_bytes).sum::<usize>()
    }
}
