//! The futures of one core. They are polled during the service's events, in the order in which they were woken, so a
//! simulation of them is as deterministic as that of any other service.

use machine::id::Key;
use machine::{Slab, catch_panic};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Once};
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

/// The tasks that have been woken. The lock is never contended; it exists because a `Waker` must be `Send`.
struct RunQueue {
    keys: Mutex<VecDeque<Key>>,
    thread: ThreadId,
}

struct TaskWaker {
    key: Key,
    is_queued: AtomicBool,
    queue: Arc<RunQueue>,
}

impl<L, T> Tasks<L, T> {
    pub(super) fn new() -> Self {
        let queue = RunQueue { keys: Mutex::default(), thread: thread::current().id() };
        Self { tasks: Slab::new(), queue: Arc::new(queue) }
    }

    pub(super) fn spawn(&mut self, label: L, future: BoxFuture<T>) {
        let key = self.tasks.next_key();
        let waker = Arc::new(TaskWaker { key, is_queued: AtomicBool::new(true), queue: self.queue.clone() });
        self.tasks.insert(Task { label, future, waker });
        self.queue.keys().push_back(key);
    }

    pub(super) fn next_woken(&mut self) -> Option<Key> {
        self.queue.keys().pop_front()
    }

    /// Polls a task. If that ends the task, returns its label and either its output or the message of its panic.
    pub(super) fn poll(&mut self, key: Key) -> Option<(L, Result<T, String>)> {
        let task = self.tasks.get_mut(key)?;
        task.waker.is_queued.store(false, Ordering::Relaxed);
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
        static REPORTED: Once = Once::new();
        if thread::current().id() != self.queue.thread {
            REPORTED.call_once(|| {
                log::error!(
                    "a handler awaits a future that another thread completes, so it may hang until the next request; \
                     wait for that future inside `Core::blocking`"
                );
            });
        }
        if !self.is_queued.swap(true, Ordering::Relaxed) {
            self.queue.keys().push_back(self.key);
        }
    }
}
