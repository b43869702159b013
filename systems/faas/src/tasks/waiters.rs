//! Clients that are waiting for a task's result or output, each with a deadline.

use crate::message::Requester;
use crate::uuid::Uuid;
use machine::{Instant, TimerId, Timers};
use std::collections::BTreeMap;

/// The waiting requests, each identified by a sequence number.
#[derive(Debug)]
pub(crate) struct Waiters<R = Requester> {
    waiting: BTreeMap<u64, (Uuid, R, Instant)>,
    by_task: BTreeMap<Uuid, Vec<u64>>,
    deadlines: Timers,
    last_number: u64,
}

impl<R> Default for Waiters<R> {
    fn default() -> Self {
        Self {
            waiting: BTreeMap::new(),
            by_task: BTreeMap::new(),
            deadlines: Timers::default(),
            last_number: 0,
        }
    }
}

impl<R> Waiters<R> {
    pub(crate) fn add(&mut self, task: Uuid, requester: R, until: Instant) {
        self.last_number += 1;
        self.waiting.insert(self.last_number, (task, requester, until));
        self.by_task.entry(task).or_default().push(self.last_number);
        self.deadlines.set(TimerId(self.last_number), Some(until));
    }

    /// Removes and returns all requests that are waiting for `task`.
    pub(crate) fn take(&mut self, task: Uuid) -> Vec<R> {
        let numbers = self.by_task.remove(&task).unwrap_or_default();
        let requesters = numbers.into_iter().filter_map(|number| {
            self.deadlines.set(TimerId(number), None);
            self.waiting.remove(&number).map(|(_, requester, _)| requester)
        });
        requesters.collect()
    }

    /// Makes the requests that are waiting for `task` due.
    pub(crate) fn expire(&mut self, task: Uuid, now: Instant) {
        for number in self.by_task.remove(&task).unwrap_or_default() {
            self.deadlines.set(TimerId(number), Some(now));
        }
    }

    /// Removes and returns the next request whose deadline has passed.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<(Uuid, R)> {
        let TimerId(number) = self.deadlines.due(now)?;
        let (task, requester, _) = self.waiting.remove(&number)?;
        if let Some(numbers) = self.by_task.get_mut(&task) {
            numbers.retain(|other| *other != number);
            if numbers.is_empty() {
                self.by_task.remove(&task);
            }
        }
        Some((task, requester))
    }

    /// Caps all deadlines at `latest`. Requests for tasks that are not running expire immediately.
    pub(crate) fn wait_at_most(&mut self, now: Instant, latest: Instant, runs: impl Fn(Uuid) -> bool) {
        for (number, (task, _, until)) in &mut self.waiting {
            *until = (*until).min(if runs(*task) { latest } else { now });
            self.deadlines.set(TimerId(*number), Some(*until));
        }
    }

    /// Returns the earliest deadline.
    pub(crate) fn next_due(&mut self) -> Option<Instant> {
        self.deadlines.earliest()
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }
}
