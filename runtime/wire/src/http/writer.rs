//! Serializes request and response heads into an output buffer.
//!
//! Every name and value is validated before it is written, so that untrusted input cannot inject a header. The framing
//! headers can be written only by [`HeadWriter::framing`], and only once per message.

use super::byte::{is_all_token, is_all_value};
use super::fields::Field;
use super::framing::Framing;
use super::{Method, Version};
use core::fmt::NumBuffer;
use percent_encoding::{AsciiSet, utf8_percent_encode};
use std::borrow::Cow;
use std::fmt;

/// Why a field was not written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unsayable {
    /// The name is not a token.
    Name,
    /// The value holds a control byte (a line end, NUL), or begins or ends with white space.
    Value,
    /// The field is Content-Length or Transfer-Encoding, which only [`HeadWriter::framing`] may write.
    Framing,
}

impl fmt::Display for Unsayable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Unsayable::Name => "a header name must be a token",
            Unsayable::Value => "a header value must not hold control bytes or begin or end with white space",
            Unsayable::Framing => "framing headers cannot be set as ordinary fields",
        })
    }
}

impl std::error::Error for Unsayable {}

/// Appends one head to a buffer. Call [`HeadWriter::end`] to complete it.
#[derive(Debug)]
#[must_use = "the head is incomplete until `end` is called"]
pub struct HeadWriter<'o> {
    out: &'o mut Vec<u8>,
    framed: bool,
}

impl<'o> HeadWriter<'o> {
    /// Starts an HTTP/1.1 request head. The caller must write the Host header. Non-ASCII characters in the target are
    /// percent-encoded, as browsers do (RFC 3987 section 3.1).
    ///
    /// # Errors
    /// Returns [`Unsayable::Value`] if the target is empty or contains a space, a control byte or `#`, and
    /// [`Unsayable::Name`] if the method is not a token. Nothing is appended on error.
    pub fn request(out: &'o mut Vec<u8>, method: Method<'_>, target: &str) -> Result<Self, Unsayable> {
        if !is_all_token(method.as_str().as_bytes()) {
            return Err(Unsayable::Name);
        }
        if target.is_empty() || !target.bytes().all(super::byte::is_target) {
            return Err(Unsayable::Value);
        }
        let target = Cow::from(utf8_percent_encode(target, &AsciiSet::EMPTY));
        for part in [method.as_str(), " ", &target, " HTTP/1.1\r\n"] {
            out.extend_from_slice(part.as_bytes());
        }
        Ok(HeadWriter { out, framed: false })
    }

    /// Starts a response head. An empty `reason` is replaced by the standard reason phrase.
    ///
    /// # Panics
    /// If the status does not have three digits or the reason contains a control byte. Values from the response parser
    /// or from [`reason`](super::reason) are always valid.
    pub fn response(out: &'o mut Vec<u8>, version: Version, status: u16, reason: impl AsRef<[u8]>) -> Self {
        assert!((100..1000).contains(&status), "invalid status {status}");
        let reason = match reason.as_ref() {
            [] => super::reason(status).as_bytes(),
            reason => reason,
        };
        assert!(is_all_value(reason), "the reason contains a control byte");
        out.extend_from_slice(version.as_str().as_bytes());
        let digits = [status / 100, status / 10 % 10, status % 10].map(|digit| b'0' + digit as u8);
        out.extend_from_slice(&[b' ', digits[0], digits[1], digits[2], b' ']);
        out.extend_from_slice(reason);
        out.extend_from_slice(b"\r\n");
        HeadWriter { out, framed: false }
    }

    /// Writes a field whose name or value may be untrusted.
    ///
    /// # Errors
    /// Returns [`Unsayable`], and appends nothing, if the field is invalid or is a framing header.
    pub fn field(&mut self, name: &str, value: impl AsRef<[u8]>) -> Result<(), Unsayable> {
        field_line(self.out, name.as_bytes(), value.as_ref())
    }

    /// Writes a field that is known to be valid, such as a constant or a formatted number or date.
    ///
    /// # Panics
    /// If [`field`](Self::field) would return an error.
    pub fn known(&mut self, name: &'static str, value: impl AsRef<[u8]>) {
        let written = self.field(name, value);
        assert!(written.is_ok(), "{name}: {written:?}");
    }

    /// Forwards a parsed field. Framing headers are silently dropped.
    #[inline]
    pub fn pass(&mut self, field: Field<'_>) {
        if !is_framing(field.name()) {
            line(self.out, field.name(), field.value());
        }
    }

    /// Writes `Content-Length`, `Transfer-Encoding: chunked`, or no header, depending on the framing. For a 304 or a
    /// response to HEAD, pass the length that the body would have had.
    ///
    /// [`Framing::None`] writes no header, which is correct for requests without a body and for 1xx, 204 and 304
    /// responses. Other empty responses need `Length(0)`, because the client would otherwise wait for the connection to
    /// close. HTTP/1.0 clients do not support chunks, so a response of unknown length to such a client must use
    /// [`Framing::UntilClose`], even if the status line has HTTP/1.1.
    ///
    /// # Panics
    /// If it is called twice, because duplicate framing headers allow request smuggling.
    pub fn framing(&mut self, framing: Framing) {
        assert!(!self.framed, "the framing of a message was already written");
        self.framed = true;
        match framing {
            Framing::Length(length) => {
                let mut digits = NumBuffer::new();
                line(self.out, b"Content-Length", length.format_into(&mut digits).as_bytes());
            }
            Framing::Chunked => line(self.out, b"Transfer-Encoding", b"chunked"),
            Framing::None | Framing::UntilClose | Framing::Tunnel => {}
        }
    }

    /// Writes `Connection: close` or `Connection: keep-alive` if `persists` differs from the default behaviour of the
    /// peer's HTTP version.
    pub fn persistence(&mut self, version: Version, persists: bool) {
        match (version, persists) {
            (Version::Http11, true) | (Version::Http10, false) => {}
            (Version::Http11, false) => line(self.out, b"Connection", b"close"),
            (Version::Http10, true) => line(self.out, b"Connection", b"keep-alive"),
        }
    }

    /// Completes the head with an empty line.
    #[inline]
    pub fn end(self) {
        self.out.extend_from_slice(b"\r\n");
    }
}

/// Validates a field and appends its line.
pub(super) fn field_line(out: &mut Vec<u8>, name: &[u8], value: &[u8]) -> Result<(), Unsayable> {
    check_field(name, value)?;
    line(out, name, value);
    Ok(())
}

/// Checks a field as [`HeadWriter::field`] does, without writing it.
///
/// # Errors
/// Returns the reason why the field cannot be written.
pub fn check_field(name: &[u8], value: &[u8]) -> Result<(), Unsayable> {
    if !is_all_token(name) {
        return Err(Unsayable::Name);
    }
    let padded = matches!(value, [b' ' | b'\t', ..] | [.., b' ' | b'\t']);
    if padded || !is_all_value(value) {
        return Err(Unsayable::Value);
    }
    if is_framing(name) {
        return Err(Unsayable::Framing);
    }
    Ok(())
}

#[inline]
fn is_framing(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"content-length") || name.eq_ignore_ascii_case(b"transfer-encoding")
}

#[inline]
fn line(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    out.reserve(name.len() + value.len() + 4);
    out.extend_from_slice(name);
    out.extend_from_slice(b": ");
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
}
