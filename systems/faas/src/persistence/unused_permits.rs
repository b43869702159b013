//! The permits of one semaphore whose tasks have not started. If the workers of such a task are busy, its permit is *stalled*, and is
//! recalled for a task with a higher priority or with other workers. The shared store needs no such step, because it checks the limits
//! when a worker takes a task.
//!
//! A task that yields its permit also loses its turn among the functions. To prevent starvation, a busy route is therefore tried again only
//! after a task has started or ended, or after a pause that doubles each time.

use super::permit_lines::{Line, Lines, Rank};
use crate::uuid::Uuid;
use std::collections::{BTreeMap, BTreeSet};

const PAUSE_US_MIN: u64 = 100_000;

#[derive(Debug, Default)]
pub(super) struct UnusedPermits {
    requests: BTreeMap<Uuid, (Line, Rank)>,
    /// The number of these permits that have a rate limit.
    pub with_rate_limit: u64,
    stalled: Lines,
    /// The task whose answer to a recall is outstanding.
    pub recalled: Option<Uuid>,
    busy_routes: BTreeSet<u64>,
    /// The time of the first stall since a task has started or ended.
    stalled_since: Option<u64>,
    /// When `retry_routes` is due.
    pub retry_at: Option<u64>,
}

impl UnusedPermits {
    pub(super) fn insert(&mut self, task: Uuid, line: Line, rank: Rank) {
        self.requests.insert(task, (line, rank));
        self.with_rate_limit += u64::from(line.interval_us > 0);
    }

    pub(super) fn remove(&mut self, task: Uuid) -> Option<(Line, Rank)> {
        let (line, rank) = self.requests.remove(&task)?;
        self.with_rate_limit -= u64::from(line.interval_us > 0);
        self.stalled.remove(task, (line, rank));
        self.recalled.take_if(|recalled| *recalled == task);
        Some((line, rank))
    }

    pub(super) fn on_stall(&mut self, task: Uuid, now: u64) {
        let Some(&(line, rank)) = self.requests.get(&task) else { return };
        self.stalled.insert(task, (line, rank));
        self.recalled.take_if(|recalled| *recalled == task);
        let since = *self.stalled_since.get_or_insert(now);
        if self.busy_routes.insert(line.route) && self.busy_routes.len() > 1 {
            self.retry_at = Some(now + PAUSE_US_MIN.max(now - since));
        }
    }

    /// Records that a task has started or ended.
    pub(super) fn on_progress(&mut self) {
        self.stalled_since = None;
        self.retry_routes();
    }

    /// Assumes that the routes without a stalled permit have free workers again.
    pub(super) fn retry_routes(&mut self) {
        self.busy_routes = self.stalled.0.keys().map(|line| line.route).collect();
        self.retry_at = None;
    }

    /// Returns the key by which tasks get permits.
    pub(super) fn order(&self, line: Line, rank: Rank) -> (bool, Rank) {
        (self.busy_routes.contains(&line.route), rank)
    }

    /// Returns a task whose stalled permit would go to one of the `waiting` tasks.
    pub(super) fn next_recall(&self, waiting: &Lines) -> Option<(Rank, Uuid)> {
        if self.recalled.is_some() {
            return None;
        }
        self.stalled.0.iter().find_map(|(&line, tasks)| {
            let &(rank, task) = tasks.last()?;
            let is_wanted = waiting.heads().any(|(other, other_rank, _)| {
                let is_allowed =
                    other.concurrency >= line.concurrency && other.interval_us <= line.interval_us;
                let may_start_sooner = other.route != line.route || other_rank.priority != rank.priority;
                is_allowed && may_start_sooner && self.order(other, other_rank) < self.order(line, rank)
            });
            is_wanted.then_some((rank, task))
        })
    }
}
