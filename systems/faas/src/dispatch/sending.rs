//! Sends assigned tasks to their workers. A task may have *attachments*: large arguments (data), results of other tasks (inputs), or
//! environment variables that the worker does not have yet. Tasks without attachments are batched into shared frames. Attachments are sent
//! before their task, and only as fast as the connection drains, so that the service never buffers a second copy of all of them.

use super::protocol::{Extension, ITEMS_MAX, Task, TaskFrame};
use super::worker_registry::Worker;
use super::{Dispatcher, LeaseEvent};
use crate::data::{DataId, hashes};
use crate::message::Cx;
use crate::persistence::Store;
use crate::tasks::LeasedTask;
use core::time::Duration;
use machine::{ConnId, Context};

/// No more tasks or inputs are added once a frame reaches this many bytes.
pub(super) const FRAME_BYTES: usize = 1024 * 1024;

/// The reason why a task has not been sent.
enum Unsent {
    /// The task waits for the connection to drain, or for data to be read from a file.
    Waiting,
    /// Some of the task's data cannot be read.
    Failed(Box<str>),
}

impl Dispatcher {
    /// Sends the assigned tasks, in as few frames as possible.
    pub(super) fn send_batches(&mut self, cx: &mut impl Cx) {
        let Self { workers, store, scratch, .. } = self;
        let mut failed = Vec::new();
        for worker in workers.values_mut().filter(|worker| !worker.batch.is_empty()) {
            let mut batch = core::mem::take(&mut worker.batch);
            // The tasks behind an unlogged one wait too, so that the worker starts its tasks in the order of their assignment.
            let logged = batch.iter().take_while(|task| !store.unlogged.contains(task.attempt)).count();
            if batch.len() == worker.tasks() as usize && logged < batch.len() {
                // The worker is idle, and sends heartbeats at the slower rate.
                worker.last_seen = cx.now();
            }
            if logged == 0 {
                worker.batch = batch;
                continue;
            }
            let unlogged = batch.split_off(logged);
            let has_attachments = |task: &mut LeasedTask| {
                !task.call.data.is_empty()
                    || task.call.has_inputs()
                    || !unsent_env(task, worker, store).is_empty()
            };
            let singles: Vec<LeasedTask> = batch.extract_if(.., has_attachments).collect();
            send_tasks(&batch, worker, store, scratch, cx);
            for task in singles {
                match send_attachments(&task, worker, store, cx) {
                    Ok(()) => send_tasks(&[task], worker, store, scratch, cx),
                    Err(Unsent::Waiting) => worker.batch.push(task),
                    Err(Unsent::Failed(why)) => {
                        worker.withdraw(task.attempt);
                        failed.push((worker.conn, task, why));
                    }
                }
            }
            worker.batch.extend(unlogged);
            worker.is_congested = cx.writable_bytes(worker.conn) == 0;
        }
        for (conn, task, why) in failed {
            self.notify_owner(task.owner, conn, LeaseEvent::Lost(task.attempt, why.into()), cx);
        }
    }

    /// Resumes sending to a worker whose connection is writable again.
    pub(crate) fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) {
        if let Some(worker) = self.workers.get_mut(&conn) {
            worker.is_congested = false;
            worker.last_seen = cx.now();
            worker.sender.proceed(conn, cx);
        }
    }
}

/// Returns the environment variables of the task's function, unless the worker already has the function.
fn unsent_env<'s>(task: &LeasedTask, worker: &Worker, store: &'s Store) -> &'s [(Box<str>, Box<str>)] {
    if worker.known_functions.contains(&task.call.function) {
        return &[];
    }
    store.functions.get(task.call.function).map_or(&[], |function| &function.settings.env)
}

