//! Requests in flight, protocol-independent replies, and the check of a reply against its request.

use crate::measurement::ErrorKind;
use crate::options::OperationKind;
use crate::plan::{Load, Operation, ValueCheck, check_value};
use machine::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) due: Instant,
    /// The earliest time at which the request could have been sent, which is when it was both due and had a free connection. Any delay
    /// after this time is caused by the generator.
    pub(super) ready: Instant,
    /// When the request was first written.
    pub(super) sent: Instant,
    pub(super) operation: Operation,
    pub(super) purpose: Purpose,
    pub(super) measured: bool,
    pub(super) redirects: u8,
    /// For a request with several Redis commands, the number of replies that are still to come before the last one.
    pub(super) earlier_replies: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Checks that the server has accepted the connection.
    Ping,
    /// A setup command: ASKING, AUTH or SELECT.
    Preparation,
    Operation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reply<'a> {
    Done,
    Value(&'a [u8]),
    /// The key does not exist.
    Missing,
    Error(&'a [u8]),
    /// An HTTP response with the expected status and body.
    Expected(u16),
    UnexpectedStatus(u16),
    UnexpectedBody(u16),
    /// A well-formed reply of a type that none of our requests expects.
    Unknown,
}

impl Reply<'_> {
    /// Returns the status if this is an HTTP response.
    pub(super) fn status(&self) -> Option<u16> {
        match self {
            Self::Expected(status) | Self::UnexpectedStatus(status) | Self::UnexpectedBody(status) => {
                Some(*status)
            }
            Self::Done | Self::Value(_) | Self::Missing | Self::Error(_) | Self::Unknown => None,
        }
    }
}

/// The received bytes are not a valid reply. The connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Malformed;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Success {
    Done,
    /// The key does not exist. That is not an error, because this load does not guarantee that every key exists.
    Miss,
}

impl Request {
    pub(super) fn new(operation: Operation, due: Instant, sent: Instant, measured: bool) -> Self {
        Self {
            due,
            ready: due,
            sent,
            operation,
            purpose: Purpose::Operation,
            measured,
            redirects: 0,
            earlier_replies: 0,
        }
    }

    /// Creates a request that writes a key before the run, or reads a key back after the run. The request is due immediately and is not
    /// measured.
    pub(super) fn unmeasured(operation: Operation, now: Instant) -> Self {
        Self::new(operation, now, now, false)
    }

    pub(super) fn ping(now: Instant) -> Self {
        Self { purpose: Purpose::Ping, ..Self::new(NO_OPERATION, now, now, true) }
    }

    pub(super) fn preparation(now: Instant) -> Self {
        Self { purpose: Purpose::Preparation, ..Self::unmeasured(NO_OPERATION, now) }
    }

    /// Returns the request for another attempt, which keeps the original send time. The send time is updated only for requests whose
    /// redirect count is zero.
    pub(super) fn resent(self) -> Self {
        Self { redirects: self.redirects.max(1), ..self }
    }

    pub(super) fn check(&self, reply: Reply<'_>, load: &Load) -> Result<Success, ErrorKind> {
        use OperationKind::{Del, Get, Set};
        match (self.operation.kind, reply) {
            (_, Reply::Error(_)) => Err(ErrorKind::Refused),
            (_, Reply::Expected(_)) => Ok(Success::Done),
            (_, Reply::UnexpectedStatus(_)) => Err(ErrorKind::WrongStatus),
            (_, Reply::UnexpectedBody(_)) => Err(ErrorKind::WrongValue),
            (Get, Reply::Value(_)) if !load.check_values => Ok(Success::Done),
            (Get, Reply::Value(value)) => match check_value(value, self.operation.key, &load.value_sizes) {
                ValueCheck::Right => Ok(Success::Done),
                ValueCheck::WrongLength => Err(ErrorKind::WrongLength),
                ValueCheck::WrongKey => Err(ErrorKind::WrongKey),
                ValueCheck::WrongBytes => Err(ErrorKind::WrongValue),
            },
            (Get, Reply::Missing) if load.every_key_exists() => Err(ErrorKind::Missing),
            (Get | Del, Reply::Missing) => Ok(Success::Miss),
            (Set | Del, Reply::Done) => Ok(Success::Done),
            (Get, Reply::Done)
            | (Set, Reply::Missing)
            | (Set | Del, Reply::Value(_))
            | (_, Reply::Unknown) => Err(ErrorKind::WrongKind),
        }
    }
}

const NO_OPERATION: Operation = Operation { kind: OperationKind::Get, key: 0, version: 0 };

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::OperationMix;
    use crate::plan::write_value;

    #[test]
    fn replies_are_checked_against_the_request() {
        let load = Load::default();
        let deletes = Load { mix: OperationMix { get: 1, set: 1, del: 1 }, ..Load::default() };
        let (mut value, mut other) = (Vec::new(), Vec::new());
        write_value(&mut value, 3, 9, load.value_sizes.max());
        write_value(&mut other, 4, 9, load.value_sizes.max());
        let check = |kind, reply, load: &Load, expected| {
            let request = Request::unmeasured(Operation { kind, key: 3, version: 9 }, Instant::ZERO);
            assert_eq!(request.check(reply, load), expected, "{kind:?} {reply:?}");
        };
        let (get, set, del) = (OperationKind::Get, OperationKind::Set, OperationKind::Del);
        check(get, Reply::Value(&value), &load, Ok(Success::Done));
        check(get, Reply::Value(&other), &load, Err(ErrorKind::WrongKey));
        check(get, Reply::Value(&value[1..]), &load, Err(ErrorKind::WrongLength));
        check(get, Reply::Value(&[b'x'; 32]), &load, Err(ErrorKind::WrongValue));
        check(get, Reply::Missing, &load, Err(ErrorKind::Missing));
        check(get, Reply::Missing, &deletes, Ok(Success::Miss));
        check(get, Reply::Done, &load, Err(ErrorKind::WrongKind));
        check(set, Reply::Done, &load, Ok(Success::Done));
        check(set, Reply::Value(&value), &load, Err(ErrorKind::WrongKind));
        check(set, Reply::Error(b"OOM"), &load, Err(ErrorKind::Refused));
        check(del, Reply::Missing, &deletes, Ok(Success::Miss));
    }
}
