//! Reports the tasks that run for long. A task has no time limit unless one is set, so a hung task would otherwise hold its slot unnoticed.
//!
//! A task is logged when it has run for `Limits::slow_task_time`, and again each time that its run time has doubled.

use super::worker_registry::Worker;
use crate::persistence::Store;
use core::time::Duration;
use machine::{ConnId, Instant};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct SlowTasks {
    check_at: Option<Instant>,
}

impl SlowTasks {
    /// Logs the tasks that are due. Returns when to call this again.
    pub(super) fn report(
        &mut self,
        workers: &mut BTreeMap<ConnId, Worker>,
        store: &mut Store,
        threshold: Duration,
        now: Instant,
    ) -> Option<Instant> {
        if threshold.is_zero() || workers.values().all(|worker| worker.tasks() == 0) {
            self.check_at = None;
        } else if *self.check_at.get_or_insert(now + threshold) <= now {
            let mut next = now + threshold;
            for worker in workers.values_mut() {
                let Some(id) = worker.info.as_ref().map(|info| info.id) else { continue };
                for (attempt, lease) in worker.leases_mut() {
                    let due = *lease.slow_at.get_or_insert(lease.since + threshold);
                    if due <= now {
                        let name = lease.function.map_or("", |function| store.functions.name(function));
                        store.failure_log.slow(attempt.task, name, id, now - lease.since);
                        (lease.is_slow, lease.slow_at) = (true, Some(now + (now - lease.since)));
                    }
                    next = lease.slow_at.map_or(next, |at| at.min(next));
                }
            }
            self.check_at = Some(next);
        }
        self.check_at
    }
}
