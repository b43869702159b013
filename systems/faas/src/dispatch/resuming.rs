//! Lets a worker continue its tasks after it reconnects. The worker lists the attempts that it still holds, and each task's owner (a core
//! or the shared store) decides whether the attempt may continue.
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
