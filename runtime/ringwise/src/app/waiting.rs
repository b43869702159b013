//! The methods with which a task waits for another task, for a time or for the shutdown.

use super::handle::Core;
use crate::executor::{Timer, join_handle, unless};
use machine::Instant;
use std::fmt;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

/// The result of a task from [`Core::spawn_local`]. It is an error if the task has panicked or was aborted. Dropping the handle leaves
/// the task running.
pub struct JoinHandle<T>(pub(super) join_handle::JoinHandle<T>);

impl<T> JoinHandle<T> {
    /// Cancels the task at its current `await`, unless it has already ended.
    pub fn abort(&self) {
        self.0.abort();
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = io::Result<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map_err(|error| {
            io::Error::new(
                if error.is_cancelled() { ErrorKind::Interrupted } else { ErrorKind::Other },
                error,
            )
        })
    }
}

impl<T> fmt::Debug for JoinHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<S: 'static> Core<S> {
    /// Runs a task on this core, and returns a handle for its result. Unlike a task from [`spawn`](Self::spawn), it does not delay a
    /// shutdown, so it suits a task that never ends, such as the connection of a database client.
    pub fn spawn_local<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
        JoinHandle(self.local.spawn(task))
    }

    /// Waits for at least this long, counted from the call. Dropping the future releases its timer.
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + use<S> {
        Timer::new(self.local.read_clock() + duration)
    }

    /// Like [`sleep`](Self::sleep), until a [time](Self::now). A loop that adds a period to its last deadline does not drift.
    pub fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + use<S> {
        Timer::new(deadline)
    }

    /// Lets the other tasks and the sockets of this core run. Call it every millisecond or so in a long computation.
    pub async fn yield_now(&self) {
        self.sleep(Duration::ZERO).await;
    }

    /// Awaits a future for at most this long.
    ///
    /// # Errors
    /// Drops the future and fails with `TimedOut` if it has not completed in time.
    pub fn timeout<F: IntoFuture>(
        &self,
        duration: Duration,
        future: F,
    ) -> impl Future<Output = io::Result<F::Output>> + use<S, F> {
        let elapsed = self.sleep(duration);
        async move {
            unless(pin!(elapsed), pin!(future.into_future())).await.ok_or_else(|| ErrorKind::TimedOut.into())
        }
    }

    /// Awaits a future. Drops it and returns `None` if it would have to wait during a shutdown. Use this while waiting for a client's
    /// next request, so that idle clients do not delay the shutdown.
    ///
    /// After `None`, the shutdown waits for the task, even for the main task or a local one. Background tasks are cancelled instead.
    pub async fn until_shutdown<F: IntoFuture>(&self, future: F) -> Option<F::Output> {
        unless(pin!(self.local.wait_for_shutdown()), pin!(future.into_future())).await
    }
}
