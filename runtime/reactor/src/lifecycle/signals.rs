//! Signal handling. The runtime's threads block the signals, and a dedicated thread waits for them.
//!
//! Blocking work runs with the signals unblocked, because the programs that it starts inherit its signal mask. If a signal reaches a
//! thread that has not blocked it, a handler forwards it to the signal thread.

use super::fatal::ExitError;
use super::init::Duplicates;
use flume::Receiver;
use std::os::unix::thread::JoinHandleExt as _;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Mutex, Once, OnceLock, PoisonError};
use std::thread::JoinHandle;

/// Receives SIGTERM and SIGINT, and SIGHUP and SIGUSR2 if the program handles them. The first [`run`](crate::run())
/// starts the signal thread, and later runs share it. If each run had its own signal thread, a signal could go to the
/// thread of a run that has already ended.
static ARRIVED: Mutex<Option<Receiver<i32>>> = Mutex::new(None);
static IS_SHUTDOWN_REQUESTED: AtomicBool = AtomicBool::new(false);
/// The handle of the signal thread. To stop the thread, take this handle and then send [`WAKE_UP`] to the thread.
static THREAD: Mutex<Option<JoinHandle<()>>> = Mutex::new(None);
/// The kernel's ID of the signal thread, or 0 while that thread does not wait for signals.
static THREAD_ID: AtomicI32 = AtomicI32::new(0);
/// The signals that the signal thread waits for.
static HANDLED: OnceLock<libc::sigset_t> = OnceLock::new();
/// The signal that wakes the signal thread. A SIGURG from another process has no effect here. That matches the default
/// behaviour, which is to ignore SIGURG.
const WAKE_UP: i32 = libc::SIGURG;

/// Whether SIGTERM or SIGINT has arrived since this process first called [`run`](crate::run()). A program that calls
/// `run` several times should not call it again once this is true.
#[must_use]
pub fn shutdown_requested() -> bool {
    IS_SHUTDOWN_REQUESTED.load(Ordering::Relaxed)
}

/// Blocks the handled signals in this thread and in all threads that it spawns later, and ignores SIGPIPE. The first
/// call determines which signals are handled.
pub(crate) fn block(with_reload: bool, with_upgrade: bool) -> Result<Receiver<i32>, ExitError> {
    let mut shared = ARRIVED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(arrived) = &*shared {
        return Ok(arrived.clone());
    }
    // SAFETY: the signal set is initialised before use, and the calls change only this process's signal mask and dispositions.
    let set = unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, libc::SIGTERM);
        libc::sigaddset(&raw mut set, libc::SIGINT);
        libc::sigaddset(&raw mut set, WAKE_UP);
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
    HANDLED.get_or_init(|| set);
    let (sender, arrived) = flume::unbounded();
    let wait = move || {
        // SAFETY: `gettid` has no preconditions.
        THREAD_ID.store(unsafe { libc::gettid() }, Ordering::Relaxed);
        let mut shutdowns = Duplicates::default();
        loop {
            // SAFETY: `set` is initialised, and an all-zero `siginfo_t` is valid.
            let (signal, info) = unsafe {
                let mut info: libc::siginfo_t = std::mem::zeroed();
                (libc::sigwaitinfo(&raw const set, &raw mut info), info)
            };
            // The call fails only if it is interrupted.
            if signal == WAKE_UP || signal == -1 {
                if THREAD.lock().unwrap_or_else(PoisonError::into_inner).is_none() {
                    return;
                }
                continue;
            }
            let is_shutdown = matches!(signal, libc::SIGTERM | libc::SIGINT);
            if is_shutdown && shutdowns.record(&info) {
                continue;
            }
            IS_SHUTDOWN_REQUESTED.fetch_or(is_shutdown, Ordering::Relaxed);
            if sender.send(signal).is_err() {
                return;
            }
        }
    };
    let mut handle = THREAD.lock().unwrap_or_else(PoisonError::into_inner);
    let thread = std::thread::Builder::new().name("signals".into()).spawn(wait);
    *handle =
        Some(thread.map_err(|error| ExitError::machine(format!("cannot start the signal thread: {error}")))?);
    *shared = Some(arrived.clone());
    Ok(arrived)
}

