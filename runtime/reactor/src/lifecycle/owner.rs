//! Decides how a run treats the signals and panics of its process.

use super::fatal::{ExitError, ExitOnPanic};
use super::restart::has_just_restarted;
use super::signals::{self, Signals};
use crate::config::RuntimeConfig;
use std::sync::LazyLock;

/// The first run erases the sign of a restart, but may leave signals blocked for a later run.
static HAS_RESTARTED: LazyLock<bool> = LazyLock::new(has_just_restarted);

/// The kind of caller that has started a run. The `Signals` of a variant are released when the value is dropped.
pub enum Owner {
    /// A program that uses the reactor directly. The runtime keeps the signals until the process ends.
    Program,
    /// A server of the library, which shuts down on SIGTERM and SIGINT. A panic of the runtime ends the process.
    Server(Signals),
    /// Like `Server`, but the panic of a core is returned as an error.
    FallibleServer(Signals),
    /// The library's `block_on`, which runs core 0 on its own thread and catches signals only on request. The
    /// panic of a core is returned as an error.
    BlockOn(Signals),
}

impl Owner {
    /// Catches the signals that the run needs from its start.
    pub(crate) fn catch_signals<C>(&self, config: &RuntimeConfig<C>) -> Result<&Signals, ExitError> {
        let can_reload = config.reload.is_some() || config.listen.has_certificate_files();
        let reload = can_reload.then_some(libc::SIGHUP);
        let optional: Vec<_> =
            reload.into_iter().chain(config.hot_upgrade.then_some(libc::SIGUSR2)).collect();
        let Some(signals) = self.own_signals() else {
            let signals = signals::of_program(&optional)?;
            return signals.survive_disconnections(config.ends_on_hangup).map(|()| signals);
        };
        signals.obey(&optional)?;
        if !matches!(self, Self::BlockOn(_)) {
            signals.shut_down_on_termination()?;
            signals.survive_disconnections(config.ends_on_hangup)?;
        }
        if config.handover.is_some() || *HAS_RESTARTED {
            // A `block_on` may precede the server for which these signals are pending.
            let may_precede_server = matches!(self, Self::BlockOn(_)) && config.handover.is_none();
            Signals::unblock_inherited(if may_precede_server {
                &optional
            } else {
                &[libc::SIGHUP, libc::SIGUSR2]
            });
        }
        Ok(signals)
    }

    /// Returns a function that creates the guard for a core or for the main thread.
    pub(crate) fn panic_guard(&self) -> fn() -> Option<ExitOnPanic> {
        match self {
            Self::Server(_) => || Some(ExitOnPanic::default()),
            Self::Program | Self::FallibleServer(_) | Self::BlockOn(_) => || None,
        }
    }

    fn own_signals(&self) -> Option<&Signals> {
        match self {
            Self::Program => None,
            Self::Server(signals) | Self::FallibleServer(signals) | Self::BlockOn(signals) => Some(signals),
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        if let Some(signals) = self.own_signals() {
            signals.release();
        }
    }
}
