//! Assigns each task to the least loaded worker that has room for it. Tasks borrowed from other cores go first.

use super::Dispatcher;
use super::protocol::write_no_task;
use super::sending::FRAME_BYTES;
use super::worker_registry::least_loaded;
use crate::message::Cx;
use crate::tasks::LeaseHolder;
use crate::worker_kinds::Needs;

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
        loop {
            let Self { store, lending, workers, .. } = self;
            let borrowed = lending.next_call();
            let is_borrowed = borrowed.is_some();
            let Some(call) = borrowed.or_else(|| store.tasks.front().map(|task| &task.call)) else { return };
            let priority = call.options.priority;
            let function = store.functions.get(call.function);
            let run_us = function.and_then(|function| function.run_us);
            let needs = Needs::new(function, call);
            let Some(conn) = least_loaded(workers, needs, run_us) else {
                if is_borrowed {
                    self.return_borrowed(cx);
                    continue;
                }
                let (has_room, can_wait) = (
                    workers.values().any(|worker| worker.room(None) > 0),
                    workers.values().any(|worker| needs.are_met_by(worker.kind())),
                );
                // If all workers are busy and one of them could run the task, stop until a worker has room. Otherwise
                // the task needs a different kind of worker. `pass_next` then skips or fails the task, so that it does
                // not block the tasks of other functions.
                if (can_wait && !has_room) || !store.pass_next(has_room, cx) {
                    return;
                }
                continue;
            };
            if self.offer_to_urgent(conn, priority, cx) || (!is_borrowed && self.offer_room(priority, cx)) {
                return;
            }
            let lease = || self.store.lease_next(LeaseHolder::Worker(conn), cx);
            let Some(task) = self.lending.next().or_else(lease) else { continue };
            let worker = self.workers.get_mut(&conn).expect("the worker was just selected");
            // A large payload may occupy the connection for a long time, so assign nothing more to this worker until the payload is sent.
            worker.is_congested |= task.call.payload.len() > FRAME_BYTES;
            worker.assign(task, run_us, cx.now());
        }
    }
}
