//! Framed text: `put`, `get` and `rem`, which are executed as SET, GET and DEL.
//!
//! A stored value that reads `SUCCESS`, `NONE` or `FAILURE …` looks like the reply of that name. The protocol
//! allows nothing else; RESP has no such problem.

// For clients: the same frames from the other side.
pub use wire::Outcome;
pub use wire::frame::{HEADER, Reply, Request, read as read_text, text_max, write_request};

/// How a client authenticates: `auth` and a line as in the file of users. The reply is `SUCCESS` or a `FAILURE`.
pub(crate) const AUTH: &[u8] = b"auth ";

/// Appends the frame that authenticates.
pub fn write_auth(into: &mut Vec<u8>, line: &str) {
    wire::frame::write(into, &[AUTH, line.as_bytes()]);
}
