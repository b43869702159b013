//! Runs a future from synchronous code.

use super::tasks::die_if_interrupted;
use super::{APP, Runtime};
use crate::executor::{LocalCore, Program, join_handle, main_task};
use machine::Service;
use reactor::{ExitError, Signals, fatal};
use std::panic::resume_unwind;

/// The service that runs a plain future. With the feature `http`, it is an app without routes, so that every task can use `app::Core`.
#[cfg(feature = "http")]
pub(crate) type PlainService = crate::app::AppService;
#[cfg(not(feature = "http"))]
pub(crate) type PlainService = crate::executor::service::TaskService;
pub(crate) type PlainConfig = <PlainService as Service>::Config;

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
    Runtime::new(PlainConfig::default()).block_on_plain(future)
}

impl Runtime<PlainConfig> {
    pub(crate) fn block_on_plain<F: IntoFuture>(self, future: F) -> Result<F::Output, ExitError> {
        self.block_on_as::<PlainService, F>(APP, future)
    }
}

#[expect(private_bounds, reason = "all methods are private")]
impl<C: Program> Runtime<C> {
    /// Runs the future as the main task of the service `T`, whose default name is `kind`.
    pub(super) fn block_on_as<T: Service<Config = C>, F: IntoFuture>(
        mut self,
        kind: &'static str,
        future: F,
    ) -> Result<F::Output, ExitError> {
        if LocalCore::try_current().is_some() {
            return Err(ExitError::misuse("a task cannot call `block_on`: await the future instead"));
        }
        crate::logger::enable_fallback();
        let (completion, handle) = join_handle::channel();
        let (process, signals) = self.prepare_tasks()?;
        process.keep_default_actions();
        // This task never counts as successful, because only the caller can judge its output.
        process.add_mains(1);
        let ended = reactor::lend(completion.run(future.into_future()), |main| {
            let is_alone = !self.settings.config.starts_tasks();
            main_task::set(self.settings.config.setup(), main, is_alone);
            let name = self.name.unwrap_or(kind);
            self.run_tasks(name, |settings| reactor::run_here::<T>(signals.clone(), settings))
        });
        match handle.take_result() {
            Some(Ok(output)) => ended.map(|()| output),
            Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
            Some(Err(_)) | None => Err(end_without_output(&signals, ended)),
        }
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
