//! The server's parser for requests, which are arrays of bulk strings (`*2\r\n$3\r\nGET\r\n$1\r\nk\r\n`) or inline
//! commands.
//!
//! Arguments are ranges of the input, so nothing is copied and an ordinary request allocates nothing. For an incomplete
//! request the reader saves its progress, so each byte is examined at most twice, no matter how the input is
//! fragmented. The saved progress is boxed and exists only while a request is incomplete, so an idle connection needs
//! only an eight-byte pointer for it.
//!
//! The reader stores eight bytes for each argument, and each argument in an array takes at least six bytes of input, so memory use is
//! proportional to the input. An argument is recorded only after it has arrived, so announcing a large count allocates nothing.

mod inline;

use super::error::ParseError;
use super::number::{ReadError, number_line, short_number};
use crate::{BLOB_MIN, Outcome};
use memchr::memchr;
use smallvec::SmallVec;
use std::borrow::Cow;
use std::ops::{Index, Range};

/// The maximum number of arguments before AUTH, as in Redis.
const UNAUTHENTICATED_ARGUMENTS_MAX: i64 = 10;
/// The maximum length of an argument before AUTH, in bytes, as in Redis.
const UNAUTHENTICATED_BULK_MAX: i64 = 16_384;
/// The number of arguments stored without an allocation. SET with all its options has seven.
const SPANS_INLINE: usize = 8;

/// The position of an argument within its request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    start: u32,
    end: u32,
}

impl Span {
    #[inline]
    pub(super) fn new(start: usize, end: usize) -> Self {
        Span { start: start as u32, end: end as u32 }
    }

    #[inline]
    fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

pub(super) type Spans = SmallVec<Span, SPANS_INLINE>;

/// The size limits for one request. Higher limits let an incomplete request hold more memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of arguments, including the command name.
    pub arguments_max: usize,
    /// The maximum length of an argument in bytes.
    pub bulk_max: usize,
    /// The maximum length in bytes of an inline request, or of the line after `*` or `$`.
    pub inline_max: usize,
    /// The maximum size of a whole request in bytes. It is capped at `u32::MAX`.
    pub request_max: usize,
    /// Whether the client is unauthenticated. As in Redis, it may then send only 10 arguments of 16 KiB each.
    pub stranger: bool,
}

impl Default for Limits {
    /// The limits for an authenticated client: 1,048,576 arguments of 16 MiB each, lines of 64 KiB and requests of 256
    /// MiB.
    fn default() -> Self {
        Limits {
            arguments_max: 1024 * 1024,
            bulk_max: 16 * 1024 * 1024,
            inline_max: 64 * 1024,
            request_max: 256 * 1024 * 1024,
            stranger: false,
        }
    }
}

/// The arguments of one request, starting with the command name.
///
/// A request can be empty (`*0\r\n`, `*-1\r\n` or an empty line). Consume it without replying, as Redis does.
#[derive(Debug, Clone)]
pub struct Request<'a> {
    text: Cow<'a, [u8]>,
    spans: Spans,
}

impl Request<'_> {
    /// Returns the number of arguments, including the command name.
    #[inline]
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Returns whether the request has no arguments, in which case it gets no reply.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Returns the argument at `index`. The command name is at index 0.
    #[inline]
    pub fn get(&self, index: usize) -> Option<&[u8]> {
        self.spans.get(index).map(|span| &self.text[span.range()])
    }

    /// Iterates over the arguments, starting at index `first`.
    #[inline]
    pub fn arguments(&self, first: usize) -> Arguments<'_> {
        Arguments { text: &self.text, spans: self.spans.get(first..).unwrap_or_default().iter() }
    }

    /// Returns the range of an argument within the input. Returns `None` if `index` is out of bounds, or for an inline
    /// command with quotes, whose unescaped arguments are not part of the input.
    #[inline]
    pub fn range(&self, index: usize) -> Option<Range<usize>> {
        match &self.text {
            Cow::Borrowed(_) => self.spans.get(index).map(|span| span.range()),
            Cow::Owned(_) => None,
        }
    }

    /// Returns the range of the last argument within the input if it has at least [`BLOB_MIN`] bytes. The caller can
    /// then share the buffer instead of copying the value.
    #[inline]
    pub fn blob(&self) -> Option<Range<usize>> {
        self.range(self.len().checked_sub(1)?).filter(|range| range.len() >= BLOB_MIN)
    }
}

