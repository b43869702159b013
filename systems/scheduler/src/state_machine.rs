//! The replicated state machine. Every node applies the same log entries in order to its own [`JobStore`], so all nodes
//! have the same jobs.
//!
//! These invariants hold for any order of entries:
//!
//! - A job's outcome never changes unless the job is retried. Only its last attempt can end it, and any other result is
//!   stored as late.
//! - A job marked `at_most_once` is assigned at most once.
//! - A job is assigned only while all of its prerequisites are met.
//! - A key identifies one job for as long as that job is stored.
//!
//! Entries can race. For example, a result may be in flight when a lease expires, or a job may be cancelled while its
//! assignment is being proposed. A change to an attempt therefore carries the attempt's number, and has no effect if
//! that attempt is out of date.

#![allow(missing_docs, reason = "rkyv derives archived types whose fields have no documentation")]

mod apply_result;
mod arrays;
mod definitions;
mod dependencies;
mod entry;
pub(crate) mod files;
mod job_store;
mod operation;
pub(crate) mod outbox;
#[cfg(test)]
mod pipeline_tests;
mod queue;
mod retention;
mod retries;
mod runs;
pub(crate) mod secrets;
mod snapshot;
mod topics;
mod transitions;
pub(crate) mod workers;

pub use apply_result::{ApplyResult, Rejection};
pub(crate) use definitions::{DefinitionChange, DefinitionFile, JobDefinition, Schedule};
pub use entry::{Change, Entry, Origin};
pub use job_store::{Counts, JobStore};
pub(crate) use operation::{OPERATION_BYTES_MAX, OperationEntry, Reply};
pub(crate) use retention::UNFINISHED_BYTES_MAX;
pub use retries::{ATTEMPTS_MAX, NODE_STOPPED};
pub(crate) use runs::{RUN_JOBS_MAX, Run, RunState};
pub(crate) use snapshot::SnapshotParts;
pub(crate) use topics::Operation;
pub(crate) use transitions::{AppliedEntry, CANCELLED};

/// The maximum number of waiting and running jobs. Further submissions are rejected.
pub const UNFINISHED_MAX: usize = 100_000;
