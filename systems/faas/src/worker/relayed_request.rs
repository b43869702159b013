//! Checks and rewrites the HTTP requests that running tasks send to the service, for example to submit other tasks. The worker relays these
//! requests.
//!
//! The worker writes a new head (the request line and headers) for each request, so the service sees only headers that the worker has
//! chosen.

use crate::task_routes;
use wire::http::{Framing, RequestHead, reason};

/// A request that may be relayed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RelayedRequest {
    /// The head for the service, which includes the worker's token.
    pub head: Vec<u8>,
    pub body_length: u64,
    /// Whether the request waits for other tasks.
    pub is_wait: bool,
}

/// Returns the request to relay, or the response with which it is refused.
pub(super) fn check(head: &RequestHead<'_>, token: &str) -> Result<RelayedRequest, Vec<u8>> {
    let (method, path) = (head.method.as_str(), head.path());
    task_routes::check(method, path).map_err(|why| refusal(405, &why))?;
    let body_length = match head.framing {
        Framing::None => 0,
        Framing::Length(length) => length,
        Framing::Chunked | Framing::UntilClose | Framing::Tunnel => {
            return Err(refusal(411, "a request from a task needs a Content-Length"));
        }
    };
    Ok(RelayedRequest {
        head: write_head(method, head.target, body_length, head.fields.get("idempotency-key"), token),
        body_length,
        is_wait: path == "/results" || head.query().is_some_and(|query| query.contains("wait=")),
    })
}

pub(super) fn write_head(
    method: &str,
    target: &str,
    length: u64,
    key: Option<&[u8]>,
    token: &str,
) -> Vec<u8> {
    let fields = "Host: localhost\r\nContent-Type: application/json";
    let mut head =
        format!("{method} {target} HTTP/1.1\r\n{fields}\r\nContent-Length: {length}\r\n").into_bytes();
    if let Some(key) = key {
        head.extend([b"Idempotency-Key: ", key, b"\r\n"].concat());
    }
    if !token.is_empty() {
        head.extend(format!("Authorization: Bearer {token}\r\n").bytes());
    }
    head.extend(b"\r\n");
    head
}

/// Returns an error response in the service's format. The caller must close the connection after sending the response.
pub(super) fn refusal(status: u16, sentence: &str) -> Vec<u8> {
    let body = serde_json::json!({ "detail": sentence }).to_string();
    let fields = format!("Connection: close\r\nContent-Length: {}", body.len());
    format!("HTTP/1.1 {status} {}\r\n{fields}\r\n\r\n{body}", reason(status)).into_bytes()
}
