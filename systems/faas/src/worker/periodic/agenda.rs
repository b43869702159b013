//! A worker's copy of its application's schedules, ordered by when each next needs a request.
//!
//! A declared schedule is run only by the workers whose code has it, with the fields from that code. A worker that lacks it *withdraws* it,
//! which hides it from clients. A worker that has it declares it again, so during a deployment the service lists the schedules of both the
//! old and the new code.
//!
//! A worker forgets any other schedule that has no further occurrence, because it reads the schedule again if that is edited.

use crate::schedules::{Action, Record, Times, WITHDRAWN_TTL_MS};
use crate::worker::schedule::{Declared, Schedules, TaskRequest};
use std::collections::{BTreeMap, BTreeSet};

/// A starting worker withdraws schedules at once. Later it waits this long, because the other workers may have the newer code.
const WITHDRAWAL_PAUSE_MS: u64 = 60_000;

/// The service lists changes but not deletions, so a worker reads a schedule that is not in its code at least this often.
const READ_PAUSE_MAX_MS: u64 = timetable::DAY_MS;

/// The initial and the maximum pause after a failed request.
const PAUSE_MS: u64 = 50;
const PAUSE_MAX_MS: u64 = 5000;

#[derive(Debug)]
pub(super) struct Agenda {
    code: Schedules,
    entries: BTreeMap<String, Entry>,
    queue: BTreeSet<(u64, String)>,
    started_ms: u64,
    /// The last reading of the wall clock.
    now_ms: u64,
    /// Whether the worker has read all stored schedules once.
    pub has_read_all: bool,
    /// Whether the worker must read them all again, because it may have forgotten some while its clock was wrong.
    pub is_incomplete: bool,
    /// A service of release 0.1.6 stores no schedules. The worker then follows those in its code from its own start on.
    is_stored: bool,
}

#[derive(Debug, Default)]
struct Entry {
    declared: Option<Declared>,
    /// Whether the service has yet to receive `declared`.
    is_undeclared: bool,
    record: Record,
    /// This worker submits no occurrence up to this time.
    handled_ms: u64,
    /// Each schedule has its own pause, so that a task that the service refuses does not delay the others.
    paused_until_ms: u64,
    failures: u32,
    withdraw_from_ms: u64,
    /// The entry's place in the queue.
    due_ms: Option<u64>,
}

/// An occurrence that is due.
#[derive(Debug)]
pub(super) struct Occurrence {
    pub at_ms: u64,
    pub previous_ms: Option<u64>,
    pub request: Result<TaskRequest, String>,
}

impl Agenda {
    pub(super) fn new(mut code: Schedules, now_ms: u64) -> Self {
        let entry = |it: Declared| {
            (it.name.clone(), Entry { declared: Some(it), is_undeclared: true, ..Entry::default() })
        };
        let entries = code.declared.drain(..).map(entry).collect();
        let queue = BTreeSet::new();
        let mut agenda = Self {
            code,
            entries,
            queue,
            started_ms: now_ms,
            now_ms,
            has_read_all: false,
            is_incomplete: false,
            is_stored: true,
        };
        agenda.change_all(|_| {});
        agenda
    }

    pub(super) fn app(&self) -> &str {
        &self.code.app
    }

    pub(super) fn set_stored(&mut self, is_stored: bool) {
        if core::mem::replace(&mut self.is_stored, is_stored) != is_stored {
            let started_ms = self.started_ms;
            self.change_all(|entry| {
                if entry.declared.is_some() {
                    (entry.is_undeclared, entry.handled_ms) = (true, entry.handled_ms.max(started_ms));
                }
            });
        }
    }

    /// Follows a clock that was set back. Otherwise a worker whose clock was wrong by hours would submit nothing for those hours.
    pub(super) fn set_time(&mut self, now_ms: u64) {
        if now_ms < core::mem::replace(&mut self.now_ms, now_ms) {
            (self.started_ms, self.is_incomplete) = (self.started_ms.min(now_ms), true);
            self.change_all(|entry| {
                (entry.handled_ms, entry.paused_until_ms) = (entry.handled_ms.min(now_ms), 0)
            });
        }
    }

