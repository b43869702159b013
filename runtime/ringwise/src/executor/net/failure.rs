//! The cause of the end of a connection. Unlike an `io::Error`, it can be copied, so each later call can return it.

use machine::{ConnId, Context, DisconnectReason, errno};
use std::io::{self, ErrorKind};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// A system call has returned this error number.
    Os(i32),
    Runtime(DisconnectReason),
}

impl Failure {
    pub(super) const RESET: Self = Self::Os(errno::ECONNRESET.0);

    pub(super) fn of(id: ConnId, reason: DisconnectReason, cx: &mut impl Context) -> Self {
        cx.task_sockets().os_error(id).map_or(Self::Runtime(reason), Self::Os)
    }
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Os(number) => Self::from_raw_os_error(number),
            Failure::Runtime(reason) => describe(reason),
        }
    }
}

fn describe(reason: DisconnectReason) -> io::Error {
    match reason {
        DisconnectReason::Closed => errno::EPIPE.into(),
        DisconnectReason::Reset => errno::ECONNRESET.into(),
        DisconnectReason::Refused => errno::ECONNREFUSED.into(),
        DisconnectReason::TimedOut => errno::ETIMEDOUT.into(),
        DisconnectReason::Broken => ErrorKind::ConnectionAborted.into(),
        DisconnectReason::Unreachable => {
            io::Error::new(ErrorKind::HostUnreachable, "the host is unknown or unreachable")
        }
        DisconnectReason::BufferLimit => {
            io::Error::new(ErrorKind::OutOfMemory, "the connection exceeded a buffer limit")
        }
        DisconnectReason::Untrusted => io::Error::new(
            ErrorKind::InvalidData,
            "TLS failed: a certificate was rejected, or the feature `tls` is off",
        ),
        DisconnectReason::Exhausted => io::Error::other("no file descriptor, port or memory is available"),
    }
}
