//! The tasks of workers whose connections have ended.
//!
//! A broken connection looks the same as a killed worker, but a disconnected worker keeps running its tasks. Starting them elsewhere would
//! run them twice at the same time. They therefore wait for their worker until it has been silent for the heartbeat timeout, unless it is
//! known to be dead. The service knows that only if the worker runs on the same machine, where it can see the worker's process.

use super::worker_registry::Worker;
use super::{Dispatcher, LeaseEvent};
use crate::message::Cx;
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{ConnId, Instant};

/// The shortest and the longest time between two checks of a process. A killed process closes its connection just before it ends.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(2);
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// A worker that has tasks, and may still reconnect.
#[derive(Debug)]
pub(super) struct Disconnected {
    worker: Worker,
    since: Instant,
    check_at: Instant,
}

impl Dispatcher {
    /// Handles a closed connection, which is either a worker's connection or a local worker's pipe.
    pub(crate) fn on_close(&mut self, conn: ConnId, cx: &mut impl Cx) {
        if self.local_worker.on_pipe_closed(conn) {
            return;
        }
        match self.remove_worker(conn, cx) {
            Some(worker) if worker.can_resume && worker.tasks() > 0 => {
                self.disconnected.push(Disconnected { worker, since: cx.now(), check_at: cx.now() });
            }
            Some(worker) => self.lose_leases(worker, "the worker disconnected", cx),
            None => {}
        }
    }

    /// Removes a worker that has been silent for too long or has violated the protocol.
    pub(super) fn lose_worker(&mut self, conn: ConnId, reason: &str, cx: &mut impl Cx) {
        if let Some(worker) = self.remove_worker(conn, cx) {
            self.lose_leases(worker, reason, cx);
        }
    }

    /// Removes a worker, and gives the tasks that were not sent to it back to their owners.
    pub(super) fn remove_worker(&mut self, conn: ConnId, cx: &mut impl Cx) -> Option<Worker> {
        let mut worker = self.workers.remove(&conn)?;
        self.workers_changed |= worker.info.is_some();
        for task in core::mem::take(&mut worker.batch) {
            if worker.end_lease(task.attempt).is_some() {
                self.notify_owner(task.owner, conn, LeaseEvent::Returned(task.attempt), cx);
            }
        }
        Some(worker)
    }

    /// Ends all leases of a lost worker. A prefetched attempt does not count towards its task's limit on attempts. Its number is used up
    /// nevertheless, because the worker may have run any number of tasks whose reports have not arrived.
    fn lose_leases(&mut self, worker: Worker, reason: &str, cx: &mut impl Cx) {
        let conn = worker.conn;
        let (leases, begun) = worker.into_leases();
        for (index, (attempt, lease)) in leases.into_iter().enumerate() {
            let event = if index < begun {
                LeaseEvent::Lost(attempt, reason.to_owned())
            } else {
                LeaseEvent::Abandoned(attempt)
            };
            self.notify_owner(lease.owner, conn, event, cx);
        }
    }

    /// Hands the leases of a worker to their owners, which reserve the tasks for the worker's next connection.
    pub(super) fn detach_leases(&mut self, worker: Worker, cx: &mut impl Cx) {
        let conn = worker.conn;
        for (attempt, lease) in worker.into_leases().0 {
            self.notify_owner(lease.owner, conn, LeaseEvent::Detached(attempt), cx);
        }
    }

    /// Detaches the leases of the disconnected worker with this ID, or of all disconnected workers.
    pub(super) fn detach_disconnected(&mut self, id: Option<Uuid>, cx: &mut impl Cx) {
        let is_match =
            |each: &mut Disconnected| id.is_none() || each.worker.info.as_ref().map(|info| info.id) == id;
        for each in self.disconnected.extract_if(.., is_match).collect::<Vec<_>>() {
            self.detach_leases(each.worker, cx);
        }
    }

    /// Ends the leases of the disconnected workers that are dead or have not reconnected in time. Returns when to call this again.
    pub(super) fn lose_disconnected(&mut self, cx: &mut impl Cx) -> Option<Instant> {
        let (now, timeout) = (cx.now(), self.config.limits.heartbeat_timeout);
        let is_alive = self.config.is_process_alive;
        for mut each in self.disconnected.extract_if(.., |each| each.check_at <= now).collect::<Vec<_>>() {
            let (pid, lost_at) = (each.worker.visible_pid, each.worker.last_seen + timeout);
            if pid.is_some_and(|pid| !is_alive(pid)) {
                self.lose_leases(each.worker, "the worker disconnected, and its process has ended", cx);
            } else if lost_at <= now {
                let reason = format!(
                    "the worker disconnected, and did not return within {timeout:?} (--heartbeat-timeout)"
                );
                self.lose_leases(each.worker, &reason, cx);
            } else {
                let interval = (now - each.since).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX);
                each.check_at = if pid.is_some() { lost_at.min(now + interval) } else { lost_at };
                self.disconnected.push(each);
            }
        }
        // No worker can reconnect to a service that is shutting down.
        if self.shutdown_by.is_some() {
            self.detach_disconnected(None, cx);
        }
        self.disconnected.iter().map(|each| each.check_at).min()
    }
}
