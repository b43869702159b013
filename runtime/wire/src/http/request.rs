//! Parses request heads, from a request line such as `GET /a?b HTTP/1.1` to the empty line.
//!
//! Nothing is copied, and an ordinary head that arrives whole needs no allocation. A slow client cannot cause quadratic
//! work, because the incremental parser examines each byte only twice: when the byte arrives, and again when the head
//! is complete. A syntax error is reported as soon as the offending byte arrives.

use super::error::ParseError;
use super::fast_path::{self, RequestParts};
use super::fields::Fields;
use super::framing::{Framing, KnownHeaders};
use super::limits::Limits;
use super::method::{Asked, Method};
use super::progress::{Progress, Role, outcome};
use super::target::{self, Target, is_host};
use super::{Version, text};
use crate::Outcome;

/// The head of one request. Its body is delimited by [`RequestHead::framing`] and parsed by a [`Body`](super::Body).
#[derive(Debug, Clone)]
pub struct RequestHead<'a> {
    /// The request method.
    pub method: Method<'a>,
    /// The request target as it was sent. It is not empty, has only visible characters, and has a form that the method
    /// allows.
    pub target: &'a str,
    /// The client's HTTP version.
    pub version: Version,
    /// The header fields.
    pub fields: Fields<'a>,
    /// The framing of the body: none, a length, or chunked.
    pub framing: Framing,
    /// Whether the client allows the connection to be reused (RFC 9112 section 9.3).
    pub persistent: bool,
    /// Whether the client waits for a 100 response before it sends the body (RFC 9110 section 10.1.1). If the body has
    /// already started to arrive, the server should not send the 100 response.
    pub expects_continue: bool,
    /// The host and optional port that the request is for. They come from the target if the target includes them, and
    /// otherwise from the Host header. The value is `None` if an HTTP/1.0 client sent no host in either place, and an
    /// empty string if the Host header was empty.
    pub host: Option<&'a str>,
    /// The protocols that the client offers in its Upgrade header. This is `None` unless the Connection header lists
    /// `upgrade` and the version is HTTP/1.1 (RFC 9110 section 7.8). The protocol changes only after a 101 response. An offer that includes
    /// `h2c` (HTTP/2 without TLS) is ignored, because that upgrade is obsolete (RFC 9113 section 3.1) and would bypass all of a proxy's
    /// checks.
    pub upgrade: Option<&'a [u8]>,
}

impl<'a> RequestHead<'a> {
    /// Returns the target, parsed into one of its four forms.
    #[must_use]
    pub fn form(&self) -> Target<'a> {
        // The parser has already rejected invalid targets.
        target::parse(self.method, self.target).unwrap_or(Target::Asterisk)
    }

    /// Returns the undecoded path, which starts with `/` or is `*`. It is empty for an authority-form target.
    #[inline]
    #[must_use]
    pub fn path(&self) -> &'a str {
        match self.target.as_bytes().first() {
            Some(b'/') => text::cut(self.target, '?').0,
            _ => self.form().path(),
        }
    }

    /// Returns the undecoded text after the first `?`.
    #[inline]
    #[must_use]
    pub fn query(&self) -> Option<&'a str> {
        match self.target.as_bytes().first() {
            Some(b'/') => text::cut(self.target, '?').1,
            _ => self.form().query(),
        }
    }

    /// Returns the information about this request that is needed to parse its response.
    #[must_use]
    pub fn asked(&self) -> Asked {
        Asked::of(self.method, self.upgrade.is_some())
    }

    /// Builds a head from individually well-formed parts, checking that they are consistent.
    #[inline(always)]
    fn validate(parts: RequestParts<'a>, limits: &Limits) -> Result<Self, ParseError> {
        let RequestParts { method, target, version, fields, known } = parts;
        let method = Method::of(method);
        let host = host(&known, target::check(method, target)?, version)?;
        let framing = known.framing(version)?.unwrap_or(Framing::None);
        if let Framing::Length(length) = framing
            && length > limits.body_max
        {
            return Err(ParseError::BodyTooLong);
        }
        Ok(RequestHead {
            method,
            target,
            version,
            framing,
            persistent: known.connection.persists(version),
            expects_continue: known.expectation(version)?,
            host,
            upgrade: known.upgrade.filter(|protocols| {
                known.connection.upgrade && version == Version::Http11 && !text::has_token(protocols, "h2c")
            }),
            fields,
        })
    }
}

/// Determines the host of a request (RFC 9112 sections 3.2 and 3.3).
#[inline]
fn host<'a>(
    known: &KnownHeaders<'a>,
    authority: Option<&'a str>,
    version: Version,
) -> Result<Option<&'a str>, ParseError> {
    let header = match (known.hosts, version) {
        (0, Version::Http10) => None,
        (0, Version::Http11) => return Err(ParseError::HostMissing),
        (1, _) => known.host,
        _ => return Err(ParseError::HostRepeated),
    };
    let check =
        |host| std::str::from_utf8(host).ok().filter(|_| is_host(host)).ok_or(ParseError::HostInvalid);
    Ok(authority.or(header.map(check).transpose()?))
}

/// Parses request heads from a connection's input. Each connection needs its own reader.
///
/// After `Partial`, the next call must pass the same bytes followed by new ones. After `Done`, the next call must pass
/// the bytes that follow the head and its body.
#[derive(Debug)]
pub struct RequestReader {
    limits: Limits,
    progress: Progress,
}

impl RequestReader {
    /// Creates a reader for a new connection.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        RequestReader { limits: limits.cut(), progress: Progress::new(Role::Request) }
    }

    /// Returns whether part of a head has arrived. From then on, the caller should apply its timeout for reading a
    /// head.
    #[inline]
    #[must_use]
    pub fn has_begun(&self) -> bool {
        !self.progress.is_fresh()
    }

    /// Parses the first request head in `bytes`, which must hold all unconsumed input.
    #[inline]
    pub fn next<'a>(&mut self, bytes: &'a [u8]) -> Outcome<RequestHead<'a>, ParseError> {
        if self.progress.is_fresh()
            && let Some((parts, used)) = fast_path::request(bytes, &self.limits)
        {
            return outcome(RequestHead::validate(parts, &self.limits), used);
        }
        self.resume(bytes)
    }

    /// Runs the incremental parser (`Progress`), either to continue an incomplete head or to start on a head that the fast path did not
    /// accept.
    #[inline(never)]
    fn resume<'a>(&mut self, bytes: &'a [u8]) -> Outcome<RequestHead<'a>, ParseError> {
        let validate = |parts| RequestHead::validate(parts, &self.limits);
        let whole = |head| split(head).ok_or(ParseError::TargetByte).and_then(validate);
        self.progress.advance(bytes, &self.limits, whole)
    }
}

/// Splits a head that the incremental parser has accepted. Returns `None` if the target is not UTF-8.
fn split(text: &[u8]) -> Option<RequestParts<'_>> {
    let line_end = memchr::memchr(b'\r', text)?;
    let mut words = std::str::from_utf8(&text[..line_end]).ok()?.split(' ');
    let (method, target) = (words.next()?, words.next()?);
    let version = match words.next()? {
        "HTTP/1.0" => Version::Http10,
        _ => Version::Http11,
    };
    let (fields, known) = Fields::split(text, line_end + 2);
    Some(RequestParts { method, target, version, fields, known })
}