/// Redirects the runtime's signals away from threads that were started before the runtime. Such threads have not
/// blocked the signals, so a signal that reached one of them would end the process or be ignored, and the runtime would
/// never see it. Call this from the `on_ready` function. A signal for which the program has set a handler is left
/// alone.
#[doc(hidden)]
pub fn reclaim_signals() {
    let Some(handled) = HANDLED.get() else { return };
    for signal in [libc::SIGTERM, libc::SIGINT, libc::SIGHUP, libc::SIGUSR2] {
        // SAFETY: the structure is valid when zeroed, and `forward` has the signature that SA_SIGINFO requires.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            libc::sigaction(signal, std::ptr::null(), &raw mut action);
            // `SIG_IGN` does not count as the program's own handler, because a shell script starts its background
            // programs with SIGINT ignored.
            let has_handler = !matches!(action.sa_sigaction, libc::SIG_DFL | libc::SIG_IGN);
            if libc::sigismember(handled, signal) == 1 && !has_handler {
                action.sa_sigaction = forward as *const () as usize;
                action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
                libc::sigaction(signal, &raw const action, std::ptr::null_mut());
            }
        }
    }
}

/// The signal handler, which sends the signal to the signal thread.
///
/// Without a signal thread, as during a restart, the signal must stay pending. The handler then blocks the signal in the interrupted
/// thread, and sends it to the process again. This repeats in each thread that has not blocked the signal.
extern "C" fn forward(signal: i32, _: *mut libc::siginfo_t, context: *mut libc::c_void) {
    let thread = THREAD_ID.load(Ordering::Relaxed);
    // SAFETY: with SA_SIGINFO, `context` is the thread's saved context, whose mask the kernel restores on return. All calls are
    // async-signal-safe, and `errno` is restored for the interrupted code.
    unsafe {
        let errno = *libc::__errno_location();
        if thread == 0 || libc::syscall(libc::SYS_tgkill, libc::getpid(), thread, signal) != 0 {
            libc::sigaddset(&raw mut (*context.cast::<libc::ucontext_t>()).uc_sigmask, signal);
            libc::kill(libc::getpid(), signal);
        }
        *libc::__errno_location() = errno;
    }
}

/// Calls `work` with the runtime's signals unblocked in this thread, so that the programs and threads that it starts do not inherit them
/// as blocked. Signals that the program has blocked for its own use stay blocked. `work` must not panic.
pub(crate) fn with_signals_unblocked<T>(work: impl FnOnce() -> T) -> T {
    static INSTALL_HANDLER: Once = Once::new();
    let Some(handled) = HANDLED.get() else { return work() };
    INSTALL_HANDLER.call_once(reclaim_signals);
    // SAFETY: the set is initialised, and the call changes only this thread's signal mask.
    let change_mask = |how| unsafe { libc::pthread_sigmask(how, handled, std::ptr::null_mut()) };
    change_mask(libc::SIG_UNBLOCK);
    let result = work();
    change_mask(libc::SIG_BLOCK);
    result
}

/// Ends the signal thread. Later signals stay pending, and [`shutdown_requested`] no longer changes.
pub(super) fn stop_thread() {
    let Some(thread) = THREAD.lock().unwrap_or_else(PoisonError::into_inner).take() else { return };
    THREAD_ID.store(0, Ordering::Relaxed);
    // SAFETY: the thread has not been joined or detached, so its id is valid.
    unsafe { libc::pthread_kill(thread.as_pthread_t(), WAKE_UP) };
    let _ = thread.join();
}

/// Sets up signal handling, calls `begin`, and waits for SIGTERM or SIGINT. This is for programs that run no cores.
/// Both signals are blocked in threads that `begin` spawns.
///
/// # Errors
/// Fails if the signal thread cannot be spawned.
pub fn wait_for_shutdown(begin: impl FnOnce()) -> Result<(), ExitError> {
    let signals = block(false, false)?;
    begin();
    let _ = signals.recv();
    Ok(())
}

/// Starts a graceful shutdown of all cores, as SIGTERM does. Does nothing if this function has been called before, or
/// if SIGTERM or SIGINT has already arrived.
pub fn terminate() {
    static HAS_BEGUN: AtomicBool = AtomicBool::new(false);
    // A second signal would exit the process immediately, even in the middle of a write.
    if shutdown_requested() || HAS_BEGUN.swap(true, Ordering::Relaxed) {
        return;
    }
    // SAFETY: both calls take only integers.
    unsafe { libc::kill(libc::getpid(), libc::SIGTERM) };
}
