//! Signals, and the shutdown of the runtime.
//!
//! | entry point | SIGTERM and Ctrl-C |
//! |---|---|
//! | `block_on`, `#[ringwise::main]`, tests | They kill the process. If a task has listened for the signal, only the listeners receive it, as with tokio. |
//! | the same, once a task has awaited [`shutdown`] | The first signal reaches the listeners and begins a graceful shutdown. The second one ends the process. |
//! | [`Runtime::serve`](crate::Runtime::serve) | As in the previous row, from the start. |
//!
//! The shutdown waits for each task that listens for its signal, and then also for the main task. A task that goes on to wait for a
//! second signal ends with the main task; without a main task, it has until the timeout. The [guide](crate::guide::deploying)
//! describes exit statuses and the handlers of other crates.

#[cfg(feature = "http")]
pub(crate) mod simulated;
pub mod unix;

#[cfg(feature = "http")]
pub use simulated::SimSignals;

use crate::executor::LocalCore;
use crate::time::Instant;
use std::io;
use unix::SignalKind;

/// Waits for Ctrl-C (SIGINT). From the first poll until the runtime ends, that signal no longer kills the process.
///
/// # Errors
/// Fails if no thread can be started.
pub async fn ctrl_c() -> io::Result<()> {
    unix::signal(SignalKind::interrupt())?.recv().await;
    Ok(())
}

/// Waits until a graceful shutdown has begun, and returns its deadline. The shutdown waits until then for each task that has
/// ever polled this future, even if the task is busy in another branch of a `select!`.
///
/// From the first poll on, SIGTERM and Ctrl-C begin that shutdown. The shutdown cancels a main task that does not await it too, and the
/// process then dies of the signal.
pub async fn shutdown() -> Instant {
    LocalCore::current().process.shut_down_on_termination();
    LocalCore::current().shutdown_watchers.record_shutdown_poll();
    Instant::from_core(LocalCore::current().shutdown_began().await)
}
