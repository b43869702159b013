//! The framed text protocol. Its requests are `put`, `get` and `rem`, which are executed as SET, GET and DEL.
//!
//! If a stored value is the text `SUCCESS`, `NONE` or `FAILURE …`, a client cannot distinguish the value from the status reply with the
//! same text. RESP has no such ambiguity.

/// The prefix of an authentication request. The prefix is followed by a line in the format of `--auth-file`. The reply is `SUCCESS` or a
/// `FAILURE`.
pub const AUTH: &[u8] = b"auth ";

/// Appends an authentication request.
pub fn write_auth(into: &mut Vec<u8>, line: &str) {
    wire::frame::write(into, &[AUTH, line.as_bytes()]);
}
