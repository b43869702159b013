//! A job as every node stores it: what was submitted, its state, and everything that has happened to it.

#![allow(missing_docs, reason = "rkyv derives archived types whose fields have no documentation")]

mod command;
pub(crate) mod cron_mail;
mod defaults;
mod duration;
mod earlier_output;
pub(crate) mod files;
mod id;
mod indexes;
pub(crate) mod labels;
mod options;
mod order;
pub(crate) mod output;
pub(crate) mod reasons;
mod relations;
pub(crate) mod secrets;
mod spec;
mod state;

pub(crate) use defaults::Restriction;
pub use defaults::add_earlier_defaults;
pub use duration::parse_duration;
pub use id::JobId;
pub use labels::parse_label;
pub(crate) use spec::TIMEOUT_MAX;
pub use spec::{COMMAND_BYTES_MAX, JobSpec};
pub use state::JobState;

pub(crate) use indexes::Indexes;
pub(crate) use labels::Demand;
pub(crate) use options::JobOptions;
pub(crate) use order::dependency_order;
pub(crate) use relations::{Prerequisite, SKIPPED};
pub(crate) use spec::Size;

use rkyv::{Archive, Deserialize, Serialize};

/// The maximum number of events in a job's history, which is enough for several retries with all their attempts. When
/// the history is full, old events are dropped, but the first event is always kept.
pub(crate) const HISTORY_MAX: usize = 100;

/// The maximum number of `LateResult`s that are stored per job, not counting those that hold only the output of earlier attempts.
pub(crate) const LATE_MAX: usize = 4;

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Job {
    pub id: JobId,
    /// The Idempotency-Key under which the job was submitted.
    pub key: String,
    pub spec: JobSpec,
    pub state: JobState,
    /// The number of the last attempt. Attempts are numbered from 1, and the value is 0 until the first attempt.
    pub attempt: u32,
    /// How many times the job has lost its worker since it was submitted or last retried.
    pub workers_lost: u32,
    /// The worker of the last attempt.
    pub worker: Option<u16>,
    /// The boot ID that `worker` had when the last attempt was assigned. A node's boot ID changes whenever its process restarts.
    pub worker_boot_id: u64,
    /// The index of the log entry that assigned the last attempt.
    pub assigned_index: u64,
    /// The earliest time of the next attempt, in Unix milliseconds.
    pub not_before_ms: u64,
    pub accepted_ms: u64,
    pub accepted_index: u64,
    /// When the job ended, in Unix milliseconds, or 0 if it has not.
    pub ended_ms: u64,
    pub result: Option<JobResult>,
    /// Results that do not affect the job's state. These are results that arrived late, and the output of failed or
    /// cancelled attempts.
    pub late: Vec<LateResult>,
    pub history: Vec<JobEvent>,
}

/// Something that happened to a job.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct JobEvent {
    /// The index of the log entry that caused the event.
    pub index: u64,
    pub what: String,
    /// The time of the event, in Unix milliseconds.
    pub at_ms: u64,
    pub why: String,
    pub attempt: u32,
    pub worker: Option<u16>,
}

/// How a program ended.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
pub struct JobResult {
    /// The exit status. As in shells, it is 128 plus the signal number if a signal ended the program.
    pub exit: i32,
    /// The signal that ended the program, if any.
    pub signal: Option<i32>,
    /// A reason for failure other than the exit status, such as a timeout or a failure to start. If this is set, the
    /// attempt has failed whatever its exit status.
    pub why: Option<String>,
    /// A remark that does not indicate a failure.
    pub note: Option<String>,
    /// The output, encoded as text even if it is binary. [`stdout_bytes`](Self::stdout_bytes) returns the original
    /// bytes.
    pub stdout: String,
    pub stderr: String,
    /// The number of bytes omitted from the middle of the output.
    pub stdout_left_out: u64,
    pub stderr_left_out: u64,
    /// The run time, in milliseconds.
    pub took_ms: u64,
}

impl JobResult {
    pub(crate) fn is_success(&self) -> bool {
        self.exit == 0 && self.why.is_none()
    }

    /// Returns the total length of the result's strings, in bytes.
    pub(crate) fn text_bytes(&self) -> usize {
        let reasons = self.why.iter().chain(&self.note).map(String::len).sum::<usize>();
        self.stdout.len() + self.stderr.len() + reasons
    }
}

/// A result that arrived after its attempt was abandoned.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct LateResult {
    pub attempt: u32,
    pub worker: u16,
    pub result: JobResult,
}

impl JobSpec {
    /// Returns the approximate size in bytes of a job that has this specification and no result.
    pub(crate) fn approximate_bytes(&self) -> usize {
        const FIXED: usize = 1024;
        let option = |name| self.option(name).map_or(0, str::len);
        FIXED + self.program.len() + self.stdin.len() + option(options::OPTIONS) + option(relations::NEEDS)
    }
}

impl Job {
    /// Returns when the program of the last attempt was started.
    pub(crate) fn started_ms(&self) -> Option<u64> {
        let is_start = |event: &&JobEvent| event.what == "running" && event.attempt == self.attempt;
        self.history.iter().rfind(is_start).map(|event| event.at_ms)
    }

    /// Returns the job's approximate size in bytes, excluding the output of earlier attempts.
    pub(crate) fn approximate_bytes(&self) -> usize {
        let results = self.result.iter().chain(self.late_results().map(|late| &late.result));
        self.spec.approximate_bytes() + results.map(JobResult::text_bytes).sum::<usize>()
    }
}
