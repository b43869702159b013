//! The futures of one core. They are polled during the service's events, in the order in which they were woken. This order makes an app as
//! deterministic in a simulation as any other service.

use super::run_queue::{Inbox, RunQueue, Woken};
use machine::id::Key;
use machine::{ConnId, Slab, catch_panic};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

pub(super) type BoxFuture<T> = Pin<Box<dyn Future<Output = T>>>;

/// A set of futures with the output `T`. Each has a label `L`, which is returned with its output.
pub(super) struct Tasks<L, T> {
    tasks: Slab<Task<L, T>>,
    pub(super) queue: Rc<RunQueue>,
}

struct Task<L, T> {
    label: L,
    future: BoxFuture<T>,
    state: Arc<TaskWaker>,
    /// Refers to `state`. It is kept, so that a poll changes no reference count.
    waker: Waker,
}

struct TaskWaker {
    key: Key,
    is_queued: AtomicBool,
    inbox: Arc<Inbox>,
}

struct ConnectionWaker {
    conn: ConnId,
    inbox: Arc<Inbox>,
}

impl<L, T> Tasks<L, T> {
    pub(super) fn new(core: Waker) -> Self {
        Self { tasks: Slab::new(), queue: RunQueue::new(core) }
    }

    pub(super) fn spawn(&mut self, label: L, future: BoxFuture<T>) {
        let key = self.tasks.next_key();
        let state =
            Arc::new(TaskWaker { key, is_queued: AtomicBool::new(true), inbox: self.queue.inbox.clone() });
        self.tasks.insert(Task { label, future, waker: state.clone().into(), state });
        self.queue.push(Woken::Task(key));
    }

    /// Returns a waker that queues [`Woken::Connection`] each time that it is woken.
    pub(super) fn connection_waker(&self, conn: ConnId) -> Waker {
        Arc::new(ConnectionWaker { conn, inbox: self.queue.inbox.clone() }).into()
    }

    pub(super) fn labels(&self) -> impl Iterator<Item = &L> {
        self.tasks.iter().map(|(_, task)| &task.label)
    }

    pub(super) fn label(&self, key: Key) -> Option<&L> {
        self.tasks.get(key).map(|task| &task.label)
    }

    pub(super) fn label_mut(&mut self, key: Key) -> Option<&mut L> {
        self.tasks.get_mut(key).map(|task| &mut task.label)
    }

    /// Queues every woken task once more. Another thread may have marked a task as woken without having queued it yet.
    pub(super) fn requeue_woken(&self) {
        for (key, _) in self.tasks.iter().filter(|(_, task)| task.state.is_queued.load(Ordering::Acquire)) {
            self.queue.push(Woken::Task(key));
        }
    }

    pub(super) fn cancel_if(&mut self, matches: impl Fn(&L) -> bool) {
        for key in self.tasks.keys() {
            if self.tasks.get(key).is_some_and(|task| matches(&task.label)) {
                // The panic hook reports the panic of a destructor, which must not end the core.
                let _ = catch_panic(|| drop(self.tasks.remove(key)));
            }
        }
    }

    /// Polls a task, and then passes its label to `polled`. If the task has ended, returns its label and either its output or the message of its panic.
    pub(super) fn poll(&mut self, key: Key, polled: impl FnOnce(&mut L)) -> Option<(L, Result<T, String>)> {
        let task = self.tasks.get_mut(key)?;
        task.state.is_queued.swap(false, Ordering::AcqRel);
        let poll = catch_panic(|| task.future.as_mut().poll(&mut Context::from_waker(&task.waker)));
        polled(&mut task.label);
        let outcome = match poll {
            Ok(Poll::Pending) => return None,
            Ok(Poll::Ready(output)) => Ok(output),
            Err(message) => Err(message),
        };
        self.tasks.remove(key).map(|task| (task.label, outcome))
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            self.inbox.wake(Woken::Task(self.key));
        }
    }
}

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        self.inbox.wake(Woken::Connection(self.conn));
    }
}
