//! Listeners for any Unix signal.

use crate::executor::{Effect, LocalCore, Operation, Process};
use machine::id::Key;
use reactor::signal_numbers;
use std::ffi::c_int;
use std::future::poll_fn;
use std::task::{Context, Poll};
use std::{fmt, io};

/// Returns a listener that receives this kind of signal from now on. All listeners on all cores receive each signal.
///
/// The signal loses its default action until the runtime ends, even if the listener is dropped.
///
/// ```no_run
/// use ringwise::signal::unix::{SignalKind, signal};
///
/// #[ringwise::main]
/// async fn main() -> std::io::Result<()> {
///     let mut hangups = signal(SignalKind::hangup())?;
///     while hangups.recv().await.is_some() {
///         println!("reloading");
///     }
///     Ok(())
/// }
/// ```
///
/// # Errors
/// Fails for SIGKILL, SIGSTOP, the signals of hardware faults and invalid numbers, or if no thread can be started.
///
/// # Panics
/// Panics outside a task.
#[track_caller]
pub fn signal(kind: SignalKind) -> io::Result<Signal> {
    let process = LocalCore::current().process.clone();
    Ok(Signal { key: process.add_listener(kind.0)?, process, kind })
}

/// Sends a signal to this process. In a simulation, it goes to the task's node, and the test fails if the signal would kill the process.
///
/// # Errors
/// Fails for the signals that [`signal`] refuses.
///
/// # Panics
/// Panics outside a task.
#[track_caller]
pub fn raise(kind: SignalKind) -> io::Result<()> {
    reactor::check_catchable(kind.0)?;
    let core = LocalCore::current();
    if !core.is_simulated {
        return reactor::raise(kind.0);
    }
    match core.process.deliver(kind.0) {
        Effect::None => {}
        Effect::ShutDown => core.queue(Operation::ShutDown),
        Effect::Kill => core.queue(Operation::Fail(format!("signal {} has killed the process", kind.0))),
    }
    Ok(())
}

/// A listener from [`signal`]. Signals that arrive between two calls of [`recv`](Self::recv) count as one.
#[must_use = "a listener does nothing unless it is polled"]
pub struct Signal {
    process: Process,
    key: Key,
    kind: SignalKind,
}

impl Signal {
    /// Waits for the next signal. It never returns `None`. Dropping the future loses no signal.
    ///
    /// If the signal begins a [graceful shutdown](crate::signal), that shutdown waits for the calling task.
    pub async fn recv(&mut self) -> Option<()> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    /// Polls for the next signal, as [`recv`](Self::recv) does. Only the waker of the latest call is woken.
    pub fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<()>> {
        let earlier = self.process.received_termination();
        let poll = self.process.poll_listener(self.key, cx);
        if matches!(self.kind.0, signal_numbers::SIGTERM | signal_numbers::SIGINT)
            && let Some(core) = LocalCore::try_current()
        {
            core.shutdown_watchers.record_listener_poll(self.kind.0, poll, earlier);
        }
        poll.map(|_| Some(()))
    }
}

impl Drop for Signal {
    fn drop(&mut self) {
        self.process.remove_listener(self.key);
    }
}

impl fmt::Debug for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signal").finish_non_exhaustive()
    }
}

/// The number of a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SignalKind(c_int);

impl SignalKind {
    /// The signal with this number, such as `libc::SIGXCPU`.
    #[must_use]
    pub const fn from_raw(number: c_int) -> Self {
        Self(number)
    }

    /// Returns the signal's number.
    #[must_use]
    pub const fn as_raw_value(&self) -> c_int {
        self.0
    }

    /// SIGALRM: a timer from `alarm` has expired.
    #[must_use]
    pub const fn alarm() -> Self {
        Self(signal_numbers::SIGALRM)
    }

    /// SIGCHLD: the status of a child process has changed.
    #[must_use]
    pub const fn child() -> Self {
        Self(signal_numbers::SIGCHLD)
    }

    /// SIGHUP: the terminal has closed, or the operator requests a reload.
    #[must_use]
    pub const fn hangup() -> Self {
        Self(signal_numbers::SIGHUP)
    }

    /// SIGINT: the user has pressed Ctrl-C.
    #[must_use]
    pub const fn interrupt() -> Self {
        Self(signal_numbers::SIGINT)
    }

    /// SIGIO: a file descriptor is ready.
    #[must_use]
    pub const fn io() -> Self {
        Self(signal_numbers::SIGIO)
    }

    /// SIGPIPE: the process has written to a pipe without a reader.
    #[must_use]
    pub const fn pipe() -> Self {
        Self(signal_numbers::SIGPIPE)
    }

    /// SIGQUIT: the user requests an exit with a core dump.
    #[must_use]
    pub const fn quit() -> Self {
        Self(signal_numbers::SIGQUIT)
    }

    /// SIGTERM: the process should shut down.
    #[must_use]
    pub const fn terminate() -> Self {
        Self(signal_numbers::SIGTERM)
    }

    /// SIGUSR1: the program defines its meaning.
    #[must_use]
    pub const fn user_defined1() -> Self {
        Self(signal_numbers::SIGUSR1)
    }

    /// SIGUSR2: the program defines its meaning, unless it has enabled [hot upgrades](crate::Runtime::hot_upgrade).
    #[must_use]
    pub const fn user_defined2() -> Self {
        Self(signal_numbers::SIGUSR2)
    }

    /// SIGWINCH: the size of the terminal has changed.
    #[must_use]
    pub const fn window_change() -> Self {
        Self(signal_numbers::SIGWINCH)
    }
}

impl From<c_int> for SignalKind {
    fn from(number: c_int) -> Self {
        Self(number)
    }
}

impl From<SignalKind> for c_int {
    fn from(kind: SignalKind) -> Self {
        kind.0
    }
}
