//! The steps that every run of tasks on real cores takes.

use super::Runtime;
use crate::executor::{Process, Program};
use reactor::{ExitError, RuntimeConfig, Signals, fatal};

impl<C> Runtime<C> {
    /// Adapts the program to real cores. Returns its process, and the signals that the run must use.
    pub(super) fn prepare_tasks(&mut self) -> Result<(Process, Signals), ExitError>
    where
        C: Program,
    {
        // The threads and programs that a task starts would inherit the one CPU of a pinned core.
        self.settings.pinned &= self.pins_tasks || !self.settings.cores.is_empty();
        self.settings.spins_for_answers = true;
        let (process, signals) = Process::real();
        self.settings.config.setup().process = Some(process.clone());
        C::prepare(&mut self.settings)?;
        Ok((process, signals))
    }

    /// Passes the prepared settings to `run`, which runs the cores. tokio's threads start only after the supervisor has been forked.
    pub(super) fn run_tasks(
        self,
        name: &'static str,
        run: impl FnOnce(RuntimeConfig<C>) -> Result<(), ExitError>,
    ) -> Result<(), ExitError>
    where
        C: Program,
    {
        #[cfg(feature = "tokio-runtime")]
        let run = |settings| crate::executor::tokio_runtime::run_beside(settings, run);
        let (settings, _metrics) = self.prepare(name)?;
        run(settings)
    }
}

/// If a signal has cancelled the main task, ends the process by that signal. A failure other than an unfinished shutdown takes precedence.
pub(super) fn die_if_interrupted(signals: &Signals, ended: &Result<(), ExitError>) {
    if matches!(ended, Ok(()) | Err(ExitError { status: fatal::STATUS_UNFINISHED, .. })) {
        signals.die_if_interrupted();
    }
}
