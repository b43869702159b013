//! The reasons why a request fails.

use core::fmt;
use core::time::Duration;
use machine::{Address, DisconnectReason};
use wire::http::ParseError;

/// The failure of a request. Its message names the server and the cause. It is safe to log, because it contains no
/// path, query, password, header value or body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientError {
    kind: ClientErrorKind,
    server: Option<Address>,
}

/// The cause of a [`ClientError`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientErrorKind {
    /// The request is invalid and was not sent. The string describes the mistake.
    InvalidRequest(String),
    /// Too many requests are unfinished, so this request was not sent.
    Overloaded,
    /// No connection could be established. The reason is `Untrusted` if TLS has failed. A POST or PATCH that fails in this way was never
    /// sent. An idempotent request may have been sent once: if it was sent on a reused connection that then ended, this error comes from
    /// the retry.
    Connect(DisconnectReason),
    /// The connection ended before the response was complete. The server may have processed the request.
    Disconnected(DisconnectReason),
    /// The response was not complete within this time. The server may have processed the request.
    TimedOut(Duration),
    /// The response is not valid HTTP, or its head is too large. The string describes the rule that the response violates.
    InvalidResponse(String),
    /// The body of the response exceeds this number of bytes.
    BodyTooLarge(usize),
    /// [`error_for_status`](super::ClientResponse::error_for_status) found this status.
    Status(u16),
    /// [`json`](super::ClientResponse::json) failed. The string gives the reason.
    Json(String),
}

impl ClientError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> &ClientErrorKind {
        &self.kind
    }

    pub(super) fn new(kind: ClientErrorKind, server: Option<&Address>) -> Self {
        Self { kind, server: server.cloned() }
    }

    pub(super) fn malformed(error: ParseError) -> Self {
        ClientErrorKind::InvalidResponse(error.to_string()).into()
    }
}

impl From<ClientErrorKind> for ClientError {
    fn from(kind: ClientErrorKind) -> Self {
        Self::new(kind, None)
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.server {
            Some(server) => write!(f, "the request to {server} failed: {}", self.kind),
            None => self.kind.fmt(f),
        }
    }
}

impl std::error::Error for ClientError {}

impl fmt::Display for ClientErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidRequest(mistake) => f.write_str(mistake),
            Self::Overloaded => f.write_str(
                "too many requests are unfinished (see `origin_waiting_max` and `requests_max` in `ClientConfig`)",
            ),
            Self::Connect(DisconnectReason::Untrusted) => f.write_str(
                "TLS could not be established, and the log has the cause (https needs the feature `tls` of \
                 ringwise, and a server with a trusted certificate)",
            ),
            Self::Connect(reason) => write!(f, "cannot connect, because {}", describe(*reason)),
            Self::Disconnected(reason) => write!(f, "{} before the response was complete", describe(*reason)),
            Self::TimedOut(timeout) => write!(f, "no complete response arrived within {timeout:?}"),
            Self::InvalidResponse(rule) => write!(f, "the response is not HTTP: {rule}"),
            Self::BodyTooLarge(limit) => write!(f, "the response is too long: `body_max` is {limit} bytes"),
            Self::Status(status) => write!(f, "the server responded with status {status}"),
            Self::Json(reason) => write!(f, "the response is not the expected JSON: {reason}"),
        }
    }
}

fn describe(reason: DisconnectReason) -> &'static str {
    match reason {
        DisconnectReason::Closed => "the server closed the connection",
        DisconnectReason::Reset => "the connection was reset",
        DisconnectReason::Refused => "the connection was refused",
        DisconnectReason::Unreachable => "the host is unknown or unreachable",
        DisconnectReason::TimedOut => "the connection timed out",
        DisconnectReason::BufferLimit => "the connection's buffer was full",
        DisconnectReason::Untrusted => "TLS failed",
        DisconnectReason::Exhausted => "this machine ran out of file descriptors, ports or memory",
        DisconnectReason::Broken => "the operating system reported an error",
    }
}
