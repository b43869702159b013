//! Moves bytes between two sockets through a pipe, which passes on references to the kernel's pages instead of copying them.
//!
//! All relays of a core share one pipe, so a relay needs no further descriptors. The pipe is always emptied before a call returns.

use machine::direct_io::Spliced;
use std::cell::Cell;
use std::io::{self, PipeReader, PipeWriter, Read as _};
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::ptr::null_mut;

/// A pipe holds one fragment for each page of its size, however short the fragment is.
const PIPE_BYTES: libc::c_int = 256 * 1024;

thread_local! {
    static PIPE: Cell<Option<(PipeReader, PipeWriter)>> = const { Cell::new(None) };
}

/// splice(2) and sendfile(2) have no `MSG_NOSIGNAL`, so tasks use them only if SIGPIPE is ignored, which is Rust's default.
pub(crate) fn is_sigpipe_ignored() -> bool {
    // SAFETY: the structure is valid when zeroed, and the call only reads the signal's action.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGPIPE, std::ptr::null(), &raw mut action);
        action.sa_sigaction == libc::SIG_IGN
    }
}

/// Must be asked after a short splice(2) or sendfile(2). Such a call discards the socket's error if it has moved any bytes, and a reset
/// would then look like the end of the socket's input.
pub(crate) fn is_reset(socket: BorrowedFd<'_>) -> bool {
    socket2::SockRef::from(&socket).peer_addr().is_err()
}

/// Both sockets must be non-blocking. Returns `None` if there is no pipe, or if the call is unusable in a sandbox.
pub(super) fn relay(
    from: BorrowedFd<'_>,
    to: BorrowedFd<'_>,
    count_max: usize,
) -> Option<io::Result<Spliced>> {
    // gVisor corrupts the bytes of a long splice between sockets. Unlike Linux, it has no `SO_COOKIE`.
    let is_linux = || socket2::SockRef::from(&from).cookie().is_ok();
    // A panic drops the pipe, so that its bytes cannot reach another connection.
    let (mut reader, writer) = PIPE.take().or_else(|| is_linux().then(new_pipe)?)?;
    let result = splice(from, writer.as_fd(), count_max).map(|received| {
        let sent = splice(reader.as_fd(), to, received);
        let mut rest = vec![0; received - sent.as_ref().unwrap_or(&0)];
        reader.read_exact(&mut rest).expect("the pipe holds the bytes that were not sent");
        let has_failed = sent.is_ok() && !rest.is_empty() && is_reset(to);
        let sent = if has_failed { Err(machine::errno::ECONNRESET.into()) } else { sent };
        Spliced { received, sent, rest }
    });
    PIPE.set(Some((reader, writer)));
    let number = result.as_ref().err().and_then(io::Error::raw_os_error);
    (!matches!(number, Some(libc::ENOSYS | libc::EPERM | libc::EINVAL))).then_some(result)
}

fn new_pipe() -> Option<(PipeReader, PipeWriter)> {
    let (reader, writer) = if is_sigpipe_ignored() { io::pipe().ok()? } else { return None };
    // SAFETY: no memory is passed. If the user's pipes have reached their limit, the default size stays.
    unsafe { libc::fcntl(writer.as_raw_fd(), libc::F_SETPIPE_SZ, PIPE_BYTES) };
    Some((reader, writer))
}

fn splice(from: BorrowedFd<'_>, to: BorrowedFd<'_>, count: usize) -> io::Result<usize> {
    // SAFETY: no memory is passed.
    let moved = unsafe {
        libc::splice(from.as_raw_fd(), null_mut(), to.as_raw_fd(), null_mut(), count, libc::SPLICE_F_NONBLOCK)
    };
    usize::try_from(moved).map_err(|_| io::Error::last_os_error())
}