    /// Returns the schedule that needs a request next, and when.
    pub(super) fn first(&self) -> Option<&(u64, String)> {
        self.queue.first()
    }

    /// Returns the request that a due schedule needs. An occurrence begins with a `Read`, so that it obeys every acknowledged edit.
    pub(super) fn action(&self, name: &str) -> Action {
        let entry = &self.entries[name];
        match &entry.declared {
            Some(declared) if entry.is_undeclared => Action::Declare {
                fields: declared.fields().clone(),
                started_ms: self.started_ms,
                handled_ms: entry.handled_ms,
            },
            None if entry.record.declared.is_some() => Action::Withdraw,
            Some(_) | None => Action::Read,
        }
    }

    /// Takes in a stored schedule. `is_declaration` is true for the response to this worker's `Declare`.
    pub(super) fn on_record(&mut self, name: &str, record: Option<Record>, is_declaration: bool) {
        if record.is_none() && self.entries.get(name).is_none_or(|entry| entry.declared.is_none()) {
            if let Some(Entry { due_ms: Some(due_ms), .. }) = self.entries.remove(name) {
                self.queue.remove(&(due_ms, name.to_owned()));
            }
            return;
        }
        let (record, now_ms, has_read_all) = (record.unwrap_or_default(), self.now_ms, self.has_read_all);
        let is_listed = |record: &Record| record.declared.is_some() && record.withdrawn_ms.is_none();
        self.entries.entry(name.to_owned()).or_default();
        self.change(name, |entry| {
            if entry.declared.is_some() {
                entry.is_undeclared = (entry.is_undeclared && !is_declaration) || !is_listed(&record);
            } else if record.withdrawn_ms.is_some() || (has_read_all && !is_listed(&entry.record)) {
                entry.withdraw_from_ms = now_ms + WITHDRAWAL_PAUSE_MS;
            }
            let previous = core::mem::replace(&mut entry.record, record);
            // An edit may have moved a one-off schedule to a time before its last run.
            if !entry.record.edits.is_empty()
                && (&entry.record.edits, entry.record.handled_ms) != (&previous.edits, previous.handled_ms)
                && entry.times().is_some_and(|times| times.is_one_off)
            {
                entry.handled_ms = 0;
            }
            match entry.record.handled_by(now_ms) {
                Some(handled_ms) => entry.handled_ms = entry.handled_ms.max(handled_ms),
                None if entry.handled_ms == 0 => entry.handled_ms = now_ms,
                None => {}
            }
        });
    }

    /// Returns the occurrence of a schedule that is due now.
    pub(super) fn occurrence(&self, name: &str) -> Option<Occurrence> {
        let entry = self.entries.get(name).filter(|entry| entry.may_occur(self.is_stored))?;
        let times = entry.times()?;
        let at_ms = times.upcoming(entry.handled_ms, self.now_ms).filter(|at_ms| *at_ms <= self.now_ms)?;
        let request = self.code.request(name, entry.declared.as_ref(), &entry.record);
        // A one-off schedule builds no backlog, and no later occurrence would make up for it.
        let previous_ms = entry.record.last_run_ms.filter(|_| !times.is_one_off);
        Some(Occurrence { at_ms, previous_ms, request })
    }

    /// Records that this worker is done with an occurrence, and returns the number of consecutive failures.
    pub(super) fn on_handled(&mut self, name: &str, at_ms: u64, has_failed: bool) -> u32 {
        // The clock may have been set back during the submission.
        let at_ms = at_ms.min(self.now_ms);
        self.change(name, |entry| {
            if !entry.times().is_some_and(|times| times.was_moved_before(at_ms)) {
                entry.handled_ms = entry.handled_ms.max(at_ms);
            }
            entry.failures = if has_failed { entry.failures.saturating_add(1) } else { 0 };
        });
        self.entries.get(name).map_or(has_failed.into(), |entry| entry.failures)
    }

