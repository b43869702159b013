//! Signal handling. One [handler] counts the signals of the process, and each run watches those counts through its [`Signals`].
//!
//! A run of the library blocks no signal, and releases its signals when it ends. The functions in this file are for programs that use the
//! reactor directly. Their runs share one `Signals` that is never released, so a signal between two runs is not lost. Their threads also
//! block the signals, so that no system call is interrupted.

mod handler;
mod mask;
mod run_signals;

/// The numbers of the signals that the library names.
pub mod signal_numbers {
    pub use libc::{
        SIGALRM, SIGCHLD, SIGCONT, SIGHUP, SIGINT, SIGIO, SIGPIPE, SIGQUIT, SIGTERM, SIGURG, SIGUSR1,
        SIGUSR2, SIGWINCH,
    };
}

pub use handler::check_catchable;
pub use run_signals::Signals;

use super::fatal::ExitError;
use crate::syscall::check;
use libc::{SIGINT, SIGTERM};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, OnceLock};

/// The signals that the program's threads block.
static BLOCKED: OnceLock<Vec<i32>> = OnceLock::new();
/// Whether [`terminate`] has sent SIGTERM to this process.
static HAS_SIGNALLED_ITSELF: AtomicBool = AtomicBool::new(false);

/// Whether SIGTERM or SIGINT has arrived since this process first called [`run`](crate::run()). A program that calls
/// `run` several times should not call it again once this is true.
#[must_use]
pub fn shutdown_requested() -> bool {
    handler::arrivals(SIGTERM) + handler::arrivals(SIGINT) > 0
}

/// Whether SIGINT has arrived since this process first called [`run`](crate::run()).
#[must_use]
pub fn was_interrupted() -> bool {
    handler::arrivals(SIGINT) > 0
}

/// Returns the signals that all runs of the program share: SIGTERM, SIGINT and the `optional` ones of the first call. That call blocks
/// them in this thread and in all threads that it spawns later, and ignores SIGPIPE.
pub(crate) fn of_program(optional: &[i32]) -> Result<&'static Signals, ExitError> {
    static SIGNALS: LazyLock<Signals> = LazyLock::new(|| Signals::new(|_| {}));
    SIGNALS.obey(BLOCKED.get_or_init(|| {
        let signals = [&[SIGTERM, SIGINT], optional].concat();
        mask::block(&signals);
        // SAFETY: the call takes only integers.
        unsafe { libc::signal(libc::SIGPIPE, libc::SIG_IGN) };
        signals
    }))?;
    Ok(&SIGNALS)
}

/// Calls `work` with the runtime's signals unblocked in this thread, so that the programs and threads that it starts do not inherit them
/// as blocked. Signals that the program has blocked for its own use stay blocked. `work` must not panic.
pub(crate) fn with_signals_unblocked<T>(work: impl FnOnce() -> T) -> T {
    let Some(blocked) = BLOCKED.get() else { return work() };
    mask::unblock(blocked);
    let result = work();
    mask::block(blocked);
    result
}

/// Sets up signal handling, calls `begin`, and waits for SIGTERM or SIGINT. This is for programs that run no cores.
/// Both signals are blocked in threads that `begin` spawns.
///
/// # Errors
/// Fails if the signal thread cannot be spawned.
pub fn wait_for_shutdown(begin: impl FnOnce()) -> Result<(), ExitError> {
    let signals = of_program(&[])?;
    begin();
    let _ = signals.commands().recv();
    Ok(())
}

/// Starts a graceful shutdown of all cores, as SIGTERM does. Does nothing if this function has been called before, or
/// if SIGTERM or SIGINT has already arrived. This call does not count towards the two signals that end the process at once.
pub fn terminate() {
    if shutdown_requested() || HAS_SIGNALLED_ITSELF.swap(true, Ordering::SeqCst) {
        return;
    }
    let _ = raise(SIGTERM);
}

pub(super) fn has_signalled_itself() -> bool {
    HAS_SIGNALLED_ITSELF.load(Ordering::SeqCst)
}

/// Sends a signal to this process.
///
/// # Errors
/// Fails if the number is no signal.
pub fn raise(signal: i32) -> io::Result<()> {
    // SAFETY: both calls take only integers.
    check(unsafe { libc::kill(libc::getpid(), signal) }).map(drop)
}
