//! Passes the result of a task or a blocking closure to its handle, and a request to abort in the other direction.

use machine::catch_panic;
use std::any::Any;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::{fmt, io};

/// The result of a task. Dropping the handle leaves the task running. If `T` is `Send`, any thread can await or abort the task.
pub struct JoinHandle<T>(Arc<Mutex<State<T>>>);

/// The task's side of a handle. If it is dropped without a result, the task counts as cancelled.
pub(crate) struct Completion<T>(Arc<Mutex<State<T>>>);

struct State<T> {
    result: Option<Result<T, JoinError>>,
    is_finished: bool,
    is_aborted: bool,
    task: Option<Waker>,
    joiner: Option<Waker>,
}

/// The reason why a task has no result: it has panicked, or was cancelled.
pub struct JoinError {
    /// The mutex only makes the error `Sync`.
    panic: Option<Mutex<Box<dyn Any + Send>>>,
}

pub(crate) fn channel<T>() -> (Completion<T>, JoinHandle<T>) {
    let state = State { result: None, is_finished: false, is_aborted: false, task: None, joiner: None };
    let state = Arc::new(Mutex::new(state));
    (Completion(state.clone()), JoinHandle(state))
}

impl<T> JoinHandle<T> {
    /// Cancels the task at its current `await`. It has no effect on a task that has ended, or on a blocking closure that has started.
    pub fn abort(&self) {
        let mut state = lock(&self.0);
        state.is_aborted = true;
        let task = state.task.take();
        drop(state);
        task.into_iter().for_each(Waker::wake);
    }

    /// Returns whether the task has ended, and has dropped its variables.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        lock(&self.0).is_finished
    }

    pub(crate) fn take_result(&self) -> Option<Result<T, JoinError>> {
        lock(&self.0).result.take()
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = lock(&self.0);
        if let Some(result) = state.result.take() {
            return Poll::Ready(result);
        }
        state.joiner = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl<T> fmt::Debug for JoinHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinHandle").finish_non_exhaustive()
    }
}

impl<T> Completion<T> {
    /// Runs a task until it ends or is aborted. The task is dropped before its handle is woken.
    pub(crate) fn run(self, task: Pin<Box<impl Future<Output = T>>>) -> impl Future<Output = ()> {
        // A future that was never polled drops its arguments in order, so the task comes first.
        Self::drive((task, self))
    }

    async fn drive(parts: (Pin<Box<impl Future<Output = T>>>, Self)) {
        let completion = parts.1;
        let mut task = parts.0;
        let result = poll_fn(|cx| {
            let mut state = lock(&completion.0);
            if state.is_aborted {
                return Poll::Ready(Err(JoinError { panic: None }));
            }
            state.task.get_or_insert_with(|| cx.waker().clone());
            drop(state);
            catch(|| task.as_mut().poll(cx))?.map(Ok)
        })
        .await;
        completion.finish(catch(|| drop(task)).and(result));
    }

    /// Calls a closure, unless it has been aborted.
    pub(crate) fn call(self, work: impl FnOnce() -> T) {
        if !lock(&self.0).is_aborted {
            self.finish(catch(work));
        }
    }

    fn finish(&self, result: Result<T, JoinError>) {
        let mut state = lock(&self.0);
        if !std::mem::replace(&mut state.is_finished, true) {
            state.result = Some(result);
            let joiner = state.joiner.take();
            drop(state);
            joiner.into_iter().for_each(Waker::wake);
        }
    }
}

impl<T> Drop for Completion<T> {
    fn drop(&mut self) {
        self.finish(Err(JoinError { panic: None }));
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
        let Some(panic) = self.panic.as_ref().map(lock) else { return f.write_str("the task was aborted") };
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

/// Like `catch_panic`, but keeps the payload.
fn catch<R>(work: impl FnOnce() -> R) -> Result<R, JoinError> {
    let caught =
        catch_panic(|| catch_unwind(AssertUnwindSafe(work))).expect("the inner call catches every panic");
    caught.map_err(|panic| JoinError { panic: Some(Mutex::new(panic)) })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
