//! Decides when the tasks of one function name may start under their concurrency and rate limits. `shared_store/lua/queue.lua` and
//! `rates.lua` follow the same rules. Times and intervals are in microseconds.
//!
//! A task with a rate limit is due one interval after the previous start. The interval begins when a task gets a slot, and not when it gets
//! its permit. Otherwise permits would accumulate while the workers are busy, and their tasks would then start in a burst.

use super::permit_lines::{Line, Lines, Rank};
use super::unused_permits::UnusedPermits;
use crate::message::PermitMessage;
use crate::uuid::Uuid;
use std::collections::{BTreeMap, BTreeSet};

/// A start that is at most this late counts as punctual, so that round trips and short waits for a slot do not lower the rate.
const LATENESS_US_MAX: u64 = 100_000;

/// A start that is later than this follows idle time, for which no tasks catch up.
const IDLE_US: u64 = 1_000_000;

/// Returns the time from which the next interval is measured, if a task that was due at `due` starts at `now`.
fn nominal_start(due: u64, interval_us: u64, now: u64) -> u64 {
    match now.saturating_sub(due) {
        ..=LATENESS_US_MAX => due.min(now + LATENESS_US_MAX),
        late_us if late_us <= IDLE_US => now.saturating_sub(LATENESS_US_MAX.saturating_sub(interval_us)),
        _ => now,
    }
}

#[derive(Debug, Default)]
pub(super) struct Semaphore {
    holders: BTreeSet<Uuid>,
    pub unused: UnusedPermits,
    waiting: Lines,
    requests: BTreeMap<Uuid, (Line, Rank)>,
    /// The nominal time of the latest grant under a rate limit. It spaces the grants whose starts are not known yet.
    last_grant: u64,
    /// The time of the latest start under a rate limit, or 0.
    pub last_start: u64,
    /// The task of that start, and the previous value of `last_start`.
    undo: Option<(Uuid, u64)>,
}

impl Semaphore {
    pub(super) fn is_idle(&self) -> bool {
        self.holders.is_empty() && self.requests.is_empty()
    }

    pub(super) fn holders(&self) -> usize {
        self.holders.len()
    }

    pub(super) fn request(&mut self, task: Uuid, line: Line, rank: Rank) {
        self.remove(task);
        self.requests.insert(task, (line, rank));
        self.waiting.insert(task, (line, rank));
    }

    pub(super) fn take(&mut self, task: Uuid) {
        self.remove(task);
        self.holders.insert(task);
    }

    pub(super) fn release(&mut self, task: Uuid) {
        self.remove(task);
        self.unused.on_progress();
    }

    /// Returns a task that has yielded its permit to its place in the line.
    pub(super) fn requeue(&mut self, task: Uuid) {
        if let Some((line, rank)) = self.unused.remove(task) {
            self.request(task, line, rank);
        }
    }

    fn remove(&mut self, task: Uuid) {
        self.holders.remove(&task);
        self.unused.remove(task);
        self.undo.take_if(|(latest, _)| *latest == task);
        if let Some(request) = self.requests.remove(&task) {
            self.waiting.remove(task, request);
        }
    }

    pub(super) fn record_start(&mut self, task: Uuid, now: u64) {
        if let Some((Line { interval_us: interval_us @ 1.., .. }, _)) = self.unused.remove(task) {
            self.undo = Some((task, self.last_start));
            self.last_start = nominal_start(self.last_start + interval_us, interval_us, now);
        }
        self.unused.on_progress();
    }

    /// Releases the permit of a task that its worker has returned, and takes back its start unless another has followed.
    pub(super) fn undo_start(&mut self, task: Uuid) {
        if let Some((_, previous)) = self.undo.filter(|(latest, _)| *latest == task) {
            self.last_start = previous;
        }
        self.release(task);
    }

    /// Returns when a task of this line may get a permit, or `None` if another task must first start or end.
    fn due(&self, Line { concurrency, interval_us, .. }: Line) -> Option<u64> {
        let granted_us = interval_us * self.unused.with_rate_limit;
        let previous =
            if granted_us == 0 { self.last_start } else { self.last_grant.max(self.last_start + granted_us) };
        let due = if interval_us == 0 || previous == 0 { 0 } else { previous + interval_us };
        (self.holders.len() < concurrency as usize && granted_us < LATENESS_US_MAX).then_some(due)
    }

    /// Returns when to call `poll`.
    pub(super) fn next_due(&self) -> Option<u64> {
        let recall = self.unused.next_recall(&self.waiting).map(|_| 0).or(self.unused.retry_at);
        self.waiting.heads().filter_map(|(line, ..)| self.due(line)).chain(recall).min()
    }

    /// Grants a permit to the first waiting task whose limits allow it, or else recalls a permit. Returns the task and the message for it.
    pub(super) fn poll(&mut self, now: u64) -> Option<(Uuid, PermitMessage)> {
        if self.unused.retry_at.is_some_and(|at| at <= now) {
            self.unused.retry_routes();
        }
        let open = self.waiting.heads().filter(|(line, ..)| self.due(*line).is_some_and(|due| due <= now));
        let Some((line, rank, task)) = open.min_by_key(|&(line, rank, _)| self.unused.order(line, rank))
        else {
            let (rank, task) = self.unused.next_recall(&self.waiting)?;
            self.unused.recalled = Some(task);
            return Some((task, PermitMessage::Recall { number: rank.number }));
        };
        if line.interval_us > 0 {
            self.last_grant = nominal_start(self.due(line)?, line.interval_us, now);
        }
        self.take(task);
        self.unused.insert(task, line, rank);
        Some((task, PermitMessage::Grant { number: rank.number }))
    }
}
