//! The replicated state machine: every node applies the same log of entries, in its order, to its own [`JobStore`], and so all
//! have the same jobs.
//!
//! What holds, whatever the order of entries:
//!
//! - a job that has ended never ends otherwise, unless somebody retries it, and only its last attempt can end it: any other
//!   result is stored as late;
//! - a job marked `at_most_once` is assigned at most once;
//! - a key names one job for as long as that job is stored.
//!
//! Entries race: a result is under way while a lease is found to have expired, a cancellation meets an assignment. So each
//! change names the attempt that it is about, and one about an earlier attempt changes nothing.

#![allow(missing_docs, reason = "rkyv derives archived types whose fields have no documentation")]

mod apply_result;
mod entry;
mod job_store;
mod queue;
mod retries;
mod snapshot;
mod transitions;

pub use apply_result::{ApplyResult, Rejection};
pub use entry::{Change, Entry, Origin};
pub(crate) use job_store::UNFINISHED_BYTES_MAX;
pub use job_store::{Counts, JobStore};
pub use retries::{ATTEMPTS_MAX, NODE_STOPPED};
pub(crate) use snapshot::SnapshotParts;
pub(crate) use transitions::CANCELLED;

/// Jobs that may wait and run at once; one more is rejected.
pub const UNFINISHED_MAX: usize = 100_000;
