//! Runs a future as the main task, with the calling thread as core 0.

use super::Runtime;
use super::tasks::die_if_interrupted;
use crate::executor::service::TaskService;
use crate::executor::{LocalCore, Program, join_handle, main_task};
use machine::Service;
use reactor::{ExitError, Owner, Signals, fatal};
use std::panic::resume_unwind;

/// The service that runs a plain future on real cores.
#[cfg(feature = "http")]
pub(super) type MainService = TaskService<crate::app::OnDemand>;
#[cfg(not(feature = "http"))]
pub(super) type MainService = TaskService;
/// The service of a simulated test. With the feature `http`, it is an app without routes, so that the test can use tables.
#[cfg(feature = "http")]
pub(crate) type PlainService = crate::app::AppService;
#[cfg(not(feature = "http"))]
pub(crate) type PlainService = TaskService;
pub(crate) type PlainConfig = <PlainService as Service>::Config;

impl<C> Runtime<C> {
    /// Runs the future as the main task of the service `T`, whose default name is `kind`.
    pub(super) fn block_on_as<T: Service<Config = C>, F: IntoFuture>(
        mut self,
        kind: &'static str,
        future: F,
    ) -> Result<F::Output, ExitError>
    where
        C: Program,
    {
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
            self.run_tasks(name, |settings| {
                reactor::run_for::<T, ()>(Owner::BlockOn(signals.clone()), settings, drop).map(drop)
            })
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