    /// Delays the next request for a schedule, and returns the number of consecutive failures.
    pub(super) fn on_failure(&mut self, name: &str) -> u32 {
        let now_ms = self.now_ms;
        self.change(name, |entry| {
            entry.paused_until_ms = now_ms + (PAUSE_MS << entry.failures.min(10)).min(PAUSE_MAX_MS);
            entry.failures = entry.failures.saturating_add(1);
        });
        self.entries.get(name).map_or(0, |entry| entry.failures)
    }

    /// Moves a schedule to its current place in the queue.
    pub(super) fn requeue(&mut self, name: &str) {
        self.change(name, |_| {});
    }

    fn change(&mut self, name: &str, change: impl FnOnce(&mut Entry)) {
        let Some(entry) = self.entries.get_mut(name) else { return };
        change(entry);
        let due_ms =
            entry.next_request_ms(self.is_stored, self.now_ms).map(|at_ms| at_ms.max(entry.paused_until_ms));
        if let Some(old_ms) = core::mem::replace(&mut entry.due_ms, due_ms) {
            self.queue.remove(&(old_ms, name.to_owned()));
        }
        if let Some(due_ms) = due_ms {
            self.queue.insert((due_ms, name.to_owned()));
        } else if self.is_stored && entry.declared.is_none() {
            self.entries.remove(name);
        }
    }

    fn change_all(&mut self, change: impl Fn(&mut Entry)) {
        for name in self.entries.keys().cloned().collect::<Vec<_>>() {
            self.change(&name, &change);
        }
    }
}

impl Entry {
    fn may_occur(&self, is_stored: bool) -> bool {
        if self.declared.is_some() {
            !(is_stored && self.is_undeclared)
        } else {
            is_stored && self.record.declared.is_none()
        }
    }

    fn times(&self) -> Option<Times> {
        self.record.definition_over(self.declared.as_ref().map(Declared::fields)).ok()?.timing().parse().ok()
    }

    fn next_request_ms(&self, is_stored: bool, now_ms: u64) -> Option<u64> {
        if self.may_occur(is_stored) {
            let at_ms = self.times()?.upcoming(self.handled_ms, now_ms)?;
            return Some(if self.declared.is_some() { at_ms } else { at_ms.min(now_ms + READ_PAUSE_MAX_MS) });
        }
        // The second withdrawal deletes a schedule.
        let withdrawn_ms = self.record.withdrawn_ms.filter(|_| self.declared.is_none());
        is_stored.then(|| withdrawn_ms.map_or(0, |at_ms| at_ms + WITHDRAWN_TTL_MS).max(self.withdraw_from_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn one_off(starts_ms: u64, handled_ms: u64) -> Option<Record> {
        let edits = json!({ "task": "report", "one_off": true, "starts_at": starts_ms / 1000 });
        serde_json::from_value(json!({ "edits": edits, "handled_ms": handled_ms })).ok()
    }

    #[test]
    fn worker_forgets_a_one_off_schedule_that_has_run() {
        let mut agenda = Agenda::new(Schedules::default(), 9000);
        agenda.on_record("once", one_off(5000, 0), false);
        assert_eq!(agenda.first(), Some(&(5000, "once".into())));
        agenda.on_record("once", one_off(5000, 5000), false);
        assert!(agenda.entries.is_empty() && agenda.queue.is_empty());
    }

    #[test]
    fn worker_finds_out_within_a_day_that_a_distant_schedule_was_deleted() {
        let mut agenda = Agenda::new(Schedules::default(), 0);
        agenda.on_record("once", one_off(300 * READ_PAUSE_MAX_MS, 0), false);
        assert_eq!(agenda.first(), Some(&(READ_PAUSE_MAX_MS, "once".into())));
        agenda.on_record("once", None, false);
        assert!(agenda.entries.is_empty() && agenda.queue.is_empty());
    }
}
