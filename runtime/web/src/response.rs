//! HTTP responses and their validation.

use crate::headers::page_headers;
use core::fmt;
use machine::Blob;
use wire::http::{Unsayable, check_field};

/// An HTTP response. The server adds the length, date and connection headers when it sends the response.
#[derive(Clone, Debug)]
pub struct Response<'a> {
    /// The status code, such as 200.
    pub status: u16,
    /// The media type of the body, or an empty string for none.
    pub media: &'a str,
    /// Additional headers, which must pass [`check`](Self::check). Spaces and tabs around a value are removed.
    /// `Content-Length` and `Transfer-Encoding` are ignored, because the server sets them.
    pub fields: &'a [(&'a str, &'a str)],
    /// The body.
    pub body: ResponseBody<'a>,
}

/// The body of a response.
#[derive(Clone, Debug)]
pub enum ResponseBody<'a> {
    /// Bytes that are copied to the connection's output.
    Bytes(&'a [u8]),
    /// A blob that is sent without copying. Use it for large bodies.
    Blob(Blob),
}

impl ResponseBody<'_> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Blob(blob) => blob.len(),
        }
    }
}

/// The media type of JSON.
pub const JSON: &str = "application/json";
/// The media type of plain text.
pub const TEXT: &str = "text/plain; charset=utf-8";

impl<'a> Response<'a> {
    /// Creates a response with the given media type and body.
    #[must_use]
    pub const fn new(status: u16, media: &'a str, bytes: &'a [u8]) -> Self {
        Self { status, media, fields: &[], body: ResponseBody::Bytes(bytes) }
    }

    /// Creates a response without a body.
    #[must_use]
    pub const fn empty(status: u16) -> Self {
        Self::new(status, "", b"")
    }

    /// Creates a plain text response.
    #[must_use]
    pub const fn text(status: u16, text: &'a str) -> Self {
        Self::new(status, TEXT, text.as_bytes())
    }

    /// Creates a response from serialized JSON. To serialize a value, use
    /// [`HttpServer::respond_json`](crate::HttpServer::respond_json).
    #[must_use]
    pub const fn json(status: u16, bytes: &'a [u8]) -> Self {
        Self::new(status, JSON, bytes)
    }

    /// Creates a response whose body is sent without copying.
    #[must_use]
    pub const fn blob(status: u16, media: &'a str, blob: Blob) -> Self {
        Self { status, media, fields: &[], body: ResponseBody::Blob(blob) }
    }

    /// Sets the response's additional headers.
    #[must_use]
    pub const fn with(mut self, fields: &'a [(&'a str, &'a str)]) -> Self {
        self.fields = fields;
        self
    }

    /// Checks that this response can be sent. The server sends status 500 in place of an invalid response, and logs the
    /// error. If a header contains input from the client, call this method before responding, so that invalid input can
    /// be answered with a more suitable status, such as 400.
    ///
    /// # Errors
    /// Fails if the status does not have three digits or a header name is empty or contains an invalid character. Also fails if the media
    /// type or a header value contains a control character, such as a newline.
    pub fn check(&self) -> Result<(), InvalidResponse> {
        if !(100..1000).contains(&self.status) {
            return Err(InvalidResponse::Status(self.status));
        }
        self.headers().try_for_each(|(name, value)| match check_field(name.as_bytes(), value.as_bytes()) {
            Ok(()) | Err(Unsayable::Framing) => Ok(()),
            Err(Unsayable::Name) => Err(InvalidResponse::HeaderName(name.into())),
            Err(Unsayable::Value) => Err(InvalidResponse::HeaderValue(name.into())),
        })
    }

    /// Returns `Content-Type`, the security headers and the additional headers, with their values trimmed.
    pub(crate) fn headers(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let media = (!self.media.is_empty()).then_some(("Content-Type", self.media));
        let all = media.into_iter().chain(page_headers(self.media).iter().chain(self.fields).copied());
        all.map(|(name, value)| (name, value.trim_matches([' ', '\t'])))
    }
}

/// Why a [`Response`] cannot be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InvalidResponse {
    /// This status does not have three digits.
    Status(u16),
    /// This header name is empty or contains an invalid character (RFC 9110, section 5.1).
    HeaderName(Box<str>),
    /// The value of the header with this name contains a control character.
    HeaderValue(Box<str>),
}

impl fmt::Display for InvalidResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(status) => write!(f, "{status} is not an HTTP status"),
            Self::HeaderName(name) => write!(f, "{name:?} is not a valid header name"),
            Self::HeaderValue(name) => {
                write!(f, "the value of the header {name} contains a newline or another control character")
            }
        }
    }
}

impl std::error::Error for InvalidResponse {}
