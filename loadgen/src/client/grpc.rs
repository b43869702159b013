//! Detects failed gRPC calls. They have the HTTP status 200, and report their failure in `grpc-status`, which is a trailer or, in a
//! response without a body, a header.

use super::request::Reply;
use http::{HeaderMap, HeaderValue, header::CONTENT_TYPE};

#[derive(Debug, Default)]
pub(super) enum CallStatus {
    /// The call has succeeded, or the response is not gRPC.
    #[default]
    Ok,
    Missing,
    Failed(String),
}

impl CallStatus {
    pub(super) fn of_head(headers: &HeaderMap) -> Self {
        let suffix =
            headers.get(CONTENT_TYPE).and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"));
        // `application/grpc-web` has no HTTP trailers.
        let mut status =
            if matches!(suffix, Some([] | [b'+' | b';', ..])) { Self::Missing } else { Self::Ok };
        status.update(headers);
        status
    }

    pub(super) fn update(&mut self, fields: &HeaderMap) {
        let field = |name: &str| fields.get(name).map(HeaderValue::as_bytes).map(String::from_utf8_lossy);
        *self = match (field("grpc-status"), field("grpc-message")) {
            (None, _) => return,
            (Some(code), _) if code == "0" => Self::Ok,
            (Some(code), None) => Self::Failed(format!("gRPC status {code}")),
            (Some(code), Some(message)) => Self::Failed(format!("gRPC status {code}: {message}")),
        };
    }

    /// Returns the complete response, or the reason why its call failed. A wrong HTTP status takes precedence.
    pub(super) fn check(&self, reply: Reply<'static>) -> Result<Reply<'static>, String> {
        match (self, reply) {
            (Self::Ok, _) | (_, Reply::UnexpectedStatus(_)) => Ok(reply),
            (Self::Missing, _) => Err("the gRPC response has no grpc-status".to_owned()),
            (Self::Failed(why), _) => Err(why.clone()),
        }
    }
}
