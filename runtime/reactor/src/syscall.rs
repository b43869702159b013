//! Helpers for system calls that several parts of the crate share.

use std::io;
use std::os::fd::{FromRawFd, OwnedFd};

/// Converts the return value of a system call that returns -1 and sets `errno` on failure.
pub(crate) fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Returns the soft and hard limits of a resource (see getrlimit(2)).
pub(crate) fn limit_of(resource: libc::__rlimit_resource_t) -> io::Result<libc::rlimit> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `getrlimit` writes only to `limit`.
    check(unsafe { libc::getrlimit(resource, &raw mut limit) })?;
    Ok(limit)
}

/// Returns the result of a call as io_uring reports it, with the negated errno for a failure.
pub(crate) fn result_or_errno(result: isize) -> i32 {
    if result < 0 { -io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO) } else { result as i32 }
}

pub(crate) fn eventfd() -> io::Result<OwnedFd> {
    // SAFETY: the descriptor is new, is checked for errors, and has no other owner.
    unsafe { Ok(OwnedFd::from_raw_fd(check(libc::eventfd(0, libc::EFD_CLOEXEC))?)) }
}
