//! Determines where a message ends and whether the connection persists (RFC 9112 sections 6.3 and 9.3).
//!
//! To make two parsers disagree, attackers repeat the framing headers, give them several values or misspell them. Each
//! header is therefore accepted in one form only, and a duplicate is an error. The only exception is a response that
//! repeats the same Content-Length, which is unambiguous.

use super::Version;
use super::byte::trim;
use super::error::ParseError;
use super::text::tokens;

/// How the body of a message is delimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// There is no body.
    None,
    /// The body has this many bytes. Parsers return [`Framing::None`] for a length of 0, but writers accept 0.
    Length(u64),
    /// The body uses the chunked transfer coding.
    Chunked,
    /// The body extends until the connection closes. This applies only to responses.
    UntilClose,
    /// The connection switches to another protocol in both directions, after a 101 response or after a 2xx response to
    /// CONNECT. This applies only to responses.
    Tunnel,
}

/// The options in the Connection headers of a message (RFC 9110 section 7.6.1).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Connection {
    /// `close`
    pub close: bool,
    /// `keep-alive`
    pub keep_alive: bool,
    /// `upgrade`
    pub upgrade: bool,
    /// Whether there is any option besides the three above. Such an option is the name of a hop-by-hop header.
    pub names_others: bool,
}

impl Connection {
    fn note(&mut self, value: &[u8]) {
        match value.contains(&b',') {
            true => tokens(value).for_each(|token| self.note_one(token)),
            false if value.is_empty() => {}
            false => self.note_one(value),
        }
    }

    fn note_one(&mut self, token: &[u8]) {
        match token.len() {
            5 if token.eq_ignore_ascii_case(b"close") => self.close = true,
            7 if token.eq_ignore_ascii_case(b"upgrade") => self.upgrade = true,
            10 if token.eq_ignore_ascii_case(b"keep-alive") => self.keep_alive = true,
            _ => self.names_others = true,
        }
    }

    /// Returns whether another message may follow this one (RFC 9112 section 9.3).
    #[inline]
    #[must_use]
    pub fn persists(self, version: Version) -> bool {
        match version {
            Version::Http11 => !self.close,
            Version::Http10 => self.keep_alive && !self.close,
        }
    }
}

/// The values of the headers that the parser interprets, collected while a head is parsed.
#[derive(Debug, Default)]
pub(super) struct KnownHeaders<'a> {
    pub(super) connection: Connection,
    pub(super) host: Option<&'a [u8]>,
    pub(super) hosts: u16,
    pub(super) upgrade: Option<&'a [u8]>,
    length: Option<&'a [u8]>,
    lengths: u16,
    codings: Codings,
    expects_continue: bool,
    expects_other: bool,
}

/// Compares the token `name` with a lowercase name, ignoring case. Each byte is converted to lowercase by setting bit
/// 0x20. This causes no false match, because setting that bit never turns a digit or a punctuation character of a token
/// into a letter or a hyphen.
#[inline(always)]
fn is_name<const N: usize>(name: &[u8], lowercase: &[u8; N]) -> bool {
    match <&[u8; N]>::try_from(name) {
        Ok(name) => name
            .iter()
            .zip(lowercase)
            .fold(true, |same, (byte, lowercase)| same & (byte | 0x20 == *lowercase)),
        Err(_) => false,
    }
}

/// A summary of the transfer codings in all Transfer-Encoding headers, treated as one list.
#[derive(Debug, Default)]
struct Codings {
    /// Whether there was a Transfer-Encoding, even an empty one.
    is_present: bool,
    chunked: u16,
    ends_chunked: bool,
    others: bool,
}

impl<'a> KnownHeaders<'a> {
    /// Records a header if the parser interprets it. Checking the name's length and first letter is cheap, and rules
    /// out nearly all other headers.
    #[inline(always)]
    pub(super) fn note(&mut self, name: &'a [u8], value: &'a [u8]) {
        let first = name.first().map_or(0, |byte| byte | 0x20);
        match (name.len(), first) {
            (4, b'h') | (6, b'e') | (7, b'u') | (10, b'c') | (14, b'c') | (17, b't') => {
                self.note_likely(name, value);
            }
            _ => {}
        }
    }

