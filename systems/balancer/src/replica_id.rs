//! Identifiers of replicas and their runs.

/// A replica's index in every core's tables. Indices are small, and are reused after a replica is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaIndex(pub u16);

impl ReplicaIndex {
    /// Returns the index as a `usize`.
    #[must_use]
    pub const fn as_usize(self) -> usize {
        self.0 as usize
    }
}

/// One run of a replica, from its start to its end.
///
/// A replica that died is restarted with the same name and index but a new id, so that events from the earlier run can
/// be recognized and dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaInstance {
    /// The replica's index.
    pub index: ReplicaIndex,
    /// The sequence number of this run, counted from 1 across all replicas. The replica's command receives it as `{id}`.
    pub id: u32,
}

impl ReplicaInstance {
    /// Creates the identifier for run number `id` of the replica at `index`.
    #[must_use]
    pub const fn new(index: u16, id: u32) -> Self {
        Self { index: ReplicaIndex(index), id }
    }
}
