//! How long results are kept. `shared_store/lua/retention.lua` implements the same rules for the shared store.
//!
//! Results expire after a TTL. Results are also evicted when they exceed the count or size limit, starting with the results that a client
//! has fetched. A result that is the input of another task is *pinned*. Pinned results cannot be evicted, so they do not count towards
//! those limits, where they would displace the results of other clients. They have a size limit of their own, and their excess counts
//! towards the size of the queued tasks.

use super::{Stage, Tasks};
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
    evictable: BTreeMap<u64, Ended>,
    evictable_bytes: usize,
    /// The keys of the evictable results that a client has fetched, by `Ended::fetch`.
    fetched: BTreeMap<u64, u64>,
    fetched_bytes: usize,
    pinned: BTreeMap<u64, Ended>,
    pub(super) pinned_bytes: usize,
    last_number: u64,
}

#[derive(Clone, Copy, Debug)]
struct Ended {
    id: Uuid,
    /// When the TTL started.
    since: Instant,
    bytes: usize,
    /// The sequence number of the latest fetch, or 0.
    fetch: u64,
}

impl EndedTasks {
    pub(super) fn add(&mut self, id: Uuid, bytes: usize, now: Instant) -> u64 {
        self.last_number += 1;
        self.insert(self.last_number, Ended { id, since: now, bytes, fetch: 0 });
        self.last_number
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.take(number);
        self.take_pinned(number);
    }

    pub(super) fn restart_ttls(&mut self, now: Instant) {
        self.evictable.values_mut().chain(self.pinned.values_mut()).for_each(|ended| ended.since = now);
    }

    fn insert(&mut self, number: u64, ended: Ended) {
        self.evictable.insert(number, ended);
        self.evictable_bytes += ended.bytes;
        if ended.fetch > 0 {
            self.fetched.insert(ended.fetch, number);
            self.fetched_bytes += ended.bytes;
        }
    }

    fn take(&mut self, number: u64) -> Option<Ended> {
        let ended = self.evictable.remove(&number)?;
        self.evictable_bytes -= ended.bytes;
        if self.fetched.remove(&ended.fetch).is_some() {
            self.fetched_bytes -= ended.bytes;
        }
        Some(ended)
    }

    fn take_pinned(&mut self, number: u64) -> Option<Ended> {
        self.pinned.remove(&number).inspect(|ended| self.pinned_bytes -= ended.bytes)
    }

    fn mark_fetched(&mut self, number: u64) {
        self.last_number += 1;
        if let Some(ended) = self.evictable.get_mut(&number) {
            if self.fetched.remove(&ended.fetch).is_none() {
                self.fetched_bytes += ended.bytes;
            }
            ended.fetch = self.last_number;
            self.fetched.insert(ended.fetch, number);
        } else if let Some(ended) = self.pinned.get_mut(&number) {
            ended.fetch = self.last_number;
        }
    }

    /// If the results exceed a limit, returns the task to evict.
    fn excess(&self, limits: &Limits) -> Option<Uuid> {
        // If only one result is left, keep it regardless of its size, because its client may be about to fetch it.
        let is_too_large = self.evictable_bytes > limits.bytes_max && self.evictable.len() > 1;
        if !is_too_large && self.evictable.len() <= limits.results_max {
            return None;
        }
        let prefers_fetched = self.fetched.len() > limits.results_max / FETCHED_PART
            || self.fetched_bytes > limits.bytes_max / FETCHED_PART;
        let number =
            if prefers_fetched { self.fetched.values().next() } else { self.evictable.keys().next() };
        number.map(|number| self.evictable[number].id)
    }
}

impl Tasks {
    /// Returns the IDs of all tasks, beginning with the oldest evictable result. A snapshot must have this order, because results are
    /// evicted in the order in which they were recovered.
    pub(crate) fn ids_in_eviction_order(&self) -> impl Iterator<Item = Uuid> {
        let ended = self.ended.evictable.values().chain(self.ended.pinned.values());
        let open = self.tasks.iter().filter(|(_, task)| !matches!(task.stage, Stage::Ended(_)));
        ended.map(|ended| ended.id).chain(open.map(|(_, task)| task.id))
    }

    /// Records that a client has fetched the task's result, which makes the result a preferred candidate for eviction. Does nothing if the
    /// task belongs to a group, because another client may fetch the group's results later.
    pub(crate) fn set_fetched(&mut self, id: Uuid) {
        let Self { by_id, tasks, ended, data_uses, .. } = self;
        let Some(task) = by_id.get(&id).and_then(|key| tasks.get(*key)) else { return };
        if let Stage::Ended(result) = &task.stage
            && task.call.group().is_none()
        {
            ended.mark_fetched(task.end);
            data_uses.add_result(id, &result.data, true);
        }
    }

    /// Removes up to `EXPIRE_MAX` tasks whose results have expired or exceed the limits. Returns when to call this
    /// again.
    pub(crate) fn expire(
        &mut self,
        now: Instant,
        limits: &Limits,
        mut removed: impl FnMut(Uuid),
    ) -> Option<Instant> {
        for _ in 0..EXPIRE_MAX {
            let (_, oldest) = self.ended.evictable.first_key_value()?;
            let until = oldest.since + limits.result_ttl;
            let next = if until <= now { Some(oldest.id) } else { self.ended.excess(limits) };
            let Some(id) = next else { return Some(until) };
            self.evicted += u64::from(until > now);
            self.remove(id);
            removed(id);
        }
        Some(now + Duration::from_millis(1))
    }

    /// Protects a result from eviction. Does nothing if the task has not ended.
    pub(crate) fn pin(&mut self, id: Uuid) {
        let Some(number) = self.get(id).map(|task| task.end) else { return };
        if let Some(ended) = self.ended.take(number) {
            self.ended.pinned_bytes += ended.bytes;
            self.ended.pinned.insert(number, ended);
        }
    }

    /// Returns a pinned result to its place in the order of eviction.
    pub(crate) fn unpin(&mut self, id: Uuid) {
        let Some(number) = self.get(id).map(|task| task.end) else { return };
        if let Some(ended) = self.ended.take_pinned(number) {
            self.ended.insert(number, ended);
        }
    }
}
