//! The errors of channels and locks.

use std::fmt;

/// Implements `Display` and `Error`, with a message for each pattern.
macro_rules! messages {
    ($name:ident $(<$value:ident>)? { $($pattern:pat => $message:literal),* }) => {
        impl$(<$value>)? std::fmt::Display for $name$(<$value>)? {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                match self {
                    $($pattern => write!(f, $message),)*
                }
            }
        }

        impl$(<$value>)? std::error::Error for $name$(<$value>)? {}
    };
}

pub(super) use messages;

/// The semaphore is closed.
#[derive(Debug)]
pub struct AcquireError(pub(super) ());

/// The reason why a permit is not available at once.
#[derive(Debug, PartialEq, Eq)]
pub enum TryAcquireError {
    /// The semaphore is closed.
    Closed,
    /// Too few permits are available.
    NoPermits,
}

/// The lock is not available at once.
#[derive(Debug)]
pub struct TryLockError(pub(super) ());

/// The channel has no receiver, or is closed. The error holds the value that was not sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SendError<T>(pub T);

/// The channel has no sender, or is closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecvError(pub(super) ());

messages!(AcquireError { _ => "semaphore closed" });
messages!(TryAcquireError { Self::Closed => "semaphore closed", Self::NoPermits => "no permits available" });
messages!(TryLockError { _ => "operation would block" });
messages!(SendError<T> { _ => "channel closed" });
messages!(RecvError { _ => "channel closed" });

impl<T> fmt::Debug for SendError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SendError").finish_non_exhaustive()
    }
}
