//! Runs a future from synchronous code.

use super::{APP, Runtime, die_if_interrupted};
use crate::app::{App, AppService, Core};
use crate::join_handle;
use machine::Service;
use reactor::{ExitError, Signals, fatal};
use std::panic::resume_unwind;

/// Starts a core for each CPU, runs a future on the calling thread, and returns its output. See the [guide](crate::guide::tasks).
///
/// The calling thread is core 0, so the future may borrow variables, and need not be `Send`. When it ends, the other tasks are dropped.
/// The call then waits for blocking closures, and for at most 10 s for unsent output. It sets no panic hook, logger or signal handler.
/// If the program requests a [graceful shutdown on signals](crate::signal::shutdown), and that cancels the future, the process dies.
///
/// ```
/// let words = ["one", "two"];
/// let count = ringwise::block_on(async { words.len() + ringwise::spawn(async { 1 }).await.unwrap() });
/// assert_eq!(count, Ok(3));
/// ```
///
/// # Errors
/// Fails if the runtime cannot start or continue, or if the caller is a task.
///
/// # Panics
/// Passes on a panic of the future.
pub fn block_on<F: IntoFuture>(future: F) -> Result<F::Output, ExitError> {
    Runtime::new(App::new()).block_on(future)
}

impl<S: 'static> Runtime<App<S>> {
    /// Like [`block_on()`], with this runtime's settings. The app serves its clients until the future ends, and then shuts down gracefully.
    /// A [hot upgrade](Self::hot_upgrade) that cancels the future results in an error with status 6.
    pub fn block_on<F: IntoFuture>(mut self, future: F) -> Result<F::Output, ExitError> {
        if Core::try_current().is_some() {
            return Err(ExitError::misuse("a task cannot call `block_on`: await the future instead"));
        }
        crate::logger::enable_fallback();
        let (completion, handle) = join_handle::channel();
        let (process, signals) = self.prepare_app()?;
        process.keep_default_actions();
        // This task never counts as successful, because only the caller can judge its output.
        process.add_mains(1);
        let ended = reactor::lend(completion.run(Box::pin(future.into_future())), |main| {
            self.settings.config = self.settings.config.with_main_future(main);
            #[cfg(feature = "raft")]
            if self.settings.config.is_replicated() {
                return self.run_here::<crate::app::ReplicatedService<S>>(&signals, super::REPLICATED_APP);
            }
            self.run_here::<AppService<S>>(&signals, APP)
        });
        match handle.take_result() {
            Some(Ok(output)) => ended.map(|()| output),
            Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
            Some(Err(_)) | None => Err(end_without_output(&signals, ended)),
        }
    }

    fn run_here<T: Service<Config = App<S>>>(
        self,
        signals: &Signals,
        kind: &'static str,
    ) -> Result<(), ExitError> {
        let name = self.name.unwrap_or(kind);
        self.run_app(name, |settings| reactor::run_here::<T>(signals.clone(), settings))
    }
}

/// Ends the process if a signal has cancelled the future. Otherwise, returns the reason why the future has not ended.
fn end_without_output(signals: &Signals, ended: Result<(), ExitError>) -> ExitError {
    die_if_interrupted(signals, &ended);
    let cause = if signals.has_unfinished_job() { "a shutdown" } else { "a hot upgrade" };
    ended.err().unwrap_or_else(|| ExitError {
        status: fatal::STATUS_UNFINISHED,
        sentence: format!("{cause} has cancelled the main task"),
    })
}
