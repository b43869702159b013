//! Passes the result of a task or a blocking closure to its handle, and a request to abort in the other direction.
//!
//! A task with a handle takes two allocations: one for its future, and one that it shares with its handle.

use super::lock::Lock;
use super::task::{Name, Role, Task};
use machine::{catch_panic, record_caught_panic};
use reactor::{HeaderArc, SplitArc};
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::{fmt, io, mem};

/// The result of a task. Dropping the handle leaves the task running. If `T` is `Send`, any thread can await or abort the task.
pub struct JoinHandle<T>(Shared<T>);

/// Aborts a task from any thread, without a claim to its result. Dropping it leaves the task running.
#[derive(Clone)]
pub struct AbortHandle(HeaderArc<Status>);

/// The task's side of a handle. If it is dropped without a result, the task counts as cancelled.
pub(crate) struct Completion<T> {
    shared: Shared<T>,
}

/// The stage is `Abandoned` once the handle is gone, so nothing leaks.
type Shared<T> = SplitArc<Status, Lock<Stage<T>>>;

/// The part of a task that any thread may use, whatever its result is.
#[derive(Default)]
struct Status {
    is_aborted: AtomicBool,
    is_finished: AtomicBool,
    /// The waker of a task that has waited.
    task: Lock<Option<Waker>>,
}

enum Stage<T> {
    /// Holds the waker of the task that awaits the handle.
    Running(Option<Waker>),
    /// Holds the result until the handle takes it.
    Finished(Option<Result<T, JoinError>>),
    Abandoned,
}

pin_project_lite::pin_project! {
    /// Runs a future until it ends or is aborted. The future is always dropped before its handle is woken.
    pub(crate) struct Joinable<F: Future> {
        #[pin]
        future: Option<F>,
        completion: Completion<F::Output>,
        has_waited: bool,
    }
}

/// The reason why a task has no result: it has panicked, or was cancelled.
pub struct JoinError {
    /// The mutex only makes the error `Sync`. The outer box keeps results small, which makes them faster to move.
    panic: Option<Box<Mutex<Box<dyn Any + Send>>>>,
}

#[inline]
pub(crate) fn channel<T>() -> (Completion<T>, JoinHandle<T>) {
    let [shared, handle] = Shared::pair(Status::default(), Lock::new(Stage::Running(None)));
    (Completion { shared }, JoinHandle(handle))
}

impl<T> JoinHandle<T> {
    /// Cancels the task at its current `await`. It has no effect on a task that has ended, or on a blocking closure that has started.
    pub fn abort(&self) {
        self.0.header().abort();
    }

    /// Returns a handle that can only abort the task.
    #[must_use]
    pub fn abort_handle(&self) -> AbortHandle {
        AbortHandle(self.0.header().clone())
    }

    /// Returns whether the task has ended, and has dropped its variables.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.0.header().is_finished()
    }

    /// Wakes `waker` exactly once, as soon as the task has ended. A later poll of the handle cancels this.
    pub(crate) fn wake_when_finished(&mut self, waker: Waker) {
        let mut waker = Some(waker);
        let _earlier = self.with_stage(|stage| match stage {
            Stage::Running(joiner) => mem::replace(joiner, waker.take()),
            Stage::Finished(_) | Stage::Abandoned => None,
        });
        waker.into_iter().for_each(Waker::wake);
    }

    pub(crate) fn take_result(&self) -> Option<Result<T, JoinError>> {
        match &mut *self.0.body().lock() {
            Stage::Finished(result) => result.take(),
            Stage::Running(_) | Stage::Abandoned => None,
        }
    }

    /// Needs no lock once the task and its other handles are gone.
    #[inline]
    fn with_stage<R>(&mut self, access: impl FnOnce(&mut Stage<T>) -> R) -> R {
        match self.0.body_mut() {
            Some(stage) => access(stage.get_mut()),
            None => access(&mut self.0.body().lock()),
        }
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.get_mut().with_stage(|stage| {
            match stage {
                Stage::Running(Some(joiner)) => joiner.clone_from(cx.waker()),
                Stage::Running(joiner) => *joiner = Some(cx.waker().clone()),
                Stage::Finished(result) => return result.take().map_or(Poll::Pending, Poll::Ready),
                Stage::Abandoned => unreachable!("the handle still exists"),
            }
            Poll::Pending
        })
    }
}

impl<T> Drop for JoinHandle<T> {
    #[inline]
    fn drop(&mut self) {
        // The result is dropped after the lock has been released.
        let _stage = self.with_stage(|stage| mem::replace(stage, Stage::Abandoned));
    }
}

impl<T> Unpin for JoinHandle<T> {}

impl<T> fmt::Debug for JoinHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinHandle").finish_non_exhaustive()
    }
}

impl AbortHandle {
    /// See [`JoinHandle::abort`].
    pub fn abort(&self) {
        self.0.abort();
    }

    /// See [`JoinHandle::is_finished`].
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.0.is_aborted.load(Ordering::Acquire)
    }
}

impl fmt::Debug for AbortHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AbortHandle").finish_non_exhaustive()
    }
}