    #[inline]
    fn note_likely(&mut self, name: &'a [u8], value: &'a [u8]) {
        match name.len() {
            4 if is_name(name, b"host") => {
                self.hosts += 1;
                self.host = Some(value);
            }
            6 if is_name(name, b"expect") => self.expect(value),
            7 if is_name(name, b"upgrade") => self.upgrade = self.upgrade.or(Some(value)),
            10 if is_name(name, b"connection") => self.connection.note(value),
            14 if is_name(name, b"content-length") => {
                self.lengths += 1;
                self.length = Some(value);
            }
            17 if is_name(name, b"transfer-encoding") => self.codings.note(value),
            _ => {}
        }
    }

    fn expect(&mut self, value: &[u8]) {
        for token in tokens(value) {
            match token.eq_ignore_ascii_case(b"100-continue") {
                true => self.expects_continue = true,
                false => self.expects_other = true,
            }
        }
    }

    /// Returns the Content-Length, if there is one. Fails if it is invalid or repeated.
    pub(super) fn length(&self) -> Result<Option<u64>, ParseError> {
        match (self.lengths, self.length) {
            (0, _) | (_, None) => Ok(None),
            (1, Some(value)) => number(value).map(Some),
            (_, Some(_)) => Err(ParseError::LengthRepeated),
        }
    }

    /// If Content-Length has several values and all of them are equal, merges them into one. The values may come from
    /// several headers or from a comma-separated list. Returns `true` if the values were merged. Use this only for
    /// responses (RFC 9112 section 6.3), because a second length in a request is a smuggling technique.
    pub(super) fn merge_lengths(&mut self, headers: impl Iterator<Item = &'a [u8]>) -> bool {
        let mut values = headers.flat_map(|value| value.split(|&byte| byte == b',')).map(trim);
        let Some(first) = values.next() else { return false };
        let length = number(first);
        let all_equal = length.is_ok() && values.all(|value| number(value) == length);
        if all_equal {
            (self.lengths, self.length) = (1, Some(first));
        }
        all_equal
    }

    /// Returns the framing that the headers declare, or `None` if they declare none.
    pub(super) fn framing(&self, version: Version) -> Result<Option<Framing>, ParseError> {
        if !self.codings.is_present {
            return Ok(self.length()?.map(|length| match length {
                0 => Framing::None,
                length => Framing::Length(length),
            }));
        }
        match (&self.codings, version) {
            _ if self.lengths > 0 => Err(ParseError::LengthAndCoding),
            (_, Version::Http10) => Err(ParseError::CodingInOldVersion),
            (codings, Version::Http11) => codings.validate().map(|()| Some(Framing::Chunked)),
        }
    }

    /// Returns whether the client expects a 100 response. Expect is ignored in HTTP/1.0 (RFC 9110 section 10.1.1).
    pub(super) fn expectation(&self, version: Version) -> Result<bool, ParseError> {
        match version {
            Version::Http10 => Ok(false),
            Version::Http11 if self.expects_other => Err(ParseError::Expectation),
            Version::Http11 => Ok(self.expects_continue),
        }
    }
}

impl Codings {
    fn note(&mut self, value: &[u8]) {
        self.is_present = true;
        for coding in value.split(|&byte| byte == b',') {
            // An empty element counts as an unknown coding here, although it is skipped in other headers that hold a
            // list.
            self.ends_chunked = trim(coding).eq_ignore_ascii_case(b"chunked");
            self.chunked = self.chunked.saturating_add(u16::from(self.ends_chunked));
            self.others |= !self.ends_chunked;
        }
    }

    fn validate(&self) -> Result<(), ParseError> {
        match (self.ends_chunked, self.chunked, self.others) {
            (false, _, _) => Err(ParseError::CodingNotChunked),
            (true, 1, false) => Ok(()),
            (true, 1, true) => Err(ParseError::CodingUnknown),
            (true, _, _) => Err(ParseError::CodingRepeated),
        }
    }
}

/// The largest accepted length. Many other programs store lengths as signed 64-bit integers and would misread a larger
/// value.
const LENGTH_MAX: u64 = i64::MAX as u64;

/// Parses a Content-Length value, which must consist of one or more digits. A comma-separated list gets a different
/// error than other invalid text, so that the error response describes the actual problem.
fn number(value: &[u8]) -> Result<u64, ParseError> {
    if value.is_empty() || !value.iter().all(u8::is_ascii_digit) {
        let is_list = value.contains(&b',');
        return Err(if is_list { ParseError::LengthRepeated } else { ParseError::LengthInvalid });
    }
    let number = std::str::from_utf8(value).ok().and_then(|digits| digits.parse::<u64>().ok());
    number.filter(|number| *number <= LENGTH_MAX).ok_or(ParseError::LengthOverflow)
}
