//! The ranks with which cores compare their next tasks. See `tasks/order.rs` and `dispatch/urgent_tasks.rs`.

use super::WorkerKind;
use rkyv::option::ArchivedOption;
use rkyv::{Archive, Serialize};

/// A task's place in the order. Higher ranks start first.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    pub priority: i8,
    /// `u64::MAX` minus the task's arrival, or 0 if the arrival does not count.
    pub seniority: u64,
}

impl From<&ArchivedRank> for Rank {
    fn from(it: &ArchivedRank) -> Self {
        Self { priority: it.priority, seniority: it.seniority.to_native() }
    }
}

/// The rank of a core's next task.
#[derive(Archive, Serialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct NextRank {
    /// The highest rank among the ready tasks, or `None` if no task can outrank those of another core.
    pub highest: Option<Rank>,
    /// The kinds of workers that can run no task of that rank, each with the highest rank that it can run.
    pub exceptions: Vec<(WorkerKind, Option<Rank>)>,
}

impl From<&ArchivedNextRank> for NextRank {
    fn from(it: &ArchivedNextRank) -> Self {
        let rank = |rank: &ArchivedOption<ArchivedRank>| rank.as_ref().map(Rank::from);
        let exceptions = it.exceptions.iter().map(|entry| ((&entry.0).into(), rank(&entry.1)));
        Self { highest: rank(&it.highest), exceptions: exceptions.collect() }
    }
}
