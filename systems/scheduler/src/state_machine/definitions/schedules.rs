//! The states of all schedules. They are indexed by time, so that idle schedules cost the leader nothing.

use super::history::History;
use crate::job::JobId;
use crate::schedule::{Occurrence, Position, REWIND_AFTER_MS};
use crate::state_machine::RunState;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Schedule {
    /// The full name, `FILE:SCHEDULE`.
    pub(crate) id: Arc<str>,
    /// The index of the last log entry that changed the schedule.
    pub(crate) version: u64,
    pub(crate) is_paused: bool,
    pub(crate) position: Position,
    /// The occurrences that wait for earlier runs to end, oldest first.
    pub(crate) queue: VecDeque<Occurrence>,
    /// The runs that may be unfinished. The newest run is the last.
    pub(super) runs: Vec<JobId>,
    /// The state in which the newest run ended. The schedule keeps it after the run itself has expired.
    pub(crate) last_outcome: Option<String>,
    pub(crate) history: History,
    #[serde(default)]
    pub(super) trouble: Trouble,
}

/// Counts the reports about runs that cannot start, since the last run that could.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Trouble {
    pub(super) count: u64,
    hour: u64,
}

impl Trouble {
    /// Counts a report, and returns whether to send it. Reports 1, 2, 4, 8 and so on are sent, and also the first in each hour. A job that
    /// is due every minute would otherwise flood its receiver.
    pub(super) fn add(&mut self, at_ms: u64) -> bool {
        let hour = at_ms / 3_600_000;
        self.count += 1;
        core::mem::replace(&mut self.hour, hour) != hour || self.count.is_power_of_two()
    }
}

impl Schedule {
    /// Returns the name of the file, and the schedule's name in that file.
    pub(crate) fn names(&self) -> (&str, &str) {
        self.id.split_once(':').expect("a full name contains a colon")
    }
}

/// All schedules. The indexes omit the paused ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Schedules {
    /// The states are shared with any snapshot in progress, and are copied on write.
    by_id: BTreeMap<Arc<str>, Arc<Schedule>>,
    by_due_time: BTreeSet<(u64, Arc<str>)>,
    by_position: BTreeSet<(u64, Arc<str>)>,
    with_queue: BTreeSet<Arc<str>>,
}

impl Schedules {
    pub(crate) fn get(&self, id: &str) -> Option<&Arc<Schedule>> {
        self.by_id.get(id)
    }

    pub(crate) fn count(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn paused_count(&self) -> usize {
        self.by_id.len() - self.by_due_time.len()
    }

    pub(crate) fn by_name(&self) -> impl Iterator<Item = &Arc<Schedule>> {
        self.by_id.values()
    }

    /// Returns the schedules in the order in which they are due, with the paused ones last.
    pub(crate) fn soonest_first(&self) -> impl Iterator<Item = &Arc<Schedule>> {
        let active = self.by_due_time.iter().map(|(_, id)| &self.by_id[id]);
        active.chain(self.by_name().filter(|schedule| schedule.is_paused))
    }

    pub(crate) fn next_due_ms(&self) -> Option<u64> {
        self.by_due_time.first().map(|(due_ms, _)| *due_ms)
    }

    /// Returns first the schedules that must be rewound, and then those that are due. A schedule is rewound if the time up to which it has
    /// been processed (its `position`) is far ahead of the clock.
    pub(super) fn needing_step(&self, now_ms: u64) -> impl Iterator<Item = &Arc<Schedule>> {
        let ahead =
            self.by_position.iter().rev().take_while(move |(at_ms, _)| *at_ms > now_ms + REWIND_AFTER_MS);
        let due = self.by_due_time.iter().take_while(move |(due_ms, _)| *due_ms <= now_ms);
        ahead.chain(due).map(|(_, id)| &self.by_id[id])
    }

    /// Returns the schedules whose next queued occurrence may be able to start.
    pub(super) fn with_queue(&self) -> impl Iterator<Item = &Arc<Schedule>> {
        self.with_queue.iter().map(|id| &self.by_id[id])
    }

    /// Records the end of a run of the schedule `id`.
    pub(crate) fn on_run_ended(&mut self, id: &str, run: JobId, outcome: &str) {
        if let Some(schedule) = self.by_id.get_mut(id).filter(|schedule| schedule.runs.last() == Some(&run)) {
            Arc::make_mut(schedule).last_outcome = Some(outcome.into());
        }
        let has_run = outcome != RunState::Cancelled.name();
        if let Some(schedule) =
            self.by_id.get_mut(id).filter(|schedule| has_run && schedule.trouble.count > 0)
        {
            Arc::make_mut(schedule).trouble = Trouble::default();
        }
    }

    /// Records that a run of the schedule `id` is unfinished again, so that the overlap policy applies to it.
    pub(crate) fn on_run_retried(&mut self, id: &str, run: JobId) {
        if let Some(schedule) = self.by_id.get_mut(id).filter(|schedule| !schedule.runs.contains(&run)) {
            Arc::make_mut(schedule).runs.insert(0, run);
        }
    }

    pub(super) fn insert(&mut self, schedule: Arc<Schedule>) {
        let id = &schedule.id;
        if !schedule.is_paused {
            self.by_due_time.insert((schedule.position.due_ms, id.clone()));
            self.by_position.insert((schedule.position.at_ms, id.clone()));
            if !schedule.queue.is_empty() {
                self.with_queue.insert(id.clone());
            }
        }
        self.by_id.insert(id.clone(), schedule);
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<Schedule> {
        let schedule = self.by_id.remove(id)?;
        self.by_due_time.remove(&(schedule.position.due_ms, schedule.id.clone()));
        self.by_position.remove(&(schedule.position.at_ms, schedule.id.clone()));
        self.with_queue.remove(id);
        Some(Arc::unwrap_or_clone(schedule))
    }
}
