//! The reply types of RESP2 and RESP3, as a client sees them.
//!
//! Replies borrow from the input. A list (an array, a set, a map or a push) holds the encoded bytes of its elements,
//! which are decoded only during iteration. Iteration cannot fail, because all elements are validated before the list
//! is returned.

mod replies;

use crate::Outcome;
pub use replies::Replies;
use std::fmt;

/// The size limits for one reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplyLimits {
    /// The maximum length in bytes of a line, such as a simple string, an error or a number.
    pub line_max: usize,
    /// The maximum length of a bulk string in bytes.
    pub bulk_max: usize,
    /// The maximum number of elements in a list. The keys and values of a map count separately.
    pub elements_max: usize,
    /// The maximum nesting depth of lists, which also bounds the recursion of callers.
    pub depth_max: usize,
    /// The maximum size of a whole reply in bytes.
    pub reply_max: usize,
}

impl Default for ReplyLimits {
    /// Allows lines of 64 KiB, bulk strings of 512 MiB, 16 Mi elements, 32 levels and replies of 1 GiB.
    fn default() -> Self {
        ReplyLimits {
            line_max: 64 * 1024,
            bulk_max: 512 * 1024 * 1024,
            elements_max: 16 * 1024 * 1024,
            depth_max: 32,
            reply_max: 1024 * 1024 * 1024,
        }
    }
}

/// An invalid reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyFault {
    /// No reply begins with this byte.
    Kind(u8),
    /// The text of a line is invalid for its type of reply. The value is the byte that gives the type, such as `:` for
    /// an integer.
    Line(u8),
    /// A bulk string or a line does not end with `\r\n`.
    End,
    /// A line over `line_max`.
    LineTooLong,
    /// A bulk string's length exceeds `bulk_max` or is negative.
    BulkLength,
    /// A list over `elements_max`, or a negative count.
    Count,
    /// Lists nested deeper than `depth_max`.
    TooDeep,
    /// A reply over `reply_max`.
    TooBig,
}

impl fmt::Display for ReplyFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReplyFault::Kind(byte) => write!(f, "no reply begins with '{}'", byte.escape_ascii()),
            ReplyFault::Line(kind) => write!(f, "malformed text in a '{}' reply", kind.escape_ascii()),
            ReplyFault::End => f.write_str("a reply does not end with CRLF"),
            ReplyFault::LineTooLong => f.write_str("a reply's line is too long"),
            ReplyFault::BulkLength => f.write_str("a bulk reply's length is negative or too large"),
            ReplyFault::Count => f.write_str("a list reply's count is negative or too large"),
            ReplyFault::TooDeep => f.write_str("a reply is nested too deeply"),
            ReplyFault::TooBig => f.write_str("a reply is too long"),
        }
    }
}

impl std::error::Error for ReplyFault {}

/// One reply, borrowed from the input.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Reply<'a> {
    /// `+`
    Simple(&'a [u8]),
    /// `-` or `!`: an error code, a space and a message.
    Error(&'a [u8]),
    /// `:`
    Integer(i64),
    /// `$`
    Bulk(&'a [u8]),
    /// `_`, `$-1` or `*-1`
    Null,
    /// `#`
    Boolean(bool),
    /// `,`
    Double(f64),
    /// `(`, as decimal text.
    BigNumber(&'a [u8]),
    /// `=`
    Verbatim {
        /// Three letters: `txt` or `mkd`.
        format: &'a [u8],
        /// The text itself.
        text: &'a [u8],
    },
    /// `*`
    Array(Many<'a>),
    /// `~`
    Set(Many<'a>),
    /// `%`: alternating keys and values.
    Map(Many<'a>),
    /// `>`: an out-of-band message.
    Push(Many<'a>),
}

/// The elements of a list, validated but still encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Many<'a> {
    pub(super) count: usize,
    pub(super) bytes: &'a [u8],
}

impl<'a> Many<'a> {
    /// Returns the number of elements. The keys and values of a map count separately.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the encoded elements as they were received.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Iterates over the elements, parsing each one again.
    pub fn iter(&self) -> Elements<'a> {
        Elements { left: self.count, bytes: self.bytes }
    }
}

impl<'a> IntoIterator for Many<'a> {
    type Item = Reply<'a>;
    type IntoIter = Elements<'a>;

    fn into_iter(self) -> Elements<'a> {
        self.iter()
    }
}

/// An iterator over the elements of a list.
#[derive(Debug, Clone)]
pub struct Elements<'a> {
    left: usize,
    bytes: &'a [u8],
}

/// The limits used when iterating over a list. They allow everything, because the real limits were already checked when
/// the list was read.
pub(super) const UNLIMITED: ReplyLimits = ReplyLimits {
    line_max: usize::MAX >> 1,
    bulk_max: usize::MAX >> 1,
    elements_max: usize::MAX >> 1,
    depth_max: usize::MAX,
    reply_max: usize::MAX,
};

impl<'a> Iterator for Elements<'a> {
    type Item = Reply<'a>;

    fn next(&mut self) -> Option<Reply<'a>> {
        self.left = self.left.checked_sub(1)?;
        match Replies::new(UNLIMITED).next(self.bytes) {
            Outcome::Done { value, used } => {
                self.bytes = &self.bytes[used..];
                Some(value)
            }
            // Unreachable, because a `Many` holds only complete, validated elements.
            Outcome::Partial { .. } | Outcome::Fault(_) => None,
        }
    }
}
