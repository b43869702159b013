//! The futures of one core. They are polled during the service's events, in the order in which they were woken. This order makes an app as
//! deterministic in a simulation as any other service.

use machine::id::Key;
use machine::{ConnId, Slab, catch_panic};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, ThreadId};

thread_local! {
    static THREAD: ThreadId = thread::current().id();
}

pub(super) type BoxFuture<T> = Pin<Box<dyn Future<Output = T>>>;

/// A set of futures with the output `T`. Each has a label `L`, which is returned with its output.
pub(super) struct Tasks<L, T> {
    tasks: Slab<Task<L, T>>,
    queue: Arc<RunQueue>,
}

struct Task<L, T> {
    label: L,
    future: BoxFuture<T>,
    state: Arc<TaskWaker>,
    /// Refers to `state`. It is kept, so that a poll changes no reference count.
    waker: Waker,
}

/// An entry of the run queue.
pub(super) enum Woken {
    Task(Key),
    /// A task has queued output for this connection, or has made room for its input.
    Connection(ConnId),
}

/// The tasks that have been woken. The lock is contended only if a task awaits the result of another thread.
struct RunQueue {
    woken: Mutex<VecDeque<Woken>>,
    /// Whether `woken` has entries. It is written under the lock, and lets the core skip the lock at the end of each event.
    has_woken: AtomicBool,
    thread: ThreadId,
    /// Wakes the core itself. When another thread wakes a task, the core may be asleep, and it needs an event to poll that task.
    core: Waker,
}

struct TaskWaker {
    key: Key,
    is_queued: AtomicBool,
    queue: Arc<RunQueue>,
}

struct ConnectionWaker {
    conn: ConnId,
    queue: Arc<RunQueue>,
}

impl<L, T> Tasks<L, T> {
    pub(super) fn new(core: Waker) -> Self {
        let queue = RunQueue {
            woken: Mutex::default(),
            has_woken: AtomicBool::new(false),
            thread: THREAD.with(|id| *id),
            core,
        };
        Self { tasks: Slab::new(), queue: Arc::new(queue) }
    }

    pub(super) fn spawn(&mut self, label: L, future: BoxFuture<T>) {
        let key = self.tasks.next_key();
        let state = Arc::new(TaskWaker { key, is_queued: AtomicBool::new(true), queue: self.queue.clone() });
        self.tasks.insert(Task { label, future, waker: state.clone().into(), state });
        self.queue.push(Woken::Task(key));
    }

    /// Returns a waker that queues [`Woken::Connection`] each time that it is woken.
    pub(super) fn connection_waker(&self, conn: ConnId) -> Waker {
        Arc::new(ConnectionWaker { conn, queue: self.queue.clone() }).into()
    }

    pub(super) fn cancel_if(&mut self, matches: impl Fn(&L) -> bool) {
        for key in self.tasks.keys() {
            if self.tasks.get(key).is_some_and(|task| matches(&task.label)) {
                self.tasks.remove(key);
            }
        }
    }

    pub(super) fn next_woken(&mut self) -> Option<Woken> {
        let mut woken = self.queue.has_woken.load(Ordering::Acquire).then(|| self.queue.woken())?;
        self.queue.has_woken.store(woken.len() > 1, Ordering::Release);
        woken.pop_front()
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

impl RunQueue {
    #[inline]
    fn woken(&self) -> MutexGuard<'_, VecDeque<Woken>> {
        self.woken.lock().expect("nothing panics while the queue is locked")
    }

    #[inline]
    fn push(&self, entry: Woken) {
        let mut woken = self.woken();
        woken.push_back(entry);
        self.has_woken.store(true, Ordering::Release);
    }

    fn push_from_any_thread(&self, woken: Woken) {
        self.push(woken);
        if THREAD.with(|id| *id) != self.thread {
            self.core.wake_by_ref();
        }
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            self.queue.push_from_any_thread(Woken::Task(self.key));
        }
    }
}

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        self.queue.push_from_any_thread(Woken::Connection(self.conn));
    }
}
