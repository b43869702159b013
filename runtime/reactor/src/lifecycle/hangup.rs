//! Keeps SIGHUP from ending a server. The signal arrives when the terminal closes, and from scripts that rotate logs.
//!
//! A server that can reload waits for it in [`signals`](super::signals).

use super::init::signal_set;
use std::sync::atomic::{AtomicBool, Ordering};

static ENDS_PROGRAM: AtomicBool = AtomicBool::new(false);

/// Blocks or unblocks SIGHUP in this thread and in its later threads, and returns whether the signal was blocked before.
///
/// A server blocks it at the start of `main`. A signal that arrives during start-up or a restart then stays pending until the server can
/// reload. The supervisor unblocks it for its children.
#[doc(hidden)]
pub fn set_hangup_blocked(is_blocked: bool) -> bool {
    let how = if is_blocked { libc::SIG_BLOCK } else { libc::SIG_UNBLOCK };
    let hangup = signal_set(&[libc::SIGHUP]);
    let mut before = signal_set(&[]);
    // SAFETY: both sets are initialised, and the call changes only this thread's signal mask.
    unsafe {
        libc::pthread_sigmask(how, &raw const hangup, &raw mut before);
        libc::sigismember(&raw const before, libc::SIGHUP) == 1
    }
}

/// Makes [`run`](crate::run()) keep the default action of SIGHUP. This is for clients, which should end with their terminal.
#[doc(hidden)]
pub fn end_on_hangup() {
    ENDS_PROGRAM.store(true, Ordering::Relaxed);
}

/// Discards SIGHUP in all threads, unless the program has its own handler. Child processes would inherit `SIG_IGN`, so this sets an empty
/// handler.
pub(crate) fn discard() {
    extern "C" fn do_nothing(_: i32) {}
    // SAFETY: the structure is valid when zeroed, and the handler is async-signal-safe.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut action);
        if action.sa_sigaction == libc::SIG_DFL && !ENDS_PROGRAM.load(Ordering::Relaxed) {
            action.sa_sigaction = do_nothing as *const () as usize;
            action.sa_flags = libc::SA_RESTART;
            libc::sigaction(libc::SIGHUP, &raw const action, std::ptr::null_mut());
        }
    }
}
