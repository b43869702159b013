//! Keeps a value on a core, where other threads can call closures on it.
//!
//! A local task owns the value, and runs the jobs of its mailbox one at a time. When that task is dropped, so are all present and future
//! jobs. A caller therefore never waits for a runtime that has ended.

use super::join_handle::{self, JoinError};
use super::local_core::LocalCore;
use super::process::Process;
use super::run_queue::yield_once;
use super::task::{Name, Role};
use reactor::{Job, lend_job};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::{fmt, mem};

/// A value that stays on a core, such as the connection of a [blocking client](crate::guide::background).
///
/// A `Remote` is `Send` and `Sync` even if its value is not. The core drops the value soon after the `Remote`, or when the runtime ends.
pub struct Remote<T> {
    mailbox: Arc<Mailbox<T>>,
    process: Process,
}

type Value<T> = Rc<RefCell<T>>;

struct Mailbox<T>(Mutex<State<T>>);

struct State<T> {
    /// Each job stands for a blocked thread or for a new task, so the program bounds their number.
    jobs: VecDeque<Job<'static, Value<T>>>,
    receiver: Option<Waker>,
    is_closed: bool,
}

/// The task's side of a mailbox.
struct Receiver<T>(Arc<Mailbox<T>>);

impl<T: 'static> Remote<T> {
    /// Keeps a value on the current core.
    ///
    /// # Panics
    /// Panics on a thread that is not a core.
    #[track_caller]
    pub fn new(value: T) -> Self {
        let core = LocalCore::current();
        let state = State { jobs: VecDeque::new(), receiver: None, is_closed: false };
        let mailbox = Arc::new(Mailbox(Mutex::new(state)));
        let receiver = Receiver(mailbox.clone());
        let value = Rc::new(RefCell::new(value));
        core.start(Role::Local, Name::SPAWNED, async move {
            while let Some(job) = poll_fn(|cx| receiver.poll_next(cx)).await {
                job(value.clone()).await;
                yield_once().await;
            }
        });
        Self { mailbox, process: core.process.clone() }
    }

    /// Runs a closure on the value's core, and blocks this thread until it has ended. The closure may borrow. Calls run one at a time, in
    /// the order of their arrival.
    ///
    /// # Errors
    /// Fails if the closure panics, which leaves the value as it was at that moment. The call is cancelled if the runtime ends or has ended.
    ///
    /// # Panics
    /// Panics if the caller is a task of the same runtime, which could wait for itself.
    #[track_caller]
    #[expect(clippy::await_holding_refcell_ref, reason = "the jobs run one at a time")]
    pub fn call<R: Send>(&self, work: impl AsyncFnOnce(&mut T) -> R + Send) -> Result<R, JoinError> {
        self.wait_for(async |value: Value<T>| work(&mut value.borrow_mut()).await, |job| self.send(job))
    }

    /// Turns `work` into a job, which `submit` must pass to this runtime. Blocks until the job has ended or is dropped.
    #[track_caller]
    pub(crate) fn wait_for<A: 'static, R: Send>(
        &self,
        work: impl AsyncFnOnce(A) -> R + Send,
        submit: impl FnOnce(Job<'static, A>),
    ) -> Result<R, JoinError> {
        assert!(
            !self.is_own_thread(),
            "a task cannot block on its own runtime: await the work, or use `spawn_blocking`"
        );
        let (completion, handle) = join_handle::channel();
        lend_job(Box::new(|argument| Box::pin(completion.run(async { work(argument).await }))), submit);
        handle.take_result().expect("the job has dropped its completion")
    }

    /// Calls a closure on the value's core without waiting for it, or drops it if the runtime has ended. The closure must not panic.
    pub(crate) fn run(&self, work: impl FnOnce() + Send + 'static) {
        self.send(Box::new(|_| Box::pin(async { work() })));
    }

    /// Returns whether this thread is a core of the value's runtime.
    pub(crate) fn is_own_thread(&self) -> bool {
        LocalCore::try_current().is_some_and(|core| Arc::ptr_eq(core.process.board(), self.process.board()))
    }

    fn send(&self, job: Job<'static, Value<T>>) {
        // A refused job is dropped after the lock has been released.
        let _refused = self.mailbox.change(|state| {
            if state.is_closed {
                return Some(job);
            }
            state.jobs.push_back(job);
            None
        });
    }
}

impl<T> Drop for Remote<T> {
    fn drop(&mut self) {
        self.mailbox.change(|state| state.is_closed = true);
    }
}

impl<T> fmt::Debug for Remote<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Remote").finish_non_exhaustive()
    }
}

impl<T> Mailbox<T> {
    /// Changes the state, and then wakes the receiver.
    fn change<R>(&self, change: impl FnOnce(&mut State<T>) -> R) -> R {
        let mut state = self.lock();
        let result = change(&mut state);
        let receiver = state.receiver.take();
        drop(state);
        receiver.into_iter().for_each(Waker::wake);
        result
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Receiver<T> {
    /// Returns `None` once the `Remote` is gone and all jobs have run.
    fn poll_next(&self, cx: &Context<'_>) -> Poll<Option<Job<'static, Value<T>>>> {
        let mut state = self.0.lock();
        if state.jobs.is_empty() && !state.is_closed {
            state.receiver = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(state.jobs.pop_front())
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        // The jobs are dropped after the lock has been released.
        let _jobs = self.0.change(|state| {
            state.is_closed = true;
            mem::take(&mut state.jobs)
        });
    }
}
