//! Signals: blocked for every thread, and read by one of their own.

use super::fatal::ExitError;
use flume::Receiver;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

/// SIGTERM and SIGINT, and for programs that handle them SIGHUP and SIGUSR2. The first [`run`](crate::run()) of a process starts
/// the thread that reads them, and all later ones share it: with one for each, a signal would go to any of them, also to one
/// whose run is over.
static ARRIVED: Mutex<Option<Receiver<i32>>> = Mutex::new(None);
static IS_SHUTDOWN_REQUESTED: AtomicBool = AtomicBool::new(false);

/// Whether SIGTERM or SIGINT came since the first run of this process: a program that runs several ends with the one at hand.
#[must_use]
pub fn shutdown_requested() -> bool {
    IS_SHUTDOWN_REQUESTED.load(Ordering::Relaxed)
}

/// Blocks signals for this thread and all it starts, and ignores SIGPIPE. Which they are is the first caller's choice.
pub(crate) fn block(with_reload: bool, with_upgrade: bool) -> Result<Receiver<i32>, ExitError> {
    let mut shared = ARRIVED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(arrived) = &*shared {
        return Ok(arrived.clone());
    }
    // SAFETY: sets are initialised before use; masks and dispositions are the process's own.
    let set = unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, libc::SIGTERM);
        libc::sigaddset(&raw mut set, libc::SIGINT);
        if with_reload {
            libc::sigaddset(&raw mut set, libc::SIGHUP);
        }
        if with_upgrade {
            libc::sigaddset(&raw mut set, libc::SIGUSR2);
        }
        libc::pthread_sigmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut());
        libc::signal(libc::SIGPIPE, libc::SIG_IGN);
        set
    };
    let (sender, arrived) = flume::unbounded();
    let wait = move || {
        let mut signal = 0;
        // SAFETY: waits for the set above; the number is written to a word of ours.
        while unsafe { libc::sigwait(&raw const set, &raw mut signal) } == 0 {
            let is_shutdown = matches!(signal, libc::SIGTERM | libc::SIGINT);
            IS_SHUTDOWN_REQUESTED.fetch_or(is_shutdown, Ordering::Relaxed);
            if sender.send(signal).is_err() {
                return;
            }
        }
    };
    let thread = std::thread::Builder::new().name("signals".into()).spawn(wait);
    thread.map_err(|error| ExitError::machine(format!("no thread for signals: {error}")))?;
    *shared = Some(arrived.clone());
    Ok(arrived)
}

/// Calls `begin` when signals are waited for, and returns when SIGTERM or SIGINT has come: for a program that serves without
/// cores of its own. Threads that `begin` starts are ended by neither.
///
/// # Errors
/// A sentence, when there is no thread for signals.
pub fn wait_for_shutdown(begin: impl FnOnce()) -> Result<(), ExitError> {
    let signals = block(false, false)?;
    begin();
    let _ = signals.recv();
    Ok(())
}

/// Does what SIGTERM does, from a thread of this program: every core shuts down. It does nothing if a shutdown has begun.
pub fn terminate() {
    static HAS_BEGUN: AtomicBool = AtomicBool::new(false);
    // A second signal ends the process at once, whatever it is writing.
    if shutdown_requested() || HAS_BEGUN.swap(true, Ordering::Relaxed) {
        return;
    }
    // SAFETY: plain numbers; the signal is this process's own, blocked everywhere and waited for since it runs.
    unsafe { libc::kill(libc::getpid(), libc::SIGTERM) };
}
