//! Protocol errors in requests.
//!
//! Client libraries and their tests compare the error text, so it matches Redis 7 byte for byte.

use std::fmt;

/// An invalid request. [`ParseError::write`] produces the reply that Redis sends before it closes the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParseError {
    /// The number after `*` is invalid or exceeds `arguments_max`.
    MultibulkLength,
    /// The number after `$` is invalid, is negative or exceeds `bulk_max`.
    BulkLength,
    /// An argument began with this byte instead of `$`.
    NotABulk(u8),
    /// An inline line over `inline_max`.
    InlineTooBig,
    /// The line after `*` is over `inline_max`.
    MultibulkCountTooBig,
    /// The line after `$` is over `inline_max`.
    BulkCountTooBig,
    /// A quote in an inline line is not closed.
    UnbalancedQuotes,
    /// An unauthenticated client sent too many arguments.
    StrangerMultibulk,
    /// An unauthenticated client sent an argument that is too long.
    StrangerBulk,
    /// The whole request exceeds `request_max`. Redis closes the connection without a reply in this case.
    RequestTooBig,
}

impl ParseError {
    /// Appends the error reply, `-ERR Protocol error: …\r\n`, byte for byte as Redis 7 sends it.
    pub fn write(self, into: &mut Vec<u8>) {
        into.extend_from_slice(b"-ERR Protocol error: ");
        into.extend_from_slice(self.message().as_bytes());
        if let ParseError::NotABulk(byte) = self {
            let shown = if matches!(byte, b'\r' | b'\n') { b' ' } else { byte };
            into.extend_from_slice(&[shown, b'\'']);
        }
        into.extend_from_slice(b"\r\n");
    }

    fn message(self) -> &'static str {
        match self {
            ParseError::MultibulkLength => "invalid multibulk length",
            ParseError::BulkLength => "invalid bulk length",
            // The unexpected byte and the closing quote are appended to this text.
            ParseError::NotABulk(_) => "expected '$', got '",
            ParseError::InlineTooBig => "too big inline request",
            ParseError::MultibulkCountTooBig => "too big mbulk count string",
            ParseError::BulkCountTooBig => "too big bulk count string",
            ParseError::UnbalancedQuotes => "unbalanced quotes in request",
            ParseError::StrangerMultibulk => "unauthenticated multibulk length",
            ParseError::StrangerBulk => "unauthenticated bulk length",
            ParseError::RequestTooBig => "too big request",
        }
    }
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Protocol error: {}", self.message())?;
        match self {
            ParseError::NotABulk(byte) => write!(f, "{}'", char::from(*byte).escape_default()),
            _ => Ok(()),
        }
    }
}

impl std::error::Error for ParseError {}
