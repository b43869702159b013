//! The older forms of [`task`] and [`time`](crate::time).

use crate::app::failures::log_task_error;
use crate::app::{Core, HttpError};
use crate::executor::{Name, Role, Timer, unless};
use crate::task;
use machine::{Instant, WorkError};
use std::fmt;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

/// The older form of [`task::JoinHandle`], whose error is an `io::Error`.
pub struct JoinHandle<T>(pub(in crate::app) task::JoinHandle<T>);

impl<T> JoinHandle<T> {
    /// See [`task::JoinHandle::abort`].
    pub fn abort(&self) {
        self.0.abort();
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = io::Result<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map_err(|error| {
            let kind = if error.is_cancelled() { ErrorKind::Interrupted } else { ErrorKind::Other };
            io::Error::new(kind, error)
        })
    }
}

impl<T> fmt::Debug for JoinHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The older forms of [`task`] and [`time`](crate::time).
impl<S: 'static> Core<S> {
    /// Like [`task::spawn`] with [`task::delay_shutdown`]. If the task returns an error, the error is logged.
    #[track_caller]
    pub fn spawn(&self, task: impl Future<Output = Result<(), HttpError>> + 'static) {
        let task = Box::pin(task);
        self.local.start_child(Role::Work, Name::of_caller(), async {
            task.await.unwrap_or_else(|error| log_task_error(&Name::SPAWNED, &error));
        });
    }

    /// See [`task::spawn`].
    #[track_caller]
    pub fn spawn_local<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
        JoinHandle(self.local.spawn(task))
    }

    /// See [`task::try_spawn_blocking`].
    pub fn blocking<R, F>(&self, work: F) -> impl Future<Output = Result<R, WorkError>> + use<S, R, F>
    where
        F: FnOnce() -> R + Send + 'static,
        R: Send + 'static,
    {
        self.local.try_blocking(work)
    }

    /// See [`task::random`]. Use [`token`](Self::token) for secrets.
    #[must_use]
    pub fn random(&self) -> u64 {
        self.local.rng.borrow_mut().next_u64()
    }

    /// See [`task::yield_now`].
    pub async fn yield_now(&self) {
        task::yield_now().await;
    }

    /// See [`task::until_shutdown`].
    pub async fn until_shutdown<F: IntoFuture>(&self, future: F) -> Option<F::Output> {
        task::until_shutdown(future).await
    }

    /// See [`time::sleep`](crate::time::sleep()).
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + use<S> {
        Timer::new(self.local.read_clock() + duration)
    }

    /// Like [`time::sleep_until`](crate::time::sleep_until), for a [time of the core](Self::now).
    pub fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + use<S> {
        Timer::new(deadline)
    }

    /// Like [`time::timeout`](crate::time::timeout()), but fails with `TimedOut`.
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
}