impl Index<usize> for Request<'_> {
    type Output = [u8];

    /// Returns the argument at `index`. Panics if `index` is not below [`Request::len`].
    #[inline]
    fn index(&self, index: usize) -> &[u8] {
        &self.text[self.spans[index].range()]
    }
}

/// An iterator over the arguments of a request.
#[derive(Debug, Clone)]
pub struct Arguments<'r> {
    text: &'r [u8],
    spans: std::slice::Iter<'r, Span>,
}

impl<'r> Iterator for Arguments<'r> {
    type Item = &'r [u8];

    #[inline]
    fn next(&mut self) -> Option<&'r [u8]> {
        self.spans.next().map(|span| &self.text[span.range()])
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.spans.size_hint()
    }
}

impl ExactSizeIterator for Arguments<'_> {}

/// Parses requests from a connection's input. Each connection needs its own reader.
///
/// After `Partial`, the next call must pass the same bytes followed by new ones. After `Done`, the next call must pass
/// the input that follows the first `used` bytes.
#[derive(Debug)]
pub struct Reader {
    limits: Limits,
    partial: Option<Box<Progress>>,
}

/// The state of parsing an incomplete request.
#[derive(Debug, Default)]
struct Progress {
    /// The number of arguments that have not arrived completely.
    left: usize,
    /// The length of the current argument, once its `$` line has been read. `at` is then the offset of the argument's
    /// first byte.
    length: Option<usize>,
    /// The offset up to which the input has been parsed. It is 0 until the `*` line is complete.
    at: usize,
    /// The offset up to which the input has been searched without finding a line ending.
    seen: usize,
    spans: Spans,
}

impl Reader {
    /// Creates a reader for a new connection.
    pub fn new(limits: Limits) -> Self {
        let mut reader = Reader { limits, partial: None };
        reader.set_limits(limits);
        reader
    }

    /// Changes the limits for the following requests, for example after AUTH.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = Limits { request_max: limits.request_max.min(u32::MAX as usize), ..limits };
    }

    /// Returns whether the reader is between requests, with no incomplete request pending.
    #[inline]
    pub fn is_at_start(&self) -> bool {
        self.partial.is_none()
    }

    /// Returns the current limits.
    #[inline]
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// Call this after `Partial { need }`. Returns whether the incomplete argument is the request's *last* argument and
    /// has at least [`BLOB_MIN`] bytes. If so, `need` is the exact length of the request, and the caller can avoid
    /// copying the value by receiving the request into one buffer of that size. For a large argument that is not the
    /// last, the length of the request is still unknown, so such a buffer would have to grow again.
    pub fn blob_pending(&self) -> bool {
        let last = self.partial.as_ref().filter(|progress| progress.left == 1);
        last.is_some_and(|progress| progress.length >= Some(BLOB_MIN))
    }

    /// Parses the first request in `bytes`, which must hold all unconsumed input.
    #[inline]
    pub fn next<'a>(&mut self, bytes: &'a [u8]) -> Outcome<Request<'a>, ParseError> {
        match bytes.first() {
            Some(b'*') => {}
            Some(_) => return self.inline(bytes),
            None => return Outcome::Partial { need: 1 },
        }
        if self.partial.is_none()
            && let Some((spans, used)) = parse_short(bytes, &self.limits)
        {
            return Outcome::Done { value: Request { text: Cow::Borrowed(&bytes[..used]), spans }, used };
        }
        self.resume(bytes)
    }

    /// Continues an incomplete request, or starts one that the fast path did not accept. The saved progress ensures
    /// that this method does not rescan the input. A byte is examined twice only if the fast path has already examined
    /// it before giving up.
    #[inline(never)]
    fn resume<'a>(&mut self, bytes: &'a [u8]) -> Outcome<Request<'a>, ParseError> {
        let mut progress = self.partial.take().unwrap_or_default();
        match progress.advance(bytes, &self.limits) {
            Ok(()) => {
                let Progress { at, spans, .. } = *progress;
                Outcome::Done { value: Request { text: Cow::Borrowed(&bytes[..at]), spans }, used: at }
            }
            Err(ReadError::Partial { need }) => {
                self.partial = Some(progress);
                Outcome::Partial { need }
            }
            Err(ReadError::Fault(fault)) => Outcome::Fault(fault),
        }
    }

    #[cold]
    fn inline<'a>(&mut self, bytes: &'a [u8]) -> Outcome<Request<'a>, ParseError> {
        let bound = bytes.len().min(self.limits.inline_max + 1);
        let seen = self.partial.take().map_or(0, |progress| progress.seen).min(bound);
        let Some(found) = memchr(b'\n', &bytes[seen..bound]) else {
            if bytes.len() > self.limits.inline_max {
                return Outcome::Fault(ParseError::InlineTooBig);
            }
            self.partial = Some(Box::new(Progress { seen: bound, ..Progress::default() }));
            return Outcome::Partial { need: bytes.len() + 1 };
        };
        let end = seen + found;
        let line = bytes[..end].strip_suffix(b"\r").unwrap_or(&bytes[..end]);
        match inline::split(line) {
            Ok((text, spans)) => Outcome::Done { value: Request { text, spans }, used: end + 1 },
            Err(fault) => Outcome::Fault(fault),
        }
    }
}

