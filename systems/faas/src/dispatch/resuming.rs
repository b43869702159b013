//! Lets a worker continue its tasks after it reconnects. The worker lists the attempts that it still holds, and each task's owner (a core
//! or the shared store) decides whether the attempt may continue.
//!
//! A broken connection looks the same as a killed worker, but a disconnected worker keeps running its tasks. Starting them elsewhere would
//! run them twice at the same time. They therefore wait for their worker until it has been silent for the heartbeat timeout, unless it is
//! known to be dead. The service knows that only if the worker runs on the same machine, where it can see the worker's process.
//!
//! The worker gets no new tasks until it has all answers. Otherwise it could confuse a refused attempt with a new attempt that has the same
//! task ID and number. Such a duplicate arises when a client resubmits a task that the service has lost.

use super::protocol::Extension;
use super::worker_registry::Worker;
use super::{Dispatcher, LeaseEvent};
use crate::config::Workers;
use crate::message::{Cx, DispatchMessage, Message};
use crate::tasks::{Attempt, LeaseHolder, Owner};
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{ConnId, CoreId, Instant};
use std::collections::BTreeMap;

/// The maximum number of attempts that a worker may list. This is twice the limit on its unacknowledged results.
const HELD_MAX: usize = 128 * 1024;

/// An upper bound for the attempt numbers that a worker may list, so that later numbers cannot overflow.
const NUMBER_MAX: u32 = u32::MAX / 2;

/// During shutdown, a worker that can resume its tasks is disconnected after at most this delay. The delay lets short tasks finish, so that
/// their waiting clients get their results.
pub(super) const HAND_OFF_DELAY: Duration = Duration::from_secs(1);

/// Once the shared store has been unreachable for this long, the service disconnects remote workers and refuses their registrations, so
/// that they try other services.
const STORE_OUTAGE_MAX: Duration = Duration::from_secs(3);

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

#[derive(Debug, Default)]
pub(super) struct Resuming {
    /// While a worker joins, the attempts that it asks to resume are collected here by owner, so that each core gets one message.
    pub requests: BTreeMap<CoreId, Vec<(u128, u32)>>,
    hand_off_at: Option<Instant>,
    store_lost_at: Option<Instant>,
}

impl Worker {
    /// Adds the attempts of a `Held` frame.
    pub(super) fn add_held(&mut self, attempts: &[(Uuid, u32)]) -> Result<(), String> {
        if self.resuming.len() + attempts.len() > HELD_MAX {
            return Err(format!("a worker may resume at most {HELD_MAX} tasks"));
        }
        if attempts.iter().any(|(_, number)| !(1..=NUMBER_MAX).contains(number)) {
            return Err("a held task has an invalid attempt number".to_owned());
        }
        self.resuming.extend(attempts.iter().map(|&(task, number)| Attempt { task, number }));
        Ok(())
    }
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

    /// Completes the registration of a worker. For each attempt that the worker still holds, asks the task's owner whether the attempt may
    /// continue.
    pub(super) fn join(&mut self, conn: ConnId, labels: &[&str], cx: &mut impl Cx) {
        let Some(info) = self.workers.get_mut(&conn).and_then(|worker| worker.joining.take()) else { return };
        let is_remote = matches!(self.config.workers, Workers::External(_));
        if is_remote {
            self.detach_earlier_session(info.id, cx);
            for core in cx.shard().other_cores() {
                cx.send_to_core(core, Message::Dispatch(DispatchMessage::WorkerJoined { worker: info.id.0 }));
            }
        }
        let Some(worker) = self.workers.get_mut(&conn) else { return };
        worker.can_resume = is_remote;
        // A worker in a container or behind a tunnel may have the ID of an unrelated process, which is unlikely to end just when the
        // worker loses its connection.
        let is_nearby = worker.from.is_none_or(|from| from.to_canonical().is_loopback());
        worker.visible_pid = (is_nearby && (self.config.is_process_alive)(info.pid)).then_some(info.pid);
        worker.admit(info, labels);
        self.workers_changed = true;
        let held = worker.resuming.clone();
        for attempt in held {
            // The task's owner cannot distinguish the workers of this core, so two of them must never hold the same
            // attempt.
            let has_attempt = |other: &Worker| other.has(attempt) || other.resuming.contains(&attempt);
            if self.workers.values().any(|other| other.conn != conn && has_attempt(other)) {
                self.answer_worker(conn, attempt, false, cx);
            } else {
                self.notify_owner(self.owner_of(attempt.task), conn, LeaseEvent::Resume(attempt), cx);
            }
        }
        for (core, attempts) in core::mem::take(&mut self.resuming.requests) {
            cx.send_to_core(core, Message::Dispatch(DispatchMessage::Resume { attempts }));
        }
    }

