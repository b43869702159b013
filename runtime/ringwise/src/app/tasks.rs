//! The futures of one core. They are polled during the service's events, in the order in which they were woken. This order makes an app as
//! deterministic in a simulation as any other service.

use machine::id::Key;
use machine::{Slab, catch_panic};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, ThreadId};

pub(super) type BoxFuture<T> = Pin<Box<dyn Future<Output = T>>>;

/// A set of futures with the output `T`. Each has a label `L`, which is returned with its output.
pub(super) struct Tasks<L, T> {
    tasks: Slab<Task<L, T>>,
    queue: Arc<RunQueue>,
}

struct Task<L, T> {
    label: L,
    future: BoxFuture<T>,
    waker: Arc<TaskWaker>,
}

/// The tasks that have been woken. The lock is contended only if a task awaits the result of another thread.
struct RunQueue {
    keys: Mutex<VecDeque<Key>>,
    thread: ThreadId,
    /// Wakes the core itself. When another thread wakes a task, the core may be asleep, and it needs an event to poll that task.
    core: Waker,
}

struct TaskWaker {
    key: Key,
    is_queued: AtomicBool,
    queue: Arc<RunQueue>,
}

impl<L, T> Tasks<L, T> {
    pub(super) fn new(core: Waker) -> Self {
        let queue = RunQueue { keys: Mutex::default(), thread: thread::current().id(), core };
        Self { tasks: Slab::new(), queue: Arc::new(queue) }
    }

    pub(super) fn spawn(&mut self, label: L, future: BoxFuture<T>) {
        let key = self.tasks.next_key();
        let waker = Arc::new(TaskWaker { key, is_queued: AtomicBool::new(true), queue: self.queue.clone() });
        self.tasks.insert(Task { label, future, waker });
        self.queue.keys().push_back(key);
    }

    pub(super) fn cancel_if(&mut self, matches: impl Fn(&L) -> bool) {
        for key in self.tasks.keys() {
            if self.tasks.get(key).is_some_and(|task| matches(&task.label)) {
                self.tasks.remove(key);
            }
        }
    }

    pub(super) fn next_woken(&mut self) -> Option<Key> {
        self.queue.keys().pop_front()
    }

    /// Polls a task. If that ends the task, returns its label and either its output or the message of its panic.
    pub(super) fn poll(&mut self, key: Key) -> Option<(L, Result<T, String>)> {
        let task = self.tasks.get_mut(key)?;
        task.waker.is_queued.swap(false, Ordering::AcqRel);
        let waker = Waker::from(task.waker.clone());
        let outcome = match catch_panic(|| task.future.as_mut().poll(&mut Context::from_waker(&waker))) {
            Ok(Poll::Pending) => return None,
            Ok(Poll::Ready(output)) => Ok(output),
            Err(message) => Err(message),
        };
        self.tasks.remove(key).map(|task| (task.label, outcome))
    }
}

impl RunQueue {
    fn keys(&self) -> MutexGuard<'_, VecDeque<Key>> {
        self.keys.lock().expect("nothing panics while the queue is locked")
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            self.queue.keys().push_back(self.key);
            if thread::current().id() != self.queue.thread {
                self.queue.core.wake_by_ref();
            }
        }
    }
}
