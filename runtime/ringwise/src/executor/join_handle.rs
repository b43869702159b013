//! Passes the result of a task or a blocking closure to its handle, and a request to abort in the other direction.
//!
//! A task with a handle takes two allocations: one for its future, and one that its waker and its handle share.

use super::run_queue::Inbox;
use super::task::{Header, Name, Role, Task};
use machine::{catch_panic, record_caught_panic};
use reactor::{WakeHeader, WakerCell};
use spin::mutex::SpinMutex;
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::{fmt, io, mem};

/// The result of a task. Dropping the handle leaves the task running. If `T` is `Send`, any thread can await or abort the task.
pub struct JoinHandle<T>(Shared<T>);

/// The task's side of a handle. If it is dropped without a result, the task counts as cancelled.
pub(crate) struct Completion<T> {
    shared: Shared<T>,
    is_finished: bool,
}

/// The stage is `Abandoned` once the handle is gone, so the cell leaks nothing.
type Shared<T> = WakerCell<Header, StageLock<T>>;

/// It is held for a few instructions, and takes half as many atomic ones as a `Mutex`. A panic cannot leave a stage half changed.
type StageLock<T> = AssertUnwindSafe<SpinMutex<Stage<T>, YieldThread>>;

/// Lets the holder of a lock run, in case it shares the CPU.
pub(crate) struct YieldThread;

impl spin::RelaxStrategy for YieldThread {
    fn relax() {
        std::thread::yield_now();
    }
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
    }
}

/// The reason why a task has no result: it has panicked, or was cancelled.
pub struct JoinError {
    /// The mutex only makes the error `Sync`.
    panic: Option<Mutex<Box<dyn Any + Send>>>,
}

#[inline]
pub(crate) fn channel<T>() -> (Completion<T>, JoinHandle<T>) {
    let [shared, handle] = Shared::new(Header::new(None), running());
    (Completion { shared, is_finished: false }, JoinHandle(handle))
}

/// Returns a local task for the core with this inbox, and its handle. It is cheaper than [`channel`] and [`Completion::into_task`].
#[track_caller]
#[inline]
pub(super) fn task<F: Future + 'static>(future: F, inbox: Arc<Inbox>) -> (Task, JoinHandle<F::Output>) {
    let [shared, waker, handle] = Shared::new(Header::new(Some(inbox)), running());
    (Completion { shared, is_finished: false }.into_task_with(waker, future), JoinHandle(handle))
}

impl<T> JoinHandle<T> {
    /// Cancels the task at its current `await`. It has no effect on a task that has ended, or on a blocking closure that has started.
    pub fn abort(&self) {
        self.0.header().is_aborted.store(true, Ordering::Release);
        self.0.header().wake();
    }

    /// Returns whether the task has ended, and has dropped its variables.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        matches!(*self.0.body().lock(), Stage::Finished(_))
    }

    pub(crate) fn take_result(&self) -> Option<Result<T, JoinError>> {
        match &mut *self.0.body().lock() {
            Stage::Finished(result) => result.take(),
            Stage::Running(_) | Stage::Abandoned => None,
        }
    }

    /// Needs no lock once the task and its wakers are gone.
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

impl<T> Completion<T> {
    /// Returns the local task that runs a future for this handle.
    #[track_caller]
    #[inline]
    pub(crate) fn into_task(self, future: impl Future<Output = T> + 'static) -> Task
    where
        T: 'static,
    {
        let waker = self.shared.clone();
        self.into_task_with(waker, future)
    }

    #[track_caller]
    #[inline]
    fn into_task_with(self, waker: Shared<T>, future: impl Future<Output = T> + 'static) -> Task
    where
        T: 'static,
    {
        let future = Box::pin(self.run(future));
        Task { role: Role::Local, name: Name::of_caller(), group: None, future, waker: waker.into_waker() }
    }

    /// Like [`into_task`](Self::into_task), for a future that another task polls. An abort does not wake that task.
    pub(crate) fn run<F: Future<Output = T>>(self, future: F) -> Joinable<F> {
        Joinable { future: Some(future), completion: self }
    }

    /// Calls a closure, unless it has been aborted.
    pub(crate) fn call(mut self, work: impl FnOnce() -> T) {
        if !self.is_aborted() {
            self.finish(catch(work));
        }
    }

    fn is_aborted(&self) -> bool {
        self.shared.header().is_aborted.load(Ordering::Acquire)
    }

    pub(crate) fn finish(&mut self, result: Result<T, JoinError>) {
        self.is_finished = true;
        let mut stage = self.shared.body().lock();
        if let Stage::Running(joiner) = &mut *stage {
            let joiner = joiner.take();
            *stage = Stage::Finished(Some(result));
            drop(stage);
            joiner.into_iter().for_each(Waker::wake);
        }
    }
}

impl<T> Drop for Completion<T> {
    fn drop(&mut self) {
        if !self.is_finished {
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
            ready!(
                catch(|| future.poll(cx)).map_or_else(|panic| Poll::Ready(Err(panic)), |poll| poll.map(Ok))
            )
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
pub(crate) fn catch<R>(work: impl FnOnce() -> R) -> Result<R, JoinError> {
    let caught =
        catch_panic(|| catch_unwind(AssertUnwindSafe(work))).expect("the inner call catches every panic");
    caught
        .inspect_err(|panic| _ = record_caught_panic(&**panic))
        .map_err(|panic| JoinError { panic: Some(Mutex::new(panic)) })
}

#[inline]
fn running<T>() -> StageLock<T> {
    AssertUnwindSafe(SpinMutex::new(Stage::Running(None)))
}
