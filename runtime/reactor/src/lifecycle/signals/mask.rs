//! The signal mask of the calling thread. The threads and programs that it starts inherit the mask.

use crate::lifecycle::init::signal_set;
use std::ptr::null_mut;

pub(super) fn block(signals: &[i32]) {
    change(libc::SIG_BLOCK, signals);
}

pub(super) fn unblock(signals: &[i32]) {
    change(libc::SIG_UNBLOCK, signals);
}

/// Calls `work` with these signals blocked, and then restores the mask.
pub(super) fn with_blocked<T>(signals: &[i32], work: impl FnOnce() -> T) -> T {
    let before = change(libc::SIG_BLOCK, signals);
    let result = work();
    // SAFETY: the set is initialised, and the call changes only this thread's signal mask.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &raw const before, null_mut()) };
    result
}

/// Returns the earlier mask.
fn change(how: i32, signals: &[i32]) -> libc::sigset_t {
    let mut before = signal_set(&[]);
    // SAFETY: both sets are initialised, and the call changes only this thread's signal mask.
    unsafe { libc::pthread_sigmask(how, &signal_set(signals), &raw mut before) };
    before
}
