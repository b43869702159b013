//! Tasks whose results can be awaited, and futures that end early.

use super::handle::Core;
use crate::join_handle;
use std::fmt;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

/// The result of a task from [`Core::spawn_local`]. It is an error if the task has panicked or was aborted. Dropping the handle leaves
/// the task running.
pub struct JoinHandle<T>(join_handle::JoinHandle<T>);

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
        let (completion, handle) = join_handle::channel();
        self.start_task(completion.run(Box::pin(task)));
        JoinHandle(handle)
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
        unless(pin!(self.shutdown_signal().wait()), pin!(future.into_future())).await
    }
}

/// Returns the output of `future`, or `None` if `interruption` completes while `future` waits.
pub(crate) fn unless<F: Future>(
    mut interruption: Pin<&mut impl Future<Output = ()>>,
    mut future: Pin<&mut F>,
) -> impl Future<Output = Option<F::Output>> {
    poll_fn(move |cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => interruption.as_mut().poll(cx).map(|()| None),
    })
}
