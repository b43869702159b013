//! The errors of calls, and the end of a node that cannot continue.

use crate::executor::{LocalCore, Operation};
use crate::task::spawn;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::task::Poll;
use std::{error, fmt};

/// The reason why a request has no reply. [`may_have_run`](Self::may_have_run) tells whether it is safe to repeat the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The request has not run, and never will. The node or a majority of the partition's copies was unreachable or overloaded.
    Unavailable,
    /// The request has not run, because it is larger than [`MESSAGE_BYTES_MAX`](super::MESSAGE_BYTES_MAX).
    TooLarge,
    /// The request was sent, but no reply has arrived in time. It may have run, or may still run, but at most once.
    Unknown,
    /// The request has run, but its code has panicked, or its reply is too large or has another type than the caller expects.
    Failed,
}

impl Error {
    /// Returns whether the request may have taken effect, or may still do so.
    #[must_use]
    pub fn may_have_run(self) -> bool {
        matches!(self, Self::Unknown | Self::Failed)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unavailable => "the request has not run, because its nodes are unreachable or overloaded",
            Self::TooLarge => "the request has not run, because it is too large",
            Self::Unknown => "the request has no reply, and may or may not have run",
            Self::Failed => "the request has run, but has panicked or returned an unusable reply",
        })
    }
}

impl error::Error for Error {}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match error {
            Error::Unavailable => ErrorKind::NotConnected,
            Error::TooLarge => ErrorKind::InvalidInput,
            Error::Unknown => ErrorKind::TimedOut,
            Error::Failed => ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

pub(super) fn invalid_input(message: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, message.into())
}

pub(super) fn invalid_data(message: impl fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, message.to_string())
}

pub(super) fn damaged(problem: &str) -> io::Error {
    invalid_data(format!(
        "{problem}; if the other nodes have all data, start this one with an empty directory"
    ))
}

/// Ends the process with a message. The other nodes continue without this one.
pub(super) fn stop_node(why: impl fmt::Display) {
    LocalCore::current().queue(Operation::Fail(format!("this node cannot continue: {why}")));
}

/// Spawns a task without which the node would look alive but do no work. Its error or panic therefore stops the node.
#[track_caller]
pub(super) fn spawn_vital(task: impl Future<Output = io::Result<()>> + 'static) {
    spawn(async move {
        let mut task = pin!(task);
        let panicked = || Poll::Ready(Err(io::Error::other("a task of the cluster has panicked")));
        let ended =
            poll_fn(|cx| machine::catch_panic(|| task.as_mut().poll(cx)).unwrap_or_else(|_| panicked()));
        ended.await.unwrap_or_else(stop_node);
    });
}