impl Status {
    #[inline]
    fn abort(&self) {
        self.is_aborted.store(true, Ordering::Release);
        let task = self.task.lock().take();
        task.filter(|_| !self.is_finished()).into_iter().for_each(Waker::wake);
    }

    #[inline]
    fn is_finished(&self) -> bool {
        self.is_finished.load(Ordering::Acquire)
    }

    /// Lets an abort wake the task. The lock ensures that the abort sees the waker, or that this call sees the abort.
    fn set_task(&self, waker: &Waker) {
        *self.task.lock() = Some(waker.clone());
        if self.is_aborted.load(Ordering::Acquire) {
            waker.wake_by_ref();
        }
    }
}

impl<T> Completion<T> {
    /// Returns the local task that runs a future for this handle.
    #[track_caller]
    #[inline]
    pub(crate) fn into_task(self, future: impl Future<Output = T> + 'static) -> Task
    where
        T: 'static,
    {
        Task::new(Role::Local, Name::of_caller(), Box::pin(self.run(future)))
    }

    /// Like [`into_task`](Self::into_task), for a future that another task polls. An abort wakes only the task that has polled it first.
    pub(crate) fn run<F: Future<Output = T>>(self, future: F) -> Joinable<F> {
        Joinable { future: Some(future), completion: self, has_waited: false }
    }

    /// Calls a closure, unless it has been aborted.
    pub(crate) fn call(mut self, work: impl FnOnce() -> T) {
        if !self.is_aborted() {
            self.finish(catch(work));
        }
    }

    /// Like [`call`](Self::call), on the thread pool.
    pub(crate) fn call_blocking(mut self, work: impl FnOnce() -> T)
    where
        T: 'static,
    {
        if !self.is_aborted() {
            let result = catch(work);
            sim::host::after_blocking(move || self.finish(result));
        }
    }

    #[inline]
    fn is_aborted(&self) -> bool {
        self.shared.header().is_aborted.load(Ordering::Acquire)
    }

    #[inline(always)]
    pub(crate) fn finish(&mut self, result: Result<T, JoinError>) {
        let mut stage = self.shared.body().lock();
        self.shared.header().is_finished.store(true, Ordering::Release);
        if let Stage::Running(joiner) = &mut *stage {
            let joiner = joiner.take();
            *stage = Stage::Finished(Some(result));
            drop(stage);
            joiner.into_iter().for_each(Waker::wake);
        }
    }
}

impl<T> Drop for Completion<T> {
    #[inline]
    fn drop(&mut self) {
        if !self.shared.header().is_finished() {
            self.finish(Err(JoinError { panic: None }));
        }
    }
}

impl<F: Future> Future for Joinable<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut this = self.project();
        let future = this.future.as_mut().as_pin_mut().expect("a task that has ended is not polled");
        let result = if this.completion.is_aborted() {
            Err(JoinError { panic: None })
        } else {
            match catch(|| future.poll(cx)) {
                Ok(Poll::Ready(output)) => Ok(output),
                Ok(Poll::Pending) => {
                    if !mem::replace(this.has_waited, true) {
                        this.completion.shared.header().set_task(cx.waker());
                    }
                    return Poll::Pending;
                }
                Err(panic) => Err(panic),
            }
        };
        this.completion.finish(catch(|| this.future.set(None)).and(result));
        Poll::Ready(())
    }
}

impl JoinError {
    /// Returns whether the task was aborted, or was dropped at the end of its runtime.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.panic.is_none()
    }

    /// Returns whether the task has panicked.
    #[must_use]
    pub fn is_panic(&self) -> bool {
        self.panic.is_some()
    }

    /// Returns the payload of the panic, for [`std::panic::resume_unwind`].
    ///
    /// # Panics
    /// Panics if the task was cancelled.
    #[must_use]
    #[track_caller]
    pub fn into_panic(self) -> Box<dyn Any + Send> {
        self.panic.expect("the task was cancelled").into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(panic) = self.panic.as_ref() else { return f.write_str("the task was aborted") };
        let panic = panic.lock().unwrap_or_else(PoisonError::into_inner);
        let message = panic.downcast_ref::<&str>().copied().or(panic.downcast_ref().map(String::as_str));
        write!(f, "the task panicked: {}", message.unwrap_or("no message"))
    }
}

impl fmt::Debug for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinError({self})")
    }
}

impl std::error::Error for JoinError {}

impl From<JoinError> for io::Error {
    fn from(error: JoinError) -> Self {
        Self::other(error)
    }
}

/// Collects the results of operations that have already been started.
pub(crate) async fn await_each<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut results = Vec::with_capacity(futures.len());
    for future in futures {
        results.push(future.await);
    }
    results
}

/// Like `catch_panic`, but keeps the payload.
#[inline]
pub(crate) fn catch<R>(work: impl FnOnce() -> R) -> Result<R, JoinError> {
    let caught =
        catch_panic(|| catch_unwind(AssertUnwindSafe(work))).expect("the inner call catches every panic");
    caught
        .inspect_err(|panic| _ = record_caught_panic(&**panic))
        .map_err(|panic| JoinError { panic: Some(Box::new(Mutex::new(panic))) })
}
