//! Startup, reload, upgrade and shutdown. The main thread waits for signals and for reports from the cores, and sends
//! commands to the cores.

pub(crate) mod commands;
mod core_commands;
pub mod fatal;
pub(crate) mod hangup;
pub(crate) mod init;
pub(crate) mod main_thread;
pub(crate) mod owner;
pub(crate) mod postponement;
pub(crate) mod restart;
mod shutdown;
pub(crate) mod signals;

use machine::Instant;

/// The lifecycle state of one core, and its service's pending requests to the main thread.
#[derive(Default)]
pub(crate) struct CoreLifecycle {
    phase: Phase,
    /// When the termination signal arrived, if the service delays its shutdown.
    terminated_at: Option<Instant>,
    work: Work,
    exit: Exit,
    pub(crate) exported_state: Option<Vec<u8>>,
    pub(crate) wants_shutdown: bool,
    pub(crate) wants_reload: bool,
    /// The number of reloads that this core has requested from the main thread, and whose outcome has not arrived.
    pub(crate) reloads_in_progress: usize,
    pub(crate) failure: Option<String>,
    pub(crate) restart_reason: Option<String>,
    is_supervisor_loss_reported: bool,
    is_start_reported: bool,
}

#[derive(Default)]
enum Phase {
    #[default]
    Running,
    /// The core has cancelled its accept requests and waits for them to end. They may still deliver connections. The
    /// core also waits for newly accepted TLS clients to send their first request, but only until the given time.
    StoppingAccept(Instant),
    NotAccepting,
    ShuttingDown(Shutdown),
}

struct Shutdown {
    by: Instant,
    began_at: Instant,
    /// When to check next whether all output has been delivered.
    check_at: Instant,
}

/// Whether the service has called `shutdown_complete`, and whether the core has reported that to the main thread.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Work {
    #[default]
    Unfinished,
    Complete,
    Reported,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Exit {
    #[default]
    No,
    /// This turn is the last.
    Stopping,
    /// This turn is the last, and unsent output is discarded.
    Abandoning,
    /// The core is closing its remaining connections, with a FIN instead of a reset.
    Ending,
}

impl CoreLifecycle {
    pub(crate) fn complete(&mut self) {
        if self.work == Work::Unfinished {
            self.work = Work::Complete;
        }
    }

    pub(crate) fn is_stopping_accept(&self) -> bool {
        matches!(self.phase, Phase::StoppingAccept(_))
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        matches!(self.phase, Phase::ShuttingDown(_))
    }

    /// Whether the core should stop running turns.
    pub(crate) fn is_stopping(&self) -> bool {
        self.exit != Exit::No
    }

    /// Whether the core is exiting and closing all its connections.
    pub(crate) fn is_ending(&self) -> bool {
        self.exit == Exit::Ending
    }

    /// Whether the service can no longer handle a new connection.
    pub(crate) fn is_finished(&self) -> bool {
        self.work != Work::Unfinished || self.is_ending()
    }
}
