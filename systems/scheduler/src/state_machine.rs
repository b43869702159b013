//! The replicated state machine. Every node applies the same log entries in order to its own [`JobStore`], so all nodes
//! have the same jobs.
//!
//! These invariants hold for any order of entries:
//!
//! - A job's outcome never changes unless the job is retried. Only the last attempt can end the job. The result of any other attempt is
//!   only stored, as a *late result*.
//! - A job marked `at_most_once` is assigned at most once.
//! - A job is assigned only while all of its prerequisites are met.
//! - An idempotency key identifies one job for as long as that job is stored.
//!
//! Entries can race. For example, a result may be in flight when a lease expires, or a job may be cancelled while its
//! assignment is being proposed. A change to an attempt therefore carries the attempt's number, and has no effect if
//! that attempt is out of date.

#![allow(missing_docs, reason = "rkyv derives archived types whose fields have no documentation")]

mod apply_result;
mod arrays;
mod deadlines;
mod definitions;
mod dependencies;
mod entry;
pub(crate) mod files;
mod job_store;
mod notices;
mod notifications;
mod operation;
mod origins;
pub(crate) mod outbox;
#[cfg(test)]
mod pipeline_tests;
mod queue;
pub(crate) mod records;
mod reply;
mod retention;
mod retries;
mod runs;
pub(crate) mod secrets;
mod snapshot;
mod topics;
mod transitions;
pub(crate) mod workers;

pub(crate) use crate::job::reasons::CANCELLED;
pub use crate::job::reasons::NODE_STOPPED;
pub use apply_result::{ApplyResult, Rejection};
pub(crate) use definitions::{
    Cause, DefinitionChange, DefinitionFile, Definitions, JobDefinition, Schedule, hung,
};
pub use entry::{Change, Entry, Origin};
pub use job_store::Counts;
pub(crate) use notices::Notice;
pub(crate) use operation::{OPERATION_BYTES_MAX, OperationEntry};
pub(crate) use reply::Reply;
pub(crate) use retention::UNFINISHED_BYTES_MAX;
pub use retries::ATTEMPTS_MAX;
pub(crate) use runs::{RUN_JOBS_MAX, Run, RunState};
pub(crate) use snapshot::SnapshotParts;
pub(crate) use topics::{LEVEL, Operation};
pub(crate) use transitions::AppliedEntry;

use crate::job::{Job, JobId};
use dependencies::Graph;
use queue::Queue;
use retention::Retention;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use topics::Topics;

/// The maximum number of waiting and running jobs. Further submissions are rejected.
pub(crate) const UNFINISHED_MAX: usize = 100_000;

/// All jobs, and the rest of the replicated state. Only log entries change it.
#[derive(Clone, Debug, Default)]
pub struct JobStore {
    /// The notices of the last entry.
    pub(crate) notices: Vec<Notice>,
    /// The jobs are shared with any snapshot in progress, and are copied on write.
    jobs: BTreeMap<JobId, Arc<Job>>,
    waiting: Queue,
    with_workers: BTreeSet<JobId>,
    /// The number of waiting jobs that are kept out of the queue, for example because they have unmet prerequisites.
    blocked: usize,
    graph: Graph,
    retention: Retention,
    pub(crate) topics: Topics,
    /// The jobs that [`settle`](Self::settle) has to examine. The list is non-empty only while a log entry is being applied.
    unsettled: VecDeque<JobId>,
    /// The jobs, by the index of the entry that accepted them. A job array is listed once, without the jobs that it creates (its elements).
    accepted: BTreeSet<(u64, JobId)>,
    /// The jobs of `accepted` that have a name, by that name.
    named: BTreeSet<(String, u64, JobId)>,
    applied: u64,
    now_ms: u64,
    unfinished_bytes: usize,
    /// The approximate size of the unfinished arrays once all their elements are stored.
    planned_bytes: usize,
    /// The jobs that have output from earlier attempts, by the index of the entry that accepted them.
    with_earlier_output: BTreeSet<(u64, JobId)>,
    earlier_output_bytes: usize,
    late: u64,
    /// The nodes that are shutting down and their boot IDs, in order of announcement. Snapshots omit this list, because
    /// no change to a job depends on it. A leader that has lost the list learns of a shutdown again when the stopping node hands back a job
    /// that it has not started.
    stopping: Vec<(u16, u64)>,
}
