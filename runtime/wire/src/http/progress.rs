//! The strict, incremental parser for heads. It processes one byte at a time and reports the first invalid byte.
//!
//! `fast_path` handles only complete, ordinary heads and reports no errors, so all other input is handled by this
//! parser. Both parsers must give the same result. The tests check this by splitting each head at every position.

use super::byte::{is_target, is_token, is_value};
use super::error::ParseError;
use super::limits::{Limits, METHOD_MAX};
use super::lines::Lines;
use crate::Outcome;

/// The kind of head being parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Request,
    Response,
}

/// The parser's position within a head. The `usize` in a variant is the number of bytes of that part (method, target,
/// version or status) that have been read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Before a request line, where empty lines are allowed.
    Before,
    /// After the carriage return of an empty line before the request line.
    BeforeFeed,
    Method(usize),
    Target(usize),
    /// In the version, with its major digit once that has been read.
    Version(usize, u8),
    /// After a request's version, expecting a carriage return.
    RequestLineEnd,
    /// After a response's version, expecting a space.
    StatusSpace,
    Status(usize),
    /// After the status, expecting a space or the end of the line.
    AfterStatus,
    Reason,
    /// After the start line's carriage return.
    LineFeed,
    Fields(Lines),
}

/// The state of parsing an incomplete head.
#[derive(Debug, Clone, Copy)]
pub(super) struct Progress {
    role: Role,
    state: State,
    /// The number of bytes examined so far.
    seen: usize,
    /// The offset of the start line.
    start: usize,
}

/// Converts the result of parsing a head of `used` bytes into an [`Outcome`].
#[inline(always)]
pub(super) fn outcome<T>(read: Result<T, ParseError>, used: usize) -> Outcome<T, ParseError> {
    match read {
        Ok(value) => Outcome::Done { value, used },
        Err(fault) => Outcome::Fault(fault),
    }
}

impl Progress {
    /// Creates the state for a new head.
    pub(super) const fn new(role: Role) -> Self {
        let state = match role {
            Role::Request => State::Before,
            Role::Response => State::Version(0, 0),
        };
        Progress { role, state, seen: 0, start: 0 }
    }

    /// Returns whether no byte has been examined yet.
    #[inline]
    pub(super) fn is_fresh(&self) -> bool {
        self.seen == 0
    }

    /// Examines the new bytes in `bytes`, which must start at the same position as in the previous call. When the head
    /// is complete, `validate` receives the head's bytes, from the start line through the final empty line.
    pub(super) fn advance<'a, T>(
        &mut self,
        bytes: &'a [u8],
        limits: &Limits,
        validate: impl FnOnce(&'a [u8]) -> Result<T, ParseError>,
    ) -> Outcome<T, ParseError> {
        while let Some(&byte) = bytes.get(self.seen) {
            if self.seen == limits.head_max {
                return Outcome::Fault(match self.state {
                    State::Target(_) => ParseError::TargetTooLong,
                    _ => ParseError::HeadTooLong,
                });
            }
            match self.step(byte, limits) {
                Ok(false) => self.seen += 1,
                Ok(true) => {
                    let (start, end) = (self.start, self.seen + 1);
                    *self = Progress::new(self.role);
                    return outcome(validate(&bytes[start..end]), end);
                }
                Err(fault) => return Outcome::Fault(fault),
            }
        }
        Outcome::Partial { need: bytes.len() + 1 }
    }

    /// Processes one byte. Returns `true` if it ends the head.
    fn step(&mut self, byte: u8, limits: &Limits) -> Result<bool, ParseError> {
        self.state = match self.state {
            State::Before | State::BeforeFeed => self.before(byte)?,
            State::Method(count) => method(count, byte)?,
            State::Target(count) => target(count, byte, limits.target_max)?,
            State::Version(count, major) => self.version(count, major, byte)?,
            State::RequestLineEnd
            | State::StatusSpace
            | State::Status(_)
            | State::AfterStatus
            | State::Reason => self.after_version(byte)?,
            State::LineFeed => match byte {
                b'\n' => State::Fields(Lines::START),
                _ => return Err(ParseError::BareCarriageReturn),
            },
            State::Fields(mut lines) => {
                if lines.step(byte, limits.fields_max)? {
                    return Ok(true);
                }
                State::Fields(lines)
            }
        };
        Ok(false)
    }

    fn before(&mut self, byte: u8) -> Result<State, ParseError> {
        match (self.state, byte) {
            (State::BeforeFeed, b'\n') => Ok(State::Before),
            (State::BeforeFeed, _) => Err(ParseError::BareCarriageReturn),
            (_, b'\r') => Ok(State::BeforeFeed),
            (_, b'\n') => Err(ParseError::BareLineFeed),
            (_, byte) => {
                self.start = self.seen;
                method(0, byte)
            }
        }
    }

    fn version(&self, count: usize, major: u8, byte: u8) -> Result<State, ParseError> {
        const NAME: &[u8] = b"HTTP/";
        match (count, byte) {
            (0..5, byte) if byte == NAME[count] => Ok(State::Version(count + 1, 0)),
            (5, b'0'..=b'9') => Ok(State::Version(6, byte)),
            (6, b'.') => Ok(State::Version(7, major)),
            (7, b'0' | b'1') if major == b'1' => Ok(match self.role {
                Role::Request => State::RequestLineEnd,
                Role::Response => State::StatusSpace,
            }),
            (7, b'0'..=b'9') => Err(ParseError::VersionUnknown),
            _ => Err(ParseError::VersionForm),
        }
    }

    fn after_version(&self, byte: u8) -> Result<State, ParseError> {
        match (self.state, byte) {
            (State::RequestLineEnd | State::AfterStatus | State::Reason, b'\r') => Ok(State::LineFeed),
            (_, b'\n') => Err(ParseError::BareLineFeed),
            (State::RequestLineEnd, _) => Err(ParseError::VersionForm),
            (State::StatusSpace, b' ') => Ok(State::Status(0)),
            (State::StatusSpace, _) => Err(ParseError::VersionForm),
            (State::Status(0), b'1'..=b'9') => Ok(State::Status(1)),
            (State::Status(1), b'0'..=b'9') => Ok(State::Status(2)),
            (State::Status(2), b'0'..=b'9') => Ok(State::AfterStatus),
            (State::AfterStatus, b' ') => Ok(State::Reason),
            (State::Reason, byte) if is_value(byte) => Ok(State::Reason),
            (State::Reason, _) => Err(ParseError::Reason),
            _ => Err(ParseError::Status),
        }
    }
}

fn method(count: usize, byte: u8) -> Result<State, ParseError> {
    match byte {
        b' ' if count > 0 => Ok(State::Target(0)),
        b'\n' => Err(ParseError::BareLineFeed),
        byte if !is_token(byte) => Err(ParseError::Method),
        _ if count == METHOD_MAX => Err(ParseError::MethodTooLong),
        _ => Ok(State::Method(count + 1)),
    }
}

fn target(count: usize, byte: u8, target_max: usize) -> Result<State, ParseError> {
    match byte {
        b' ' if count > 0 => Ok(State::Version(0, 0)),
        // A request line that ends here is HTTP/0.9.
        b'\r' if count > 0 => Err(ParseError::VersionForm),
        b'\n' => Err(ParseError::BareLineFeed),
        byte if !is_target(byte) => Err(ParseError::TargetByte),
        _ if count == target_max => Err(ParseError::TargetTooLong),
        _ => Ok(State::Target(count + 1)),
    }
}
