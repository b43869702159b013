//! Assigns each task to the least loaded worker that has room for it. Tasks go in order of rank (see `tasks/order.rs`). Among
//! tasks of equal rank, those borrowed from other cores go first.

use super::protocol::write_no_task;
use super::sending::FRAME_BYTES;
use super::worker_registry::least_loaded;
use super::{Dispatcher, LeaseEvent};
use crate::message::{Cx, Rank};
use crate::tasks::{LeaseHolder, LeasedTask};
use crate::worker_kinds::Needs;
use machine::ConnId;

impl Dispatcher {
    /// Runs after each event. Assigns tasks to this core's workers, and lends tasks to cores whose workers have room.
    pub(crate) fn assign_tasks(&mut self, cx: &mut impl Cx) {
        self.send_acknowledgements(cx);
        if self.shutdown_by.is_none() {
            self.assign(cx);
            self.share(cx);
        } else {
            while self.return_borrowed(cx) {}
        }
        self.send_batches(cx);
        for conn in core::mem::take(&mut self.requests) {
            if self.workers.get(&conn).is_some_and(|worker| worker.requested > 0 && worker.tasks() == 0) {
                let mut frame = Vec::new();
                write_no_task(&mut frame);
                cx.write(conn, &frame);
            }
        }
    }

    fn assign(&mut self, cx: &mut impl Cx) {
        // The highest rank among the skipped tasks that wait for a free slot. Tasks that it precedes are not prefetched, because no slot
        // would ever become free.
        let mut skipped: Option<Rank> = None;
        loop {
            self.return_overtaking(cx);
            let Self { store, lending, workers, urgent, .. } = self;
            let own_rank = if store.is_paused() { None } else { store.tasks.front_rank() };
            let borrowed = lending.front().filter(|task| own_rank <= Some(task.rank));
            let is_borrowed = borrowed.is_some();
            let own = own_rank.zip(store.tasks.front().map(|task| &task.call));
            let Some((rank, call)) = borrowed.map(|task| (task.rank, &task.call)).or(own) else { return };
            let function = store.functions.get(call.function);
            let run_us = function.and_then(|function| function.run_us);
            // A prefetched task would count towards its function's concurrency limit without running.
            let is_limited = function.is_some_and(|function| function.settings.concurrency.is_some());
            let may_prefetch = !is_limited && !skipped.is_some_and(|skipped| skipped.precedes(rank));
            let needs = Needs::new(function);
            let conn = least_loaded(workers, needs, run_us.filter(|_| may_prefetch));
            let can_wait = conn.is_some() || workers.values().any(|worker| needs.are_met_by(worker.kind()));
            match conn.map(|conn| (conn, urgent.outranking(workers[&conn].kind(), rank))) {
                Some((conn, None)) => {
                    // A returned task may be older than this one, and its owner is about to publish its rank again.
                    let must_wait =
                        self.urgent.is_offering || (rank.has_arrival() && !self.returns.is_empty());
                    if must_wait || (!is_borrowed && self.offer_room(rank.priority, cx)) {
                        return;
                    }
                    let task = if is_borrowed {
                        self.lending.next()
                    } else {
                        self.store.lease_next(LeaseHolder::Worker(conn), cx)
                    };
                    if let Some(task) = task {
                        self.assign_to(conn, task, run_us, cx);
                    }
                    continue;
                }
                Some((conn, Some(core))) if self.offer_to_urgent(core, conn, rank, cx) => return,
                Some((_, Some(_))) | None => {}
            }
            if is_borrowed {
                self.return_borrowed(cx);
            } else if self.skip_next(can_wait, cx) {
                skipped = skipped.max(can_wait.then_some(rank));
            } else {
                // A borrowed task with a lower rank must not wait here, because another core may have room for it.
                while self.return_borrowed(cx) {}
                return;
            }
        }
    }

    /// Handles this core's next task when no worker can take it now. `can_wait` means that one of the workers could run it. Returns whether
    /// to continue with another task.
    fn skip_next(&mut self, can_wait: bool, cx: &mut impl Cx) -> bool {
        let has_room = self.workers.values().any(|worker| worker.room(None) > 0);
        // If all workers are busy and one of them could run the task, stop until a worker has room. Otherwise the task needs a different
        // kind of worker. `pass_next` then skips or fails the task, so that it does not block the tasks of other functions.
        (has_room || !can_wait) && self.store.pass_next(has_room, cx)
    }

    fn assign_to(&mut self, conn: ConnId, task: LeasedTask, run_us: Option<u64>, cx: &mut impl Cx) {
        let worker = self.workers.get_mut(&conn).expect("the worker was just selected");
        // A large payload may occupy the connection for a long time, so assign nothing more to this worker until the payload is sent.
        worker.is_congested |= task.call.payload.len() > FRAME_BYTES;
        let (attempt, owner) = (task.attempt, task.owner);
        if worker.assign(task, run_us, cx.now()) {
            self.notify_owner(owner, conn, LeaseEvent::Started(attempt), cx);
        }
    }
}
