//! Assigns each task to the least loaded worker that has room for it. Tasks borrowed from other cores go first.

use super::Dispatcher;
use super::protocol::{ITEMS_MAX, Task, TaskFrame, write_no_task};
use super::worker_registry::{Worker, least_loaded};
use crate::data::hashes;
use crate::message::Cx;
use crate::persistence::Store;
use crate::tasks::{LeaseHolder, LeasedTask};
use crate::worker_kinds::Needs;
use core::time::Duration;
use machine::{ConnId, Context};

/// No more tasks are added once a frame reaches this many bytes.
const FRAME_BYTES: usize = 1024 * 1024;

impl Dispatcher {
    /// Runs after each event. Assigns tasks to this core's workers, and lends tasks to cores whose workers have room.
    pub(crate) fn assign_tasks(&mut self, cx: &mut impl Cx) {
        if !self.is_shutting_down {
            self.assign(cx);
            self.share(cx);
        } else {
            while self.lending.return_next(cx) {}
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
        let Self { store, lending, workers, .. } = self;
        loop {
            let borrowed = lending.next_function();
            let Some((id, has_data)) = borrowed.or_else(|| store.tasks.next_function()) else { return };
            let function = store.functions.get(id);
            let run_us = function.and_then(|function| function.run_us);
            let needs = Needs::new(function, has_data);
            let Some(worker) = least_loaded(workers, needs, run_us) else {
                if borrowed.is_some() {
                    lending.return_next(cx);
                    continue;
                }
                let (has_room, can_wait) = (
                    workers.values().any(|worker| worker.room(None) > 0),
                    workers.values().any(|worker| worker.can_run(needs)),
                );
                // If all workers are busy and one of them could run the task, stop until a worker has room. Otherwise
                // the task needs a different kind of worker. `pass_next` then skips or fails the task, so that it does
                // not block the tasks of other functions.
                if (can_wait && !has_room) || !store.pass_next(has_room, cx) {
                    return;
                }
                continue;
            };
            let lease = || store.lease_next(LeaseHolder::Worker(worker.conn), cx);
            let Some(task) = lending.next().or_else(lease) else { return };
            // A large payload may occupy the connection for a long time, so assign nothing more until it is sent.
            worker.is_congested |= task.call.payload.len() > FRAME_BYTES;
            worker.assign(task, run_us, cx.now());
        }
    }

    /// Sends the tasks that were assigned in this event, in as few frames as possible.
    fn send_batches(&mut self, cx: &mut impl Cx) {
        let mut unsent = Vec::new();
        for worker in self.workers.values_mut().filter(|worker| !worker.batch.is_empty()) {
            let mut batch = core::mem::take(&mut worker.batch);
            let with_data: Vec<LeasedTask> =
                batch.extract_if(.., |task| !task.call.data.is_empty()).collect();
            send_tasks(batch, worker, &self.store, &mut self.scratch, cx);
            for task in with_data {
                match send_data(&task, worker, &mut self.store, cx) {
                    Ok(true) => send_tasks(vec![task], worker, &self.store, &mut self.scratch, cx),
                    Ok(false) => {
                        // The task's data must first be read from a file. The worker has not received the task yet, so
                        // it may still send heartbeats at the slower idle rate. Restart its heartbeat timeout, so that
                        // it is not considered lost.
                        worker.last_seen = cx.now();
                        worker.batch.push(task);
                    }
                    Err(why) => {
                        worker.withdraw(task.attempt);
                        unsent.push((worker.conn, task, why));
                    }
                }
            }
            worker.is_congested = cx.writable_bytes(worker.conn) == 0;
        }
        for (conn, task, why) in unsent {
            self.lose_attempt(task.attempt, task.owner, conn, &why, cx);
        }
    }

    /// Resumes sending to a worker whose connection is writable again.
    pub(crate) fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) {
        if let Some(worker) = self.workers.get_mut(&conn) {
            worker.is_congested = false;
            worker.sender.proceed(conn, cx);
        }
    }
}

/// Sends the worker each piece of the task's data that it does not have yet. Returns `false` if a piece must first be
/// read from a file.
fn send_data(
    task: &LeasedTask,
    worker: &mut Worker,
    store: &mut Store,
    cx: &mut impl Context,
) -> Result<bool, Box<str>> {
    for id in &*task.call.data {
        if !worker.known_data.contains(id) {
            let Some(loaded) = store.load_data(*id) else { return Ok(false) };
            worker.sender.send_data(worker.conn, id.0, loaded?, cx);
            worker.known_data.insert(*id);
        }
    }
    Ok(true)
}

fn send_tasks(
    tasks: Vec<LeasedTask>,
    worker: &mut Worker,
    store: &Store,
    frames: &mut Vec<u8>,
    cx: &mut impl Context,
) {
    frames.clear();
    let mut tasks = tasks.into_iter().peekable();
    while tasks.peek().is_some() {
        let mut frame = TaskFrame::begin(frames);
        for task in tasks.by_ref().take(ITEMS_MAX) {
            let function = task.call.function;
            let is_new = worker.known_functions.insert(function);
            let code = if is_new { store.functions.get(function) } else { None };
            frame.push(&Task {
                id: task.attempt.task,
                attempt: task.attempt.number,
                function,
                timeout: Duration::from_millis(task.call.timeout_ms.into()),
                code: code.map(|function| &*function.code),
                payload: &task.call.payload,
                data: &hashes(&task.call.data),
                reads_data: task.call.options.reads_data && worker.sender.takes_data(),
            });
            if frame.length() > FRAME_BYTES {
                break;
            }
        }
        frame.end();
    }
    worker.sender.send(worker.conn, frames, cx);
}
