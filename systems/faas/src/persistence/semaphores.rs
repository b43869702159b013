//! The semaphores whose permits one core grants, with their timers and log records.
//!
//! The semaphores use a time that begins at the wall time of startup and then follows the monotonic clock, so steps of the wall clock do
//! not affect them. Only the log has wall times.

use super::permit_lines::{Line, Rank};
use super::record::Record;
use super::semaphore::Semaphore;
use crate::functions::INTERVAL_US_MAX;
use crate::message::{ArchivedPermitMessage, PermitMessage};
use crate::uuid::Uuid;
use core::cmp::Reverse;
use core::time::Duration;
use machine::{Instant, Now};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Semaphores {
    /// The key is the hash of the function's name.
    by_name: BTreeMap<u64, Semaphore>,
    /// The `next_due` and the name of each semaphore that has such a time.
    timers: BTreeSet<(u64, u64)>,
    /// The time of startup by the monotonic clock, and in Unix microseconds.
    origin: (Instant, u64),
}

impl Semaphores {
    pub(super) fn recover_start(&mut self, name: u64, at: u64) {
        let semaphore = self.by_name.entry(name).or_default();
        semaphore.last_start = semaphore.last_start.max(at);
    }

    /// Ends the recovery. If the clock has been set back, a task waits for at most one interval.
    pub(super) fn start(&mut self, now: Now) {
        self.origin = (now.at, now.wall.micros());
        for semaphore in self.by_name.values_mut() {
            semaphore.last_start = semaphore.last_start.min(now.wall.micros());
        }
    }

    fn time(&self, now: Instant) -> u64 {
        self.origin.1 + (now.nanos() - self.origin.0.nanos()) / 1000
    }

    /// Changes a semaphore, and updates its timer.
    fn change<T>(&mut self, name: u64, change: impl FnOnce(&mut Semaphore) -> T) -> T {
        let semaphore = self.by_name.entry(name).or_default();
        if let Some(due) = semaphore.next_due() {
            self.timers.remove(&(due, name));
        }
        let result = change(semaphore);
        self.timers.extend(semaphore.next_due().map(|due| (due, name)));
        if semaphore.is_idle() && semaphore.last_start == 0 {
            self.by_name.remove(&name);
        }
        result
    }

    pub(super) fn on_message(
        &mut self,
        name: u64,
        task: Uuid,
        message: &ArchivedPermitMessage,
        now: Instant,
    ) {
        let time = self.time(now);
        self.change(name, |semaphore| match message {
            ArchivedPermitMessage::Request { limit, interval_us, route, priority, accepted, number } => {
                let line =
                    Line { concurrency: limit.into(), interval_us: interval_us.into(), route: route.into() };
                let rank =
                    Rank { priority: Reverse(*priority), accepted: accepted.into(), number: number.into() };
                semaphore.request(task, line, rank);
            }
            ArchivedPermitMessage::Stalled => semaphore.unused.on_stall(task, time),
            ArchivedPermitMessage::Yielded => semaphore.requeue(task),
            ArchivedPermitMessage::Take | ArchivedPermitMessage::Retake { .. } => semaphore.take(task),
            ArchivedPermitMessage::Started { .. } => semaphore.record_start(task, time),
            ArchivedPermitMessage::Returned => semaphore.undo_start(task),
            ArchivedPermitMessage::Release => semaphore.release(task),
            ArchivedPermitMessage::Grant { .. }
            | ArchivedPermitMessage::Recall { .. }
            | ArchivedPermitMessage::Revoke { .. } => {}
        });
    }

    pub(super) fn holders(&self, name: u64) -> usize {
        self.by_name.get(&name).map_or(0, Semaphore::holders)
    }

    /// Returns a grant or a recall that is due, with the semaphore's name and the task.
    pub(super) fn poll(&mut self, now: Instant) -> Option<(u64, Uuid, PermitMessage)> {
        loop {
            let &(_, name) = self.timers.first().filter(|(due, _)| *due <= self.time(now))?;
            let time = self.time(now);
            if let Some((task, message)) = self.change(name, |semaphore| semaphore.poll(time)) {
                return Some((name, task, message));
            }
        }
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        let (due, _) = self.timers.first()?;
        Some(self.origin.0 + Duration::from_micros(due.saturating_sub(self.origin.1)))
    }

    /// Forgets the starts that can no longer delay a task.
    pub(super) fn prune(&mut self, now: Instant) {
        let time = self.time(now);
        self.by_name
            .retain(|_, semaphore| !semaphore.is_idle() || semaphore.last_start + INTERVAL_US_MAX > time);
    }

    /// Returns the records for a snapshot.
    pub(super) fn records(&self, now: Now) -> impl Iterator<Item = Record<'static>> {
        self.by_name.iter().filter(|(_, semaphore)| semaphore.last_start > 0).map(
            move |(&name, semaphore)| {
                let age_us = self.time(now.at).saturating_sub(semaphore.last_start);
                Record::LimitedStart { name, at: now.wall.micros().saturating_sub(age_us) }
            },
        )
    }
}
