//! The kinds of connection and request errors, and their counts.

use machine::DisconnectReason::{
    self, Broken, BufferLimit, Closed, Exhausted, Refused, Reset, TimedOut, Unreachable, Untrusted,
};
use serde::{Deserialize, Deserializer, Serialize};

macro_rules! error_kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum ErrorKind {
            $($(#[$doc])* $kind,)*
        }

        /// The names of all kinds in reports, in the order of the enum.
        const NAMES: &[&str] = &[$($name),*];
    };
}

error_kinds! {
    /// The connection was refused.
    DialRefused = "dial_refused",
    /// The connection attempt timed out.
    DialTimeout = "dial_timeout",
    /// The connection attempt failed for another reason.
    DialFailed = "dial_failed",
    /// This machine ran out of ports, file descriptors or memory.
    Exhausted = "exhausted",
    Reset = "reset",
    /// The server closed a connection.
    Closed = "closed",
    /// A connection broke in another way.
    Broken = "broken",
    /// The connection ended while this request was pipelined behind another one. The error that ended the connection is counted only once,
    /// for the first request in the pipeline.
    Lost = "lost",
    /// The request timed out, or was pipelined behind a request that timed out.
    Timeout = "timeout",
    /// The server replied with an error.
    Refused = "refused",
    /// The reply has the wrong type for the request.
    WrongKind = "wrong_kind",
    /// The value's length differs from the length that was written.
    WrongLength = "wrong_length",
    WrongKey = "wrong_key",
    /// The reply has a value that was never written.
    WrongValue = "wrong_value",
    /// A key that must exist was not found.
    Missing = "missing",
    /// The reply could not be parsed, or had no matching request. The connection is closed.
    Malformed = "malformed",
    /// The request was due, but no connection became free before the run ended.
    Unsent = "unsent",
    /// A request was redirected too often, or a redirect could not be followed, such as an HTTP redirect to another
    /// server.
    Redirected = "redirected",
    WrongStatus = "wrong_status",
}

impl ErrorKind {
    pub(super) fn name(self) -> &'static str {
        NAMES[self as usize]
    }

    /// Classifies the failure of a connection attempt.
    pub(crate) fn of_dial(reason: DisconnectReason) -> Self {
        match reason {
            Refused => Self::DialRefused,
            TimedOut => Self::DialTimeout,
            Exhausted => Self::Exhausted,
            Closed | Reset | Unreachable | BufferLimit | Untrusted | Broken => Self::DialFailed,
        }
    }

    /// Classifies the loss of an open connection.
    pub(crate) fn of_connection(reason: DisconnectReason) -> Self {
        match reason {
            Closed => Self::Closed,
            Reset => Self::Reset,
            Exhausted => Self::Exhausted,
            Refused | Unreachable | TimedOut | BufferLimit | Untrusted | Broken => Self::Broken,
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct ErrorCounts {
    #[serde(deserialize_with = "counts")]
    counts: [u64; NAMES.len()],
}

/// Deserializes the counts. Fails if the sender's version of loadgen has a different number of error kinds.
fn counts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[u64; NAMES.len()], D::Error> {
    let counts = Vec::<u64>::deserialize(deserializer)?.try_into();
    counts.map_err(|_| serde::de::Error::custom(format!("expected {} error kinds", NAMES.len())))
}

impl ErrorCounts {
    pub(crate) fn add(&mut self, kind: ErrorKind, count: u64) {
        self.counts[kind as usize] += count;
    }

    pub(crate) fn of(&self, kind: ErrorKind) -> u64 {
        self.counts[kind as usize]
    }

    pub(crate) fn sum(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the name and count of each kind of error that occurred.
    pub(crate) fn named(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        NAMES.iter().copied().zip(self.counts).filter(|(_, count)| *count > 0)
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (sum, more) in self.counts.iter_mut().zip(other.counts) {
            *sum += more;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_match_their_kinds() {
        let mut errors = ErrorCounts::default();
        errors.add(ErrorKind::WrongStatus, 2);
        errors.add(ErrorKind::DialRefused, 1);
        assert_eq!(errors.named().collect::<Vec<_>>(), [("dial_refused", 1), ("wrong_status", 2)]);
        assert_eq!(ErrorKind::WrongStatus as usize + 1, NAMES.len());
    }
}
