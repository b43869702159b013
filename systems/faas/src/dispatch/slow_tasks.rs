//! Reports the tasks that run for long. A task has no time limit unless one is set, so a hung task would otherwise hold its slot unnoticed.
//!
//! A task is logged when it has run for `Limits::slow_task_time`, and again each time that its run time has doubled.

use super::Dispatcher;
use machine::Instant;

impl Dispatcher {
    /// Logs the tasks that are due. Returns when to call this again.
    pub(super) fn report_slow_tasks(&mut self, now: Instant) -> Option<Instant> {
        let threshold = self.config.limits.slow_task_time;
        if threshold.is_zero() || !self.is_busy() {
            self.slow_check_at = None;
        } else if *self.slow_check_at.get_or_insert(now + threshold) <= now {
            let mut next = now + threshold;
            for worker in self.workers.values_mut() {
                let Some(id) = worker.info.as_ref().map(|info| info.id) else { continue };
                for (attempt, lease) in worker.leases_mut() {
                    let due = *lease.slow_at.get_or_insert(lease.since + threshold);
                    if due <= now {
                        let name = lease.function.map_or("", |function| self.store.functions.name(function));
                        self.store.failure_log.slow(attempt.task, name, id, now - lease.since);
                        (lease.is_slow, lease.slow_at) = (true, Some(now + (now - lease.since)));
                    }
                    next = lease.slow_at.map_or(next, |at| at.min(next));
                }
            }
            self.slow_check_at = Some(next);
        }
        self.slow_check_at
    }

    /// Returns the number of slow tasks on this core's workers.
    pub(crate) fn slow_tasks(&self) -> usize {
        self.workers.values().flat_map(|worker| worker.leases()).filter(|lease| lease.is_slow).count()
    }
}
