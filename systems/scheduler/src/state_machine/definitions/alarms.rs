//! Notices runs that do not start in time, or that take too long.
//!
//! Each unfinished run has up to two deadlines. When one has passed, the leader proposes an alarm with the reason why the run is waiting,
//! which only the leader's heartbeats show.

use super::history::{Event, EventKind};
use super::schedules::Schedule;
use crate::job::JobId;
use crate::job::reasons::OVERDUE;
use crate::schedule::MissedPolicy;
use crate::state_machine::deadlines::Deadlines;
use crate::state_machine::transitions::AppliedEntry;
use crate::state_machine::{JobStore, Run};
use serde_json::json;
use std::collections::BTreeSet;

/// Without `warn_after_s`, a run takes too long at this multiple of its jobs' longest recorded successes.
const SLOW_FACTOR: u64 = 3;
const SLOW_MIN_MS: u64 = 15 * 60 * 1000;
/// The limit for a run with a job that has never succeeded.
const SLOW_UNKNOWN_MS: u64 = 24 * 3600 * 1000;

impl JobStore {
    /// Sets the deadlines of a run that has just been accepted.
    pub(super) fn set_deadlines(&mut self, id: JobId, occurrence_ms: Option<u64>) {
        let Some(run) = self.run(id).filter(|_| self.is_upgraded()) else { return };
        let spec = self.definitions().schedule_spec(&run.name).cloned().unwrap_or_default();
        let longest = |job| self.topics.records.longest_success_ms(&self.defined_name(job)?);
        let usual_ms: Option<u64> = self.jobs_of(run).map(longest).sum();
        let slow_ms = match spec.warn_after_s {
            Some(seconds) => Some(seconds * 1000),
            // Such a job is often a daemon.
            None if spec.is_reboot() => None,
            None => Some(usual_ms.map_or(SLOW_UNKNOWN_MS, |ms| (ms * SLOW_FACTOR).max(SLOW_MIN_MS))),
        };
        let deadlines = Deadlines {
            start_ms: Some(run.started_ms + spec.missed_after_s * 1000),
            end_ms: slow_ms.map(|ms| run.started_ms + ms),
            occurrence_ms: occurrence_ms.filter(|_| !spec.is_reboot()),
            ..Deadlines::default()
        };
        self.change_run(id, |run| run.deadlines = deadlines);
    }

    pub(crate) fn has_started(&self, run: &Run) -> bool {
        let elements = |id| self.array(id).map(|_| self.elements(id)).into_iter().flatten();
        self.jobs_of(run).any(|job| job.attempt > 0 || elements(job.id).any(|element| element.attempt > 0))
    }

    /// Returns the runs that have a job on a worker, and take longer than they should.
    pub(crate) fn slow_runs(&self) -> impl Iterator<Item = &Run> {
        let runs: BTreeSet<JobId> =
            self.with_workers().filter_map(|job| self.array_or_self(job).run()).collect();
        runs.into_iter().filter_map(|id| self.run(id)).filter(|run| run.deadlines.is_slow)
    }

    fn has_slow_run(&self, name: &str) -> bool {
        self.slow_runs().any(|run| run.name == name)
    }

    /// Marks a run of a hung job as slow, and reports it unless an earlier run with its name is still slow.
    pub(in crate::state_machine) fn on_hung(&mut self, id: JobId, why: &str) {
        let Some(run) = self.run(id).filter(|_| self.is_run_active(id)) else { return };
        if !self.has_slow_run(&run.name) {
            let spec = self.definitions().schedule_spec(&run.name);
            let receivers = self.receivers(spec, self.jobs_of(run).map(|job| &job.spec));
            let text = format!("The run {id} of {} has not ended: {why}", run.name);
            let body = json!({"run": id.to_string(), "schedule": run.name, "why": why});
            self.notify(receivers, "slow", &text, body);
        }
        self.change_run(id, |run| run.deadlines.is_slow = true);
    }

    /// Whether the run has missed its deadline to start, and has still not started.
    pub(crate) fn is_overdue(&self, run: &Run) -> bool {
        run.deadlines.overdue.is_some() && !self.has_started(run)
    }

    /// Handles the deadlines of a run that are not after `now_ms`. `waits` is the reason why the run is waiting.
    pub(in crate::state_machine) fn on_alarm(
        &mut self,
        at: AppliedEntry,
        now_ms: u64,
        id: JobId,
        waits: Option<&str>,
    ) {
        let Some(run) = self.run(id).cloned() else { return };
        let mut deadlines = run.deadlines.clone();
        let is_late = deadlines.start_ms.take_if(|ms| *ms <= now_ms).is_some() && !self.has_started(&run);
        let is_slow = deadlines.end_ms.take_if(|ms| *ms <= now_ms).is_some();
        deadlines.is_slow |= is_slow;
        let is_known = self.has_level(2) && self.has_slow_run(&run.name);
        if is_late {
            deadlines.overdue = Some(waits.unwrap_or("the scheduler was unavailable").to_owned());
        }
        let spec = self.definitions().schedule_spec(&run.name);
        let is_overdue = is_late && deadlines.occurrence_ms.is_some();
        let is_dropped = is_overdue && spec.is_some_and(|spec| spec.missed == MissedPolicy::Skip);
        let receivers = self.receivers(spec, self.jobs_of(&run).map(|job| &job.spec));
        self.change_run(id, |run| run.deadlines = deadlines);
        if is_dropped {
            self.change_schedule(at, &run.name, |store, schedule| store.drop_overdue_runs(at, schedule));
            return;
        }
        let count = |_: &mut Self, schedule: &mut Schedule| schedule.trouble.add(now_ms);
        let is_repeated = is_overdue && self.change_schedule(at, &run.name, count) == Some(false);
        if (is_late && !is_repeated && (is_overdue || !is_known)) || (is_slow && !is_known) {
            let (event, verb) = if is_late { ("late", "started") } else { ("slow", "ended") };
            let seconds = now_ms.saturating_sub(run.started_ms) / 1000;
            let reason = waits.map(|why| format!(": {why}")).unwrap_or_default();
            let text = format!("The run {id} of {} has not {verb} after {seconds} s{reason}", run.name);
            let body = json!({"run": id.to_string(), "schedule": run.name, "why": waits});
            self.notify(receivers, event, &text, body);
        }
    }

    /// Cancels the schedule's runs that are overdue and have still not started, and reports their occurrences as missed.
    pub(super) fn drop_overdue_runs(&mut self, at: AppliedEntry, schedule: &mut Schedule) {
        for id in self.active_runs(schedule).collect::<Vec<_>>() {
            let Some(run) = self.run(id).filter(|run| self.is_overdue(run)) else { continue };
            if let Deadlines { occurrence_ms: Some(at_ms), overdue: Some(reason), .. } = &run.deadlines {
                let event = Event::new(EventKind::Missed, *at_ms, format!("{OVERDUE}: {reason}"));
                self.cancel_run_because(at, id, &event.why);
                schedule.history.counts.started = schedule.history.counts.started.saturating_sub(1);
                if schedule.runs.last() == Some(&id) {
                    schedule.last_outcome = Some("missed".into());
                }
                self.record(schedule, event);
            }
        }
    }
}
