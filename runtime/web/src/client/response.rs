//! A received response.

use super::error::{ClientError, ClientErrorKind};
use core::fmt;
use machine::Address;
use serde::Deserialize;
use std::borrow::Cow;

/// The response to a [`ClientRequest`](super::ClientRequest). A redirect or an error status is returned as an ordinary
/// response, not as an error.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientResponse {
    /// The status code, such as 200.
    pub status: u16,
    /// The body, without chunked framing.
    pub body: Vec<u8>,
    pub(super) headers: Vec<(String, String)>,
    pub(super) server: Option<Address>,
}

impl ClientResponse {
    /// Returns the value of the first header with this name, ignoring case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers().find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// Returns the names and values of all headers in their original order. Invalid UTF-8 is replaced by U+FFFD.
    pub fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the body as text. Invalid UTF-8 is replaced by U+FFFD.
    #[must_use]
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }

    /// Parses the body as JSON, regardless of the status and the `Content-Type`.
    ///
    /// # Errors
    /// Fails if the body is not JSON or does not match `T`.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, ClientError> {
        serde_json::from_slice(&self.body).map_err(|error| {
            self.error(ClientErrorKind::Json(format!("{} (status {})", without_values(&error), self.status)))
        })
    }

    /// Turns an error status into an error.
    ///
    /// # Errors
    /// Fails if the status is 400 or higher.
    pub fn error_for_status(self) -> Result<Self, ClientError> {
        if self.status < 400 { Ok(self) } else { Err(self.error(ClientErrorKind::Status(self.status))) }
    }

    fn error(&self, kind: ClientErrorKind) -> ClientError {
        ClientError::new(kind, self.server.as_ref())
    }
}

/// Describes a JSON error. Serde's message quotes the unexpected value, which may be a secret, so that value is left
/// out.
fn without_values(error: &serde_json::Error) -> String {
    let message = error.to_string();
    if !error.is_data() || message.starts_with("missing field") {
        return message;
    }
    match message.rsplit_once(", expected ") {
        Some((_, expected)) => format!("expected {expected}"),
        None => format!("invalid value at line {} column {}", error.line(), error.column()),
    }
}

impl fmt::Debug for ClientResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientResponse")
            .field("status", &self.status)
            .field("body", &self.text())
            .finish_non_exhaustive()
    }
}
