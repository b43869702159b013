//! How long results are kept.
//!
//! Results expire after a TTL. Results are also evicted when they exceed the count or size limit, starting with the results that a client
//! has fetched. A result that is the input of another task is *pinned*. If a pinned result is due for eviction, it is set aside until it is
//! unpinned. In the meantime it counts towards the size of the queued tasks, so that it slows down new submissions instead of displacing
//! other results.

use super::{Stage, Task, Tasks};
use crate::config::Limits;
use crate::uuid::Uuid;
use core::time::Duration;
use machine::Instant;
use std::collections::BTreeMap;

/// The maximum number of results removed per call.
const EXPIRE_MAX: usize = 1000;

/// Eviction prefers fetched results only while they take up more than `1 / FETCHED_PART` of the count or size limit. Without this
/// threshold, a full store would evict each result as soon as it is fetched, and the client could not use it as an input.
const FETCHED_PART: usize = 16;

/// Ended tasks, keyed by a sequence number in the order in which they ended.
#[derive(Debug, Default)]
pub(super) struct EndedTasks {
    /// Each task, with the time at which its TTL started.
    tasks: BTreeMap<u64, (Uuid, Instant)>,
    /// The sizes of the tasks whose result a client has fetched.
    fetched: BTreeMap<u64, u32>,
    fetched_bytes: usize,
    /// The tasks that would have been evicted if they were not pinned. They have been moved here from `tasks`.
    overdue: BTreeMap<u64, Overdue>,
    pub(super) overdue_bytes: usize,
    last_number: u64,
}

#[derive(Debug)]
struct Overdue {
    since: Instant,
    bytes: usize,
    is_fetched: bool,
}

impl EndedTasks {
    pub(super) fn add(&mut self, id: Uuid, now: Instant) -> u64 {
        self.last_number += 1;
        self.tasks.insert(self.last_number, (id, now));
        self.last_number
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.tasks.remove(&number);
        self.fetched_bytes -= self.fetched.remove(&number).unwrap_or(0) as usize;
        self.overdue_bytes -= self.overdue.remove(&number).map_or(0, |overdue| overdue.bytes);
    }

    pub(super) fn restart_ttls(&mut self, now: Instant) {
        self.tasks.values_mut().for_each(|(_, since)| *since = now);
    }

    /// Marks the task's result as fetched. Returns `false` if it was already marked, or if the task is in `overdue`.
    fn mark_fetched(&mut self, task: &Task) -> bool {
        let is_new = self.tasks.contains_key(&task.end) && !self.fetched.contains_key(&task.end);
        if is_new {
            let bytes = u32::try_from(task.bytes()).unwrap_or(u32::MAX);
            self.fetched.insert(task.end, bytes);
            self.fetched_bytes += bytes as usize;
        }
        is_new
    }

    /// If the results exceed a limit, returns the sequence number of the task to evict. `bytes` is the size of all ended tasks.
    fn excess(&self, bytes: usize, limits: &Limits) -> Option<u64> {
        // If only one result is left, keep it regardless of its size, because its client may be about to fetch it.
        let is_too_large =
            bytes.saturating_sub(self.overdue_bytes) > limits.bytes_max && self.tasks.len() > 1;
        if !is_too_large && self.tasks.len() <= limits.results_max {
            return None;
        }
        let prefers_fetched = self.fetched.len() > limits.results_max / FETCHED_PART
            || self.fetched_bytes > limits.bytes_max / FETCHED_PART;
        if prefers_fetched { self.fetched.keys().next().copied() } else { self.tasks.keys().next().copied() }
    }
}

impl Tasks {
    /// Records that a client has fetched the task's result, which makes the result a preferred candidate for eviction. Does nothing if the
    /// task belongs to a group, because another client may fetch the group's results later.
    pub(crate) fn set_fetched(&mut self, id: Uuid) {
        let Self { by_id, tasks, ended, data_uses, .. } = self;
        let Some(task) = by_id.get(&id).and_then(|key| tasks.get(*key)) else { return };
        if let Stage::Ended(result) = &task.stage
            && task.call.group().is_none()
            && ended.mark_fetched(task)
        {
            data_uses.add_result(id, &result.data, true);
        }
    }

    /// Removes up to `EXPIRE_MAX` tasks whose results have expired or exceed the limits. Returns when to call this
    /// again.
    pub(crate) fn expire(
        &mut self,
        now: Instant,
        limits: &Limits,
        is_pinned: impl Fn(Uuid) -> bool,
        mut removed: impl FnMut(Uuid),
    ) -> Option<Instant> {
        for _ in 0..EXPIRE_MAX {
            let (&oldest, &(_, since)) = self.ended.tasks.first_key_value()?;
            let until = since + limits.result_ttl;
            let next = if until <= now { Some(oldest) } else { self.ended.excess(self.bytes.ended, limits) };
            let Some(number) = next else { return Some(until) };
            let (id, since) = self.ended.tasks[&number];
            if is_pinned(id) {
                let bytes = self.get(id).map_or(0, Task::bytes);
                let is_fetched = self.ended.fetched.contains_key(&number);
                self.ended.remove(number);
                self.ended.overdue.insert(number, Overdue { since, bytes, is_fetched });
                self.ended.overdue_bytes += bytes;
            } else {
                self.remove(id);
                removed(id);
            }
        }
        Some(now + Duration::from_millis(1))
    }

    /// Makes a result that is no longer pinned subject to eviction again.
    pub(crate) fn unpin(&mut self, id: Uuid) {
        let Some(number) = self.get(id).map(|task| task.end) else { return };
        let Some(Overdue { since, bytes, is_fetched }) = self.ended.overdue.remove(&number) else { return };
        self.ended.overdue_bytes -= bytes;
        self.ended.tasks.insert(number, (id, since));
        if is_fetched {
            self.set_fetched(id);
        }
    }
}
