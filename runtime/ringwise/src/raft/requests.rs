//! The requests that wait for the Raft group, and the ways in which they fail.

use machine::{Instant, NodeId};
use std::collections::BTreeMap;
use std::fmt;

/// The maximum number of pending writes on a node, and also of pending reads. Further requests fail with
/// [`Error::Busy`].
pub const PENDING_MAX: usize = 16_384;

/// The result of a write or read.
pub type Outcome<T> = Result<T, Error>;

/// The reason why a request failed. A failed request has had no effect, unless the error is [`Uncertain`](Self::Uncertain).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// Only the leader accepts writes. The field is the leader that this node follows.
    NotLeader(NodeId),
    /// An election is in progress, or this node cannot reach a majority.
    NoMajority,
    /// Too many requests are pending.
    Busy,
    /// This node's disk is full.
    DiskFull,
    /// The command is longer than [`COMMAND_BYTES_MAX`](crate::raft::COMMAND_BYTES_MAX).
    TooLong,
    /// The write was not confirmed. It may have been applied, may be applied later, or may never be applied.
    Uncertain,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader(leader) => write!(f, "send writes to the leader, node {}", leader.0),
            Self::NoMajority => f.write_str("this node cannot reach a leader with a majority"),
            Self::Busy => f.write_str("too many requests are pending"),
            Self::DiskFull => f.write_str("the disk of this node is full"),
            Self::TooLong => f.write_str("the command is too long"),
            Self::Uncertain => f.write_str("the write was not confirmed, and may or may not take effect"),
        }
    }
}

impl std::error::Error for Error {}

/// Pending requests by ID. IDs increase and all requests have the same timeout, so the first request expires first.
pub(super) struct Pending<T>(BTreeMap<u64, (Instant, T)>);

impl<T> Pending<T> {
    pub(super) fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn insert(&mut self, id: u64, deadline: Instant, request: T) {
        self.0.insert(id, (deadline, request));
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<T> {
        self.0.remove(&id).map(|(_, request)| request)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.0.values().next().map(|(deadline, _)| *deadline)
    }

    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<T> {
        let first = self.0.first_entry()?;
        (first.get().0 <= now).then(|| first.remove().1)
    }
}