    fn owner_of(&self, task: Uuid) -> Owner {
        if self.has_shared_store { Owner::SharedStore } else { Owner::Core(self.store.ownership.owner(task)) }
    }

    /// Answers a core whose worker asks to continue attempts of this core's tasks.
    pub(super) fn on_resume_request(
        &mut self,
        from: CoreId,
        attempts: impl Iterator<Item = Attempt>,
        cx: &mut impl Cx,
    ) {
        let holder = LeaseHolder::Core(from);
        let answers =
            attempts.map(|held| (held.task.0, held.number, self.store.resume(held, holder, cx))).collect();
        cx.send_to_core(from, Message::Dispatch(DispatchMessage::Resumed { answers }));
    }

    /// Handles an owner's answer to [`LeaseEvent::Resume`].
    pub(crate) fn on_resume_answer(&mut self, attempt: Attempt, is_granted: bool, cx: &mut impl Cx) {
        // Before the owner received the resume request, it may have lent the task to this core under the same attempt number.
        // If a worker already holds that attempt, refuse the request.
        let is_granted = is_granted && !self.workers.values().any(|worker| worker.has(attempt));
        if is_granted {
            self.lending.forget(attempt);
        }
        let asker = self.workers().find(|(worker, _)| worker.resuming.contains(&attempt));
        match asker.map(|(worker, _)| worker.conn) {
            Some(conn) => self.answer_worker(conn, attempt, is_granted, cx),
            None if is_granted => {
                self.notify_lender(self.owner_of(attempt.task), LeaseEvent::Detached(attempt), cx)
            }
            None => {}
        }
    }

    fn answer_worker(&mut self, conn: ConnId, attempt: Attempt, is_granted: bool, cx: &mut impl Cx) {
        let owner = self.owner_of(attempt.task);
        let Some(worker) = self.workers.get_mut(&conn) else { return };
        worker.resuming.remove(&attempt);
        if is_granted {
            worker.add_lease(attempt, owner, None, None, true, cx.now());
        }
        cx.write(
            conn,
            &Extension::Resumed { attempt: (attempt.task, attempt.number), is_granted }.to_bytes(),
        );
    }

    /// Closes the previous connection of a worker that has reconnected, if this core still has it.
    pub(super) fn detach_earlier_session(&mut self, id: Uuid, cx: &mut impl Cx) {
        self.detach_workers(|worker| worker.info.as_ref().is_some_and(|info| info.id == id), cx);
        self.detach_disconnected(Some(id), cx);
    }

    /// Disconnects the matching workers that can resume their tasks, without counting their attempts as lost.
    fn detach_workers(&mut self, is_match: impl Fn(&Worker) -> bool, cx: &mut impl Cx) {
        let matches = self.workers.values().filter(|worker| worker.can_resume && is_match(worker));
        for conn in matches.map(|worker| worker.conn).collect::<Vec<_>>() {
            let Some(worker) = self.remove_worker(conn, cx) else { continue };
            cx.abort(conn);
            self.detach_leases(worker, cx);
        }
    }

    /// Whether a connected worker is waiting for the answer to its request to resume this attempt.
    pub(crate) fn is_resuming(&self, attempt: Attempt) -> bool {
        self.workers().any(|(worker, _)| worker.resuming.contains(&attempt))
    }

    /// Records whether the shared store is connected.
    pub(crate) fn set_store_connected(&mut self, is_connected: bool, now: Instant) {
        let lost_at = &mut self.resuming.store_lost_at;
        *lost_at = (!is_connected).then(|| lost_at.unwrap_or(now));
    }

    /// During an outage of the shared store, returns the time from which remote workers are turned away.
    pub(super) fn turn_away_at(&self) -> Option<Instant> {
        let is_remote = matches!(self.config.workers, Workers::External(_));
        self.resuming.store_lost_at.filter(|_| is_remote).map(|at| at + STORE_OUTAGE_MAX)
    }

    /// Disconnects the workers that can resume their tasks with another service. This happens during an outage of the
    /// shared store, and during shutdown if the store is durable or shared. Returns when to call this again.
    pub(super) fn hand_off(&mut self, cx: &mut impl Cx) -> Option<Instant> {
        if let Some(deadline) = self.shutdown_by.filter(|_| self.config.is_durable() || self.has_shared_store)
        {
            let delay = HAND_OFF_DELAY.min(deadline.since(cx.now()) / 2);
            let latest = self.stopping.deadline().unwrap_or(deadline);
            self.resuming.hand_off_at.get_or_insert(latest.min(cx.now() + delay));
        }
        let at = self.resuming.hand_off_at.or(self.turn_away_at())?;
        if at > cx.now() {
            return Some(at);
        }
        self.detach_workers(|_| true, cx);
        None
    }
}
