//! Starts [tasks](crate::guide::tasks) and blocking closures, with the names of `tokio::task`.
//!
//! The functions panic on a thread that is not a core.

use crate::executor::LocalCore;
pub use crate::executor::join_handle::{JoinError, JoinHandle};
use crate::executor::{Operation, join_handle};
use crate::time::{Duration, sleep};
use machine::CoreId;

/// Runs a task on this core. The task stays there, so it need not be `Send`. It does not delay the end of the program.
#[track_caller]
pub fn spawn<F: Future + 'static>(task: F) -> JoinHandle<F::Output> {
    LocalCore::current().spawn(task)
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
    LocalCore::current()
        .run_on(core, |there| there.queue(Operation::Spawn(completion.into_task(async { start().await }))));
    handle
}

/// Returns the cores of this runtime, for [`spawn_on`].
#[track_caller]
pub fn cores() -> impl Iterator<Item = CoreId> + Clone {
    (0..LocalCore::current().shard.cores).map(CoreId)
}

/// Runs a closure on the [thread pool](crate::guide::blocking), where it may block or compute for a long time.
///
/// While all 64 threads are busy, further closures wait in order. To refuse work under overload instead, use [`Core::blocking`](crate::app::Core::blocking).
#[track_caller]
pub fn spawn_blocking<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> JoinHandle<R> {
    let (completion, handle) = join_handle::channel();
    LocalCore::current().queue_blocking(|| completion.call(work));
    handle
}

/// Lets the other tasks, the sockets and the timers of this core run.
pub async fn yield_now() {
    sleep(Duration::ZERO).await;
}
