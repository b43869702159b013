//! The leader's timer for schedules, which start jobs at the times given by cron expressions.
//!
//! A *step* advances one schedule to the present, and starts the jobs that are due (see `schedule/position.rs`). The leader groups steps
//! into batches, and normally proposes a batch only after the previous batch has been applied.

use super::Node;
use crate::state_machine::{DefinitionChange, Operation};
use core::time::Duration;
use machine::{Instant, Metrics, Now};
use std::sync::Arc;

/// Steps that have had no effect after this long are computed and proposed again.
const REPEAT_AFTER: Duration = Duration::from_secs(5);

/// A schedule may queue a start until the jobs of its previous start have ended. This is the minimum interval between two periodic searches
/// of those queues.
const QUEUES_EVERY: Duration = Duration::from_millis(100);

/// The timer is never set further ahead than this. A jump of the wall clock is noticed well before then, because the node's regular ticks
/// recompute the timer.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct ScheduleTimer {
    /// The ID and version of the first schedule in the last proposed batch, and the time of the proposal. Once that schedule's version has
    /// changed, the next batch may be proposed.
    proposed: Option<(Arc<str>, u64, Instant)>,
    /// The store's applied index at the last search of the queues, and the time of that search.
    queues_searched: Option<(u64, Instant)>,
    /// The last time at which no schedule was due, in Unix milliseconds. It is `None` after an outage or a change of the leader.
    caught_up_ms: Option<u64>,
    /// When the next schedule is due.
    pub(super) due_at: Option<Instant>,
}

impl Node {
    pub(super) fn advance_schedules(&mut self, now: Now) {
        self.schedule_timer.due_at = None;
        let caught_up_ms = self.schedule_timer.caught_up_ms.take();
        let schedules = &self.store.definitions().schedules;
        let Some(due_ms) = schedules.next_due_ms().filter(|_| self.is_leader() && self.is_active()) else {
            return;
        };
        // The next process may have another crontab, so it starts the occurrences that are due during a shutdown.
        if self.config.cron.foreground.is_some_and(|cron| !(cron.is_loaded)() || self.shutdown.is_some()) {
            return;
        }
        let is_single = self.members.len() == 1;
        if is_single && self.unlogged_starts.is_loading() {
            return;
        }
        let Some(now_ms) = self.agreed_time_ms(now) else { return };
        let timer = &mut self.schedule_timer;
        timer.caught_up_ms = if due_ms > now_ms { Some(now_ms) } else { caught_up_ms };
        timer.due_at =
            (due_ms > now_ms).then(|| now.at + Duration::from_millis(due_ms - now_ms).min(WAIT_MAX));
        if let Some((id, version, at)) = &timer.proposed
            && schedules.get(id).is_some_and(|schedule| schedule.version == *version)
            && now.at.since(*at) < REPEAT_AFTER
        {
            return;
        }
        let applied = self.store.applied();
        let with_queues = (timer.proposed.is_some() && due_ms > now_ms)
            || timer
                .queues_searched
                .is_none_or(|(index, at)| index != applied && now.at.since(at) >= QUEUES_EVERY);
        if with_queues {
            timer.queues_searched = Some((applied, now.at));
        }
        let is_unlogged = |job: &str, at_ms| {
            is_single && (self.storage.is_deferring() || self.unlogged_starts.has_occurrence(job, at_ms))
        };
        let gap_ms = timer.caught_up_ms.and_then(|since_ms| now_ms.checked_sub(since_ms));
        let steps = self.store.plan_steps(now_ms, gap_ms, with_queues, is_unlogged);
        timer.proposed = steps.first().map(|first| (first.id.clone(), first.version, now.at));
        if !steps.is_empty() {
            self.propose_operation(now.at, &Operation::Definitions(DefinitionChange::Steps(steps)));
        }
    }

    pub(super) fn schedule_metrics(&self, into: &mut Metrics) {
        let definitions = self.store.definitions();
        let paused = definitions.schedules.paused_count();
        let active = definitions.schedules.count() - paused;
        into.gauge("scheduler_schedules{state=\"active\"}", "schedules by state", active as i64);
        into.gauge("scheduler_schedules{state=\"paused\"}", "schedules by state", paused as i64);
        let help = "scheduled runs that came due in the whole cluster, by outcome";
        into.counter("scheduler_occurrences_total{outcome=\"started\"}", help, definitions.totals.started);
        into.counter("scheduler_occurrences_total{outcome=\"skipped\"}", help, definitions.totals.skipped);
        into.counter("scheduler_occurrences_total{outcome=\"missed\"}", help, definitions.totals.missed);
    }
}
