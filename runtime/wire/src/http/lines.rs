//! Validates a section of `name: value` lines up to the empty line that ends it. Used for both heads and trailers.
//!
//! It processes one byte at a time and stores no data. Each byte is examined once, and the result does not depend on
//! how the input is fragmented.

use super::byte::{is_token, is_value};
use super::error::ParseError;

/// The parser's position within a section of field lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// At the beginning of a line. The flag is `true` for the first line.
    Start(bool),
    Name,
    Value,
    /// After the carriage return of a field.
    LineFeed,
    /// After the carriage return of the empty line.
    LastFeed,
}

/// The state of parsing a section of field lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lines {
    state: State,
    fields: usize,
}

impl Lines {
    /// Before the first line.
    pub(super) const START: Lines = Lines { state: State::Start(true), fields: 0 };

    /// Returns whether the last byte was the carriage return of the final empty line.
    pub(super) fn is_ending(&self) -> bool {
        self.state == State::LastFeed
    }

    /// Returns whether no byte of the current line has been processed.
    pub(super) fn is_at_start(&self) -> bool {
        matches!(self.state, State::Start(_))
    }

    /// Processes one byte. Returns `true` if it ends the section.
    pub(super) fn step(&mut self, byte: u8, fields_max: usize) -> Result<bool, ParseError> {
        self.state = match (self.state, byte) {
            (State::Start(_), b'\r') => State::LastFeed,
            (State::Start(true), b' ' | b'\t') => return Err(ParseError::SpaceBeforeFields),
            (State::Start(false), b' ' | b'\t') => return Err(ParseError::Folded),
            (State::Start(_), b':') => return Err(ParseError::NameMissing),
            (State::Start(_) | State::Name | State::Value, b'\n') => return Err(ParseError::BareLineFeed),
            (State::Start(_), _) if self.fields == fields_max => return Err(ParseError::TooManyFields),
            (State::Start(_), byte) if is_token(byte) => {
                self.fields += 1;
                State::Name
            }
            (State::Name, b':') => State::Value,
            (State::Name, b' ' | b'\t') => return Err(ParseError::SpaceBeforeColon),
            (State::Name, b'\r') => return Err(ParseError::ColonMissing),
            (State::Name, byte) if is_token(byte) => State::Name,
            (State::Start(_) | State::Name, _) => return Err(ParseError::NameByte),
            (State::Value, b'\r') => State::LineFeed,
            (State::Value, byte) if is_value(byte) => State::Value,
            (State::Value, _) => return Err(ParseError::ValueByte),
            (State::LineFeed, b'\n') => State::Start(false),
            (State::LastFeed, b'\n') => return Ok(true),
            (State::LineFeed | State::LastFeed, _) => return Err(ParseError::BareCarriageReturn),
        };
        Ok(false)
    }
}
