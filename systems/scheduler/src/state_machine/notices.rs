//! The changes of jobs and schedules that operators see in the log. Notices are not part of the replicated state.

use crate::job::Job;
use std::sync::Arc;

/// An effect of the entry that was applied last.
#[derive(Clone, Debug)]
pub(crate) enum Notice {
    /// This job has changed its state.
    Job(Arc<Job>),
    /// A schedule has skipped or missed `count` occurrences.
    NotStarted { schedule: Arc<str>, is_missed: bool, count: u64, why: String },
}
