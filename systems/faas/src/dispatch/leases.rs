//! Leases. A worker holds the lease on a task until the worker reports the task's outcome or is lost. The end of each
//! lease is reported to the task's *owner*, which is a core or the shared store.

use super::protocol;
use super::{Dispatcher, LeaseEvent};
use crate::message::{Cx, Message};
use crate::tasks::{Attempt, AttemptResult, LeaseHolder, Owner};
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{ConnId, Context, Instant};
use state::queue::State;

/// A result that is held back until its *data* (large values that are stored separately) is durable. The worker's lease has ended, but the
/// core that owns the task has not received the result yet.
#[derive(Debug)]
pub(super) struct HeldResult {
    result: AttemptResult,
    owner: Owner,
    conn: ConnId,
    /// Whether a full disk has blocked the result's data. The task's owner is notified only when this flag changes to `true`.
    is_stalled: bool,
}

impl Dispatcher {
    /// Completes an attempt once the data that its result refers to is durable, so that no result exists without its
    /// data.
    pub(super) fn complete_with_data(
        &mut self,
        result: AttemptResult,
        owner: Owner,
        conn: ConnId,
        cx: &mut impl Cx,
    ) {
        if self.store.data.awaits_any(&result.data) {
            self.held_results.push(HeldResult { result, owner, conn, is_stalled: false });
        } else {
            self.complete_attempt(result, owner, conn, cx);
        }
    }

    /// Completes the held results whose data has become durable. If a full disk blocks a result's data, notifies the task's owner.
    pub(crate) fn complete_held(&mut self, cx: &mut impl Cx) {
        let Self { store, held_results, .. } = self;
        for held in held_results.iter_mut().filter(|held| !held.is_stalled) {
            held.is_stalled = store.data.is_any_stalled(&held.result.data);
            let task = held.result.attempt.task;
            match held.owner {
                Owner::Core(core) if held.is_stalled && core == cx.core() => store.stall_result(task),
                Owner::Core(core) if held.is_stalled => {
                    cx.send_to_core(core, Message::ResultStalled { task: task.0 })
                }
                Owner::Core(_) | Owner::SharedStore => {}
            }
        }
        let is_stored = |held: &mut HeldResult| !store.data.awaits_any(&held.result.data);
        for held in held_results.extract_if(.., is_stored).collect::<Vec<_>>() {
            self.complete_attempt(held.result, held.owner, held.conn, cx);
        }
    }

    fn complete_attempt(&mut self, result: AttemptResult, owner: Owner, conn: ConnId, cx: &mut impl Cx) {
        if let Owner::Core(core) = owner
            && self.workers.get(&conn).is_some_and(|worker| worker.can_resume)
        {
            self.confirmations.add(core, conn, result.attempt, cx.now());
        }
        self.notify_owner(owner, conn, LeaseEvent::Result(result), cx);
    }

    /// Returns the number of slow tasks on this core's workers.
    pub(crate) fn slow_tasks(&self) -> usize {
        self.workers.values().flat_map(|worker| worker.leases()).filter(|lease| lease.is_slow).count()
    }

    /// Runs after each event, and handles the deadlines of workers and leases. Returns when to call this again.
    pub(crate) fn poll_leases(&mut self, cx: &mut impl Cx) -> Option<Instant> {
        let due = [
            self.check_heartbeats(cx),
            self.lose_disconnected(cx),
            self.hand_off(cx),
            self.report_starts(cx),
            self.slow_tasks.report(
                &mut self.workers,
                &mut self.store,
                self.config.limits.slow_task_time,
                cx.now(),
            ),
            self.urgent.publish_at.filter(|at| *at > cx.now()),
            self.confirmations.poll(cx),
            self.store.poll_reservations(self.shutdown_by.is_some(), cx),
        ];
        // If a worker has left, request another event immediately, during which the other cores are notified of the change.
        due.into_iter().flatten().chain(self.workers_changed.then(|| cx.now())).min()
    }

    /// Disconnects workers that hold tasks but have gone silent. Returns when to call this again.
    ///
    /// When a worker's process exits, its connection closes immediately. This check is only needed when the worker's
    /// whole machine disappears, so the timeout can be long enough to tolerate a machine that is merely busy.
    fn check_heartbeats(&mut self, cx: &mut impl Cx) -> Option<Instant> {
        if !self.is_busy() {
            self.check_at = None;
            return None;
        }
        let timeout = self.config.limits.heartbeat_timeout;
        let at = *self.check_at.get_or_insert(cx.now() + timeout / 2);
        if at > cx.now() {
            return Some(at);
        }
        // If this core was itself stalled, it may not have read the workers' heartbeats yet.
        let is_late = at + timeout / 4 <= cx.now();
        let mut silent = Vec::new();
        for worker in self.workers.values_mut().filter(|worker| worker.tasks() > 0) {
            if worker.last_seen + timeout <= cx.now() {
                // If more bytes of an incomplete frame have arrived since the last check, the worker is still alive.
                let unread = cx.progress(worker.conn).unread;
                if is_late || unread > worker.unread_bytes {
                    worker.last_seen = cx.now();
                } else {
                    silent.push(worker.conn);
                }
                worker.unread_bytes = unread;
            }
        }
        for conn in silent {
            cx.abort(conn);
            self.lose_worker(
                conn,
                &format!("the worker was silent for {timeout:?} (--heartbeat-timeout)"),
                cx,
            );
        }
        self.check_at = Some(cx.now() + (timeout / 2).max(Duration::from_millis(1)));
        self.check_at
    }

    /// Cancels a task that this core owns, wherever it runs. Returns `false` if it has already ended.
    pub(crate) fn cancel_task(&mut self, id: Uuid, cx: &mut impl Cx) -> bool {
        let number = self.store.tasks.find(id).map_or(0, |(task, _)| task.attempts);
        match self.store.cancel(id, cx) {
            None => return false,
            Some(State::Leased(LeaseHolder::Worker(_))) => {
                self.cancel_attempt(Attempt { task: id, number }, cx);
            }
            Some(State::Leased(LeaseHolder::Core(core))) => {
                cx.send_to_core(core, Message::CancelAttempt { task: id.0, attempt: number });
            }
            Some(State::Leased(LeaseHolder::Absent) | State::Ready | State::Delayed(_) | State::Dead) => {}
        }
        true
    }

    /// Cancels an attempt on whichever worker of this core holds it.
    pub(crate) fn cancel_attempt(&mut self, attempt: Attempt, cx: &mut impl Context) {
        self.lending.forget(attempt);
        let Some(worker) = self.workers.values_mut().find(|worker| worker.has(attempt)) else { return };
        if worker.batch.iter().any(|task| task.attempt == attempt) {
            return worker.withdraw(attempt);
        }
        let mut frame = Vec::new();
        protocol::write_cancel(&mut frame, attempt.task, attempt.number);
        // The cancellation is sent twice. The first copy bypasses the send queue, so that a running task stops at once.
        // The second copy goes behind any queued frames, because the task itself may still be among them. The worker
        // ignores cancellations of unknown tasks.
        cx.write(worker.conn, &frame);
        if worker.sender.is_waiting() {
            worker.sender.send(worker.conn, &mut frame, cx);
        }
    }
}
