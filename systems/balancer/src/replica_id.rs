//! Identifiers of replicas and their runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Identifies a pool, which holds the replicas of one version of one application. Ids are small, and are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PoolId(pub(crate) u32);

impl PoolId {
    /// The only pool of a balancer without applications.
    pub(crate) const DEFAULT: Self = Self(0);
}

/// The source of [`ReplicaInstance::id`]. All pools share one counter, so ids are unique across pools and can be used in
/// the names of files and containers. Only core 0 uses the counter; it is atomic so that `ReplicaRegistry` stays `Send` and
/// `Sync`.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunIds(Arc<AtomicU32>);

impl RunIds {
    pub(crate) fn take(&self) -> u32 {
        self.0.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) fn last(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn skip_to(&self, last: u32) {
        self.0.fetch_max(last, Ordering::Relaxed);
    }
}

/// A replica's index in the tables of its pool. Indices are small, and are reused after a replica is removed.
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