/// The fast path for a complete request with a few short arguments. Returns `None` for any other input. A request that
/// takes this path is too small to exceed the limits for unauthenticated clients, so only the other limits are checked.
#[inline]
fn parse_short(bytes: &[u8], limits: &Limits) -> Option<(Spans, usize)> {
    let (count, mut at) = short_number(bytes, 1)?;
    let mut spans = [Span::new(0, 0); SPANS_INLINE];
    if count > limits.arguments_max {
        return None;
    }
    for span in spans.get_mut(..count)? {
        if bytes.get(at) != Some(&b'$') {
            return None;
        }
        let (length, start) = short_number(bytes, at + 1)?;
        let end = start + length;
        if length > limits.bulk_max || end + 2 > bytes.len() {
            return None;
        }
        *span = Span::new(start, end);
        at = end + 2;
    }
    (at <= limits.request_max).then(|| (Spans::inline_with_length(spans, count), at))
}

impl Progress {
    /// Parses as much of the input as possible, starting at `at`.
    #[inline]
    fn advance(&mut self, bytes: &[u8], limits: &Limits) -> Result<(), ReadError<ParseError>> {
        if self.at == 0 {
            let faults = [ParseError::MultibulkLength, ParseError::MultibulkCountTooBig];
            let (value, next) = number_line(bytes, 1, &mut self.seen, limits.inline_max, faults)?;
            (self.left, self.at) = (count(value, limits)?, next);
        }
        while self.left > 0 {
            let length = match self.length {
                Some(length) => length,
                None => self.bulk_line(bytes, limits)?,
            };
            // As in Redis, the two bytes after an argument are skipped without being checked.
            let end = self.at + length;
            if end + 2 > bytes.len() {
                self.length = Some(length);
                return Err(ReadError::Partial { need: end + 2 });
            }
            self.spans.push(Span::new(self.at, end));
            (self.at, self.left, self.length) = (end + 2, self.left - 1, None);
        }
        Ok(())
    }

    /// Parses the `$` line at `at`, advances past it, and returns the length after checking it against the limits.
    #[inline]
    fn bulk_line(&mut self, bytes: &[u8], limits: &Limits) -> Result<usize, ReadError<ParseError>> {
        match bytes.get(self.at) {
            Some(b'$') => {}
            Some(&byte) => return Err(ReadError::Fault(ParseError::NotABulk(byte))),
            None => return Err(ReadError::Partial { need: self.at + 1 }),
        }
        let faults = [ParseError::BulkLength, ParseError::BulkCountTooBig];
        let (value, next) = number_line(bytes, self.at + 1, &mut self.seen, limits.inline_max, faults)?;
        let length = length(value, limits)?;
        if next + length + 2 > limits.request_max {
            return Err(ReadError::Fault(ParseError::RequestTooBig));
        }
        self.at = next;
        Ok(length)
    }
}

/// Validates the argument count. As in Redis, a negative count means no arguments.
#[inline]
fn count(value: i64, limits: &Limits) -> Result<usize, ParseError> {
    let count = usize::try_from(value.max(0)).map_err(|_| ParseError::MultibulkLength)?;
    if count > limits.arguments_max {
        return Err(ParseError::MultibulkLength);
    }
    if limits.stranger && value > UNAUTHENTICATED_ARGUMENTS_MAX {
        return Err(ParseError::StrangerMultibulk);
    }
    Ok(count)
}

#[inline]
fn length(value: i64, limits: &Limits) -> Result<usize, ParseError> {
    let length = usize::try_from(value).map_err(|_| ParseError::BulkLength)?;
    if length > limits.bulk_max {
        return Err(ParseError::BulkLength);
    }
    if limits.stranger && value > UNAUTHENTICATED_BULK_MAX {
        return Err(ParseError::StrangerBulk);
    }
    Ok(length)
}