/// Sends the attachments that must precede the task. If this returns `Unsent::Waiting`, a later call continues where this one stopped.
fn send_attachments(
    task: &LeasedTask,
    worker: &mut Worker,
    store: &mut Store,
    cx: &mut impl Context,
) -> Result<(), Unsent> {
    send_data(&task.call.data, worker, store, cx)?;
    if !task.inputs().is_empty() {
        send_inputs(task, worker, store, cx)?;
    }
    let env = unsent_env(task, worker, store);
    if !env.is_empty() {
        let variables = env.iter().map(|(name, value)| (&**name, &**value)).collect();
        worker.sender.send(worker.conn, &mut Extension::Environment(variables).to_bytes(), cx);
    }
    Ok(())
}

/// Sends the worker each piece of data that it does not have yet.
fn send_data(
    data: &[DataId],
    worker: &mut Worker,
    store: &mut Store,
    cx: &mut impl Context,
) -> Result<(), Unsent> {
    for id in data {
        if worker.known_data.contains(id) {
            continue;
        }
        if worker.sender.is_waiting() {
            return Err(Unsent::Waiting);
        }
        let Some(loaded) = store.load_data(*id) else {
            // The worker has not received the task yet, so it may still send heartbeats at the slower idle rate. Restart
            // its heartbeat timeout, so that it is not considered lost.
            worker.last_seen = cx.now();
            return Err(Unsent::Waiting);
        };
        worker.sender.send_data(worker.conn, id.0, loaded.map_err(Unsent::Failed)?, cx);
        worker.known_data.insert(*id);
    }
    Ok(())
}

/// Sends the task's remaining inputs. The data that a frame refers to is sent before that frame.
fn send_inputs(
    task: &LeasedTask,
    worker: &mut Worker,
    store: &mut Store,
    cx: &mut impl Context,
) -> Result<(), Unsent> {
    let (attempt, mut first) = *worker.inputs_sent.get_or_insert((task.attempt, 0));
    if attempt != task.attempt {
        return Err(Unsent::Waiting);
    }
    while first < task.inputs().len() {
        if worker.sender.is_waiting() || cx.writable_bytes(worker.conn) == 0 {
            return Err(Unsent::Waiting);
        }
        let mut next = Vec::new();
        let mut bytes = 0;
        for input in task.inputs()[first..].iter().take(ITEMS_MAX) {
            send_data(&input.data, worker, store, cx)?;
            next.push((&*input.value, hashes(&input.data)));
            bytes += input.value.len();
            if bytes > FRAME_BYTES || !input.data.is_empty() {
                break;
            }
        }
        let inputs = next.iter().map(|(value, data)| (*value, &**data)).collect();
        let frame =
            Extension::Inputs { attempt: (attempt.task, attempt.number), first: first as u32, inputs };
        worker.sender.send(worker.conn, &mut frame.to_bytes(), cx);
        first += next.len();
        worker.inputs_sent = Some((attempt, first));
    }
    worker.inputs_sent = None;
    Ok(())
}

fn send_tasks(
    tasks: &[LeasedTask],
    worker: &mut Worker,
    store: &Store,
    frames: &mut Vec<u8>,
    cx: &mut impl Context,
) {
    frames.clear();
    let mut tasks = tasks.iter().peekable();
    while tasks.peek().is_some() {
        let mut frame = TaskFrame::begin(frames);
        for task in tasks.by_ref().take(ITEMS_MAX) {
            let function = task.call.function;
            let is_new = worker.known_functions.insert(function);
            let code = if is_new { store.functions.get(function) } else { None };
            let sent = Task {
                id: task.attempt.task,
                attempt: task.attempt.number,
                function,
                timeout: Duration::from_millis(task.call.timeout_ms.into()),
                code: code.map(|function| &*function.code),
                payload: &task.call.payload,
                data: &hashes(&task.call.data),
                reads_data: task.call.options.reads_data,
                retried: worker.is_app().then_some(task.retried),
            };
            frame.push(&sent);
            if frame.length() > FRAME_BYTES {
                break;
            }
        }
        frame.end();
    }
    worker.sender.send(worker.conn, frames, cx);
}
