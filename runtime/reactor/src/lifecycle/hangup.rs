//! Keeps SIGHUP from ending a server. The signal arrives when the terminal closes, and from scripts that rotate logs.
//!
//! A running server catches it in [`signals`](super::signals), and reloads if it can.

use super::init::signal_set;

/// Blocks or unblocks SIGHUP in this thread and in its later threads, and returns whether the signal was blocked before.
///
/// A server blocks it at the start of `main`. A signal that arrives during start-up or a restart then stays pending until the server can
/// reload. The supervisor unblocks it for its children.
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
