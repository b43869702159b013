//! The outcome of applying an entry.

use super::UNFINISHED_MAX;
use crate::job::{JobId, JobState};
use core::fmt;

/// The effect that an entry had on the job store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApplyResult {
    Changed(JobId),
    /// The job was already in the requested state.
    AlreadyDone(JobId),
    /// The entry carried the result of an abandoned attempt, which is stored but has no effect.
    LateResult(JobId),
    /// No job changed, because the entry is out of date, or is about a node and not about a job.
    Stale,
    /// The change is not allowed.
    Rejected(Rejection),
    /// The entry removed old jobs.
    Purged,
}

/// Why a change was rejected. `Display` produces a message for the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// A different job already has this idempotency key.
    KeyInUse,
    NotFound,
    AlreadyEnded(JobState),
    /// The job has not ended, or has succeeded.
    NotRetryable(JobState),
    /// The job is `at_most_once` and may already have started.
    StartedOnce,
    /// Too many jobs are unfinished.
    Full,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeyInUse => f.write_str("this Idempotency-Key was used for another job"),
            Self::NotFound => {
                f.write_str("there is no such job, or it ended so long ago that it was removed")
            }
            Self::AlreadyEnded(state) => write!(f, "the job has ended: it is {}", state.name()),
            Self::NotRetryable(state) => write!(
                f,
                "only a job that is failed, dead, cancelled or lost can be tried again; it is {}",
                state.name()
            ),
            Self::StartedOnce => {
                f.write_str("the job may be started at most once, and may already have started")
            }
            Self::Full => {
                write!(f, "{UNFINISHED_MAX} jobs are queued or running; submit this job again later")
            }
        }
    }
}
