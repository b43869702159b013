//! The order in which the tasks of one function name wait for permits.

use crate::uuid::Uuid;
use core::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The sort key of waiting requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub priority: Reverse<i8>,
    pub accepted: u64,
    /// The request's number on the task's core.
    pub number: u64,
}

/// Functions that share a name may differ in these settings. Their tasks then wait in separate lines, which do not block each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Line {
    pub concurrency: u32,
    /// The interval of the rate limit, or 0 if there is none.
    pub interval_us: u64,
    /// The hash of the label and the Python version that a worker must have.
    pub route: u64,
}

/// Tasks in order of their rank, for each line that has any.
#[derive(Debug, Default)]
pub(super) struct Lines(pub BTreeMap<Line, BTreeSet<(Rank, Uuid)>>);

impl Lines {
    pub(super) fn insert(&mut self, task: Uuid, (line, rank): (Line, Rank)) {
        self.0.entry(line).or_default().insert((rank, task));
    }

    pub(super) fn remove(&mut self, task: Uuid, (line, rank): (Line, Rank)) {
        if self.0.get_mut(&line).is_some_and(|tasks| tasks.remove(&(rank, task)) && tasks.is_empty()) {
            self.0.remove(&line);
        }
    }

    /// Returns the first task of each line.
    pub(super) fn heads(&self) -> impl Iterator<Item = (Line, Rank, Uuid)> {
        self.0.iter().filter_map(|(line, tasks)| tasks.first().map(|&(rank, task)| (*line, rank, task)))
    }
}
