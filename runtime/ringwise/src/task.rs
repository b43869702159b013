//! Starts [tasks](crate::guide::tasks) and blocking closures, with the names of `tokio::task`.
//!
//! The functions panic on a thread that is not a core.

mod join_set;

use crate::executor::LocalCore;
pub use crate::executor::group::Group;
pub use crate::executor::join_handle::{AbortHandle, JoinError, JoinHandle};
use crate::executor::{Name, Operation, Role, join_handle, unless};
pub use join_set::JoinSet;
use machine::{CoreId, WorkError};
use std::panic::Location;
use std::pin::pin;

/// Runs a task on this core. The task stays there, so it need not be `Send`. It does not delay the end of the program, unless it
/// uses [`delay_shutdown`].
#[track_caller]
pub fn spawn<F: Future + 'static>(task: F) -> JoinHandle<F::Output> {
    LocalCore::current().spawn(task)
}

impl Group {
    /// Like [`spawn`], but the task belongs to this group.
    #[track_caller]
    pub fn spawn<F: Future + 'static>(&self, task: F) -> JoinHandle<F::Output> {
        LocalCore::current().spawn_in(Some(self.clone()), task)
    }
}

/// Calls `start` on any core, and runs its future as a task there. Only the closure and the result must be `Send`.
///
/// # Panics
/// Panics if there is no such [core](cores).
#[track_caller]
pub fn spawn_on<F>(core: CoreId, start: impl FnOnce() -> F + Send + 'static) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + 'static,
{
    let (completion, handle) = join_handle::channel();
    let place = Location::caller();
    LocalCore::current().run_on(core, move |there| {
        let task = completion.into_task(async { start().await });
        there.queue(Operation::Spawn(task.named(Name::SpawnedAt(place))));
    });
    handle
}

/// Returns the cores of this runtime, for [`spawn_on`].
#[track_caller]
pub fn cores() -> impl Iterator<Item = CoreId> + Clone {
    (0..LocalCore::current().shard.cores).map(CoreId)
}

/// Returns the core of the calling task.
#[must_use]
#[track_caller]
pub fn current_core() -> CoreId {
    LocalCore::current().shard.core
}

/// Returns 64 pseudo-random bits, which a simulation derives from its seed. They are predictable from earlier results, so do not use
/// them for secrets.
#[must_use]
#[track_caller]
pub fn random() -> u64 {
    LocalCore::current().rng.borrow_mut().next_u64()
}

/// Runs a closure on the [thread pool](crate::guide::blocking), where it may block or compute for a long time.
///
/// While all 64 threads are busy, further closures wait in order. [Abort](JoinHandle::abort) those that you no longer need, because
/// dropping the handle leaves a closure in the queue. To refuse work under overload instead, use [`try_spawn_blocking`].
#[track_caller]
pub fn spawn_blocking<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> JoinHandle<R> {
    LocalCore::current().spawn_blocking(work)
}

/// Like [`spawn_blocking`], but refuses work under overload. Dropping the future does not cancel the closure.
///
/// # Errors
/// Fails if too much work is pending, or if the closure panics.
#[track_caller]
pub fn try_spawn_blocking<R, F>(work: F) -> impl Future<Output = Result<R, WorkError>> + use<R, F>
where
    F: FnOnce() -> R + Send + 'static,
    R: Send + 'static,
{
    LocalCore::current().try_blocking(work)
}

/// Makes a shutdown wait for a future, from this call until the future ends or is dropped. The wait ends at the
/// [shutdown timeout](crate::Runtime::shutdown_timeout).
///
/// ```
/// use ringwise::task::{delay_shutdown, spawn, yield_now};
///
/// let (sender, saved) = std::sync::mpsc::channel();
/// let save = async move { sender.send(yield_now().await) };
/// ringwise::block_on(async { drop(spawn(delay_shutdown(save))) }).unwrap();
/// assert!(saved.try_recv().is_ok());
/// ```
#[track_caller]
pub fn delay_shutdown<F: IntoFuture>(future: F) -> impl Future<Output = F::Output> {
    let (guard, dropped) = join_handle::channel::<()>();
    LocalCore::current().start(Role::Work, Name::SPAWNED, async { drop(dropped.await) });
    async move {
        let _guard = guard;
        future.await
    }
}

/// Awaits a future. Drops it and returns `None` if it would have to wait during a [shutdown](crate::signal). Use this while waiting for
/// a client's next request, so that idle clients do not delay the shutdown.
///
/// After `None`, the shutdown waits for the calling task. The background tasks of an app are cancelled instead.
pub async fn until_shutdown<F: IntoFuture>(future: F) -> Option<F::Output> {
    unless(pin!(LocalCore::current().wait_for_shutdown()), pin!(future.into_future())).await
}

/// Lets the other ready tasks of this core run. Its sockets and timers are served after at most 10 µs of tasks that yield, but not
/// necessarily before this call returns.
#[inline]
pub fn yield_now() -> impl Future<Output = ()> {
    crate::executor::yield_now()
}
