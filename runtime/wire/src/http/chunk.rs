//! Writes the framing of the chunked transfer coding (RFC 9112 section 7.1). The payload itself is sent unchanged.

use super::writer::{Unsayable, field_line};

/// The bytes that follow each chunk's payload.
pub const TAIL: &[u8] = b"\r\n";

/// The end of a chunked body without trailers. The preceding chunk must already have its [`TAIL`].
pub const LAST: &[u8] = b"0\r\n\r\n";

/// The maximum length of a size line: 16 hexadecimal digits plus CRLF.
const HEAD_BYTES: usize = 18;

/// The size line that precedes a chunk's payload.
#[derive(Debug, Clone, Copy)]
pub struct Head {
    bytes: [u8; HEAD_BYTES],
    start: u8,
}

impl Head {
    /// Returns the bytes to send.
    #[inline]
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[usize::from(self.start)..]
    }
}

/// Returns the size line for a payload of `length` bytes. To end the body, send [`LAST`] instead.
///
/// # Panics
/// If `length` is 0, because an empty chunk would end the body.
#[inline]
#[must_use]
pub fn head(length: usize) -> Head {
    assert!(length > 0, "an empty chunk would end the body");
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut bytes = [0; HEAD_BYTES];
    let (mut start, mut left) = (HEAD_BYTES - 2, length);
    bytes[start..].copy_from_slice(TAIL);
    while left > 0 {
        start -= 1;
        bytes[start] = DIGITS[left & 15];
        left >>= 4;
    }
    Head { bytes, start: start as u8 }
}

/// Appends a payload as one chunk. Does nothing if the payload is empty.
pub fn write(into: &mut Vec<u8>, payload: &[u8]) {
    if !payload.is_empty() {
        into.reserve(payload.len() + HEAD_BYTES + TAIL.len());
        into.extend_from_slice(head(payload.len()).as_bytes());
        into.extend_from_slice(payload);
        into.extend_from_slice(TAIL);
    }
}

/// Appends the end of a body with trailers (RFC 9110 section 6.5).
///
/// # Errors
/// Returns [`Unsayable`], and appends nothing, if a name or value is invalid, or if a trailer is `Host`,
/// `Content-Length` or `Transfer-Encoding`.
pub fn write_last(into: &mut Vec<u8>, trailers: &[(&str, &[u8])]) -> Result<(), Unsayable> {
    let before = into.len();
    into.extend_from_slice(b"0\r\n");
    for (name, value) in trailers {
        let written = match name.eq_ignore_ascii_case("host") {
            true => Err(Unsayable::Framing),
            false => field_line(into, name.as_bytes(), value),
        };
        if let Err(error) = written {
            into.truncate(before);
            return Err(error);
        }
    }
    into.extend_from_slice(b"\r\n");
    Ok(())
}
