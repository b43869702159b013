//! Parses response heads, from a status line such as `HTTP/1.1 200 OK` to the empty line.
//!
//! The framing of a response also depends on the request (RFC 9112 section 6.3). For example, a response to HEAD never
//! has a body. `ResponseReader::next` therefore takes the kind of request as an argument.

use super::Version;
use super::error::ParseError;
use super::fast_path::{self, ResponseParts};
use super::fields::Fields;
use super::framing::{Framing, KnownHeaders};
use super::limits::Limits;
use super::method::Asked;
use super::progress::{Progress, Role, outcome};
use crate::Outcome;

/// The head of one response.
#[derive(Debug, Clone)]
pub struct ResponseHead<'a> {
    /// The server's HTTP version.
    pub version: Version,
    /// The status code, from 100 to 999. Treat codes above 599 like 500 (RFC 9110 section 15).
    pub status: u16,
    /// The reason phrase, which is only informational and may be empty.
    pub reason: &'a [u8],
    /// The header fields.
    pub fields: Fields<'a>,
    /// The framing of the body.
    pub framing: Framing,
    /// Whether the connection can be used for another request when the body has been read.
    pub persistent: bool,
    /// The Content-Length header, even if no body follows, as in a 304 or a response to HEAD.
    pub length: Option<u64>,
}

impl<'a> ResponseHead<'a> {
    /// Returns whether this is a 1xx response that precedes the final one. A 101 is not interim, because the connection
    /// switches to another protocol after it.
    #[inline]
    #[must_use]
    pub fn is_interim(&self) -> bool {
        self.status < 200 && self.status != 101
    }

    fn validate(
        parts: ResponseParts<'a>,
        asked: Asked,
        limits: &Limits,
        merges_lengths: bool,
    ) -> Result<Self, ParseError> {
        let ResponseParts { version, status, reason, fields, mut known } = parts;
        let declared = match known.framing(version) {
            Err(ParseError::LengthRepeated)
                if merges_lengths && known.merge_lengths(fields.all("content-length")) =>
            {
                known.framing(version)?
            }
            declared => declared?,
        };
        let framing = framing(&known, declared, status, asked)?;
        if let Framing::Length(length) = framing
            && length > limits.body_max
        {
            return Err(ParseError::BodyTooLong);
        }
        Ok(ResponseHead {
            version,
            status,
            reason,
            framing,
            persistent: known.connection.persists(version) && is_unambiguous(framing, declared, status),
            length: known.length()?,
            fields,
        })
    }
}

/// Determines the framing of a response's body by applying the rules of RFC 9112 section 6.3 in order.
fn framing(
    known: &KnownHeaders<'_>,
    declared: Option<Framing>,
    status: u16,
    asked: Asked,
) -> Result<Framing, ParseError> {
    Ok(match (status, asked) {
        (101, Asked::Upgrade) if known.connection.upgrade && known.upgrade.is_some() => Framing::Tunnel,
        (101, _) => return Err(ParseError::SwitchUnasked),
        (100..=199 | 204 | 304, _) | (_, Asked::Head) => Framing::None,
        (200..=299, Asked::Connect) => Framing::Tunnel,
        (_, Asked::Connect | Asked::Upgrade | Asked::Plain) => declared.unwrap_or(Framing::UntilClose),
    })
}

/// Returns whether the end of the message is unambiguous, so that the connection can be reused. A 1xx or 204 response
/// must not declare a body (RFC 9110 section 8.6, RFC 9112 section 6.1). If it does, the response is parsed as having
/// no body and the connection is not reused.
fn is_unambiguous(framing: Framing, declared: Option<Framing>, status: u16) -> bool {
    match framing {
        Framing::UntilClose | Framing::Tunnel => false,
        Framing::None => {
            !matches!((status, declared), (100..=199 | 204, Some(Framing::Length(_) | Framing::Chunked)))
        }
        Framing::Length(_) | Framing::Chunked => true,
    }
}

/// Parses response heads from a connection's input. Each connection needs its own reader.
///
/// After `Partial`, the next call must pass the same bytes followed by new ones. After `Done`, the next call must pass
/// the bytes that follow the head and its body. An interim response is followed by another head for the same request.
/// The number of interim responses is unlimited, so the caller should apply a timeout.
#[derive(Debug)]
pub struct ResponseReader {
    limits: Limits,
    progress: Progress,
    merges_lengths: bool,
}

impl ResponseReader {
    /// Creates a reader for a new connection.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        ResponseReader { limits: limits.cut(), progress: Progress::new(Role::Response), merges_lengths: true }
    }

    /// Like [`new`](Self::new), but refuses a repeated Content-Length even if the values are equal, so that the caller notices it.
    #[must_use]
    pub fn without_merging(limits: Limits) -> Self {
        ResponseReader { merges_lengths: false, ..Self::new(limits) }
    }

    /// Returns whether part of a head has arrived. From then on, the request can no longer be retried transparently.
    #[inline]
    #[must_use]
    pub fn has_begun(&self) -> bool {
        !self.progress.is_fresh()
    }

    /// Parses the first response head in `bytes`, which must hold all unconsumed input. `asked` describes the request.
    #[inline]
    pub fn next<'a>(&mut self, bytes: &'a [u8], asked: Asked) -> Outcome<ResponseHead<'a>, ParseError> {
        if self.progress.is_fresh()
            && let Some((parts, used)) = fast_path::response(bytes, &self.limits)
        {
            return outcome(ResponseHead::validate(parts, asked, &self.limits, self.merges_lengths), used);
        }
        self.resume(bytes, asked)
    }

    #[inline(never)]
    fn resume<'a>(&mut self, bytes: &'a [u8], asked: Asked) -> Outcome<ResponseHead<'a>, ParseError> {
        let validate = |parts| ResponseHead::validate(parts, asked, &self.limits, self.merges_lengths);
        let whole = |head| split(head).ok_or(ParseError::Status).and_then(validate);
        self.progress.advance(bytes, &self.limits, whole)
    }
}

/// Splits a head that the incremental parser (`Progress`) has accepted. Never returns `None` for such a head.
fn split(text: &[u8]) -> Option<ResponseParts<'_>> {
    let line_end = memchr::memchr(b'\r', text)?;
    let (start, rest) = text[..line_end].split_first_chunk::<12>()?;
    let version = match start[7] {
        b'0' => Version::Http10,
        _ => Version::Http11,
    };
    let status = start[9..].iter().fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0'));
    let (fields, known) = Fields::split(text, line_end + 2);
    let reason = rest.strip_prefix(b" ").unwrap_or_default();
    Some(ResponseParts { version, status, reason, fields, known })
}
