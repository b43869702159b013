//! Serializes replies and requests into an output buffer.
//!
//! For RESP2 clients, the types that exist only in RESP3 (such as maps, doubles and null) are converted as Redis
//! converts them, so callers do not need to check the version.

use super::{Version, double};
use core::fmt::NumBuffer;

/// The length of the longest header: a type byte, 20 digits and a line ending.
const HEADER_MAX: usize = 23;

/// Appends replies in one protocol version to a borrowed buffer.
#[derive(Debug)]
pub struct Writer<'o> {
    out: &'o mut Vec<u8>,
    version: Version,
}

impl<'o> Writer<'o> {
    /// Creates a writer that appends to `out`, for a client that uses `version`.
    #[inline]
    pub fn new(out: &'o mut Vec<u8>, version: Version) -> Self {
        Writer { out, version }
    }

    /// Returns the protocol version.
    #[inline]
    pub fn version(&self) -> Version {
        self.version
    }

    /// Writes `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    /// Writes a simple string, replacing line endings with spaces.
    #[inline]
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// Writes an error. `text` starts with the error code (`ERR …`, `WRONGTYPE …`). Line endings are replaced with
    /// spaces, so `text` can safely quote client input.
    pub fn error(&mut self, text: impl AsRef<[u8]>) {
        self.line(b'-', text.as_ref());
    }

    /// Writes an integer.
    #[inline]
    pub fn integer(&mut self, value: i64) {
        match usize::try_from(value) {
            Ok(count) => self.count(b':', count),
            Err(_) => write_header(self.out, b':', value.format_into(&mut NumBuffer::new())),
        }
    }

    /// Writes a bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.out.reserve(bytes.len() + HEADER_MAX + 2);
        self.bulk_header(bytes.len());
        self.raw(bytes);
        self.bulk_end();
    }

    /// Writes the header of a bulk string whose `length` bytes the caller sends separately, for example as a blob. Call
    /// [`Writer::bulk_end`] afterwards.
    #[inline]
    pub fn bulk_header(&mut self, length: usize) {
        self.count(b'$', length);
    }

    /// Ends a bulk string started with [`Writer::bulk_header`].
    #[inline]
    pub fn bulk_end(&mut self) {
        self.raw(b"\r\n");
    }

    /// Writes a null value: `$-1` in RESP2, `_` in RESP3.
    #[inline]
    pub fn null(&mut self) {
        self.raw(self.either(b"$-1\r\n", b"_\r\n"));
    }

    /// Writes a null array: `*-1` in RESP2, `_` in RESP3.
    #[inline]
    pub fn null_array(&mut self) {
        self.raw(self.either(b"*-1\r\n", b"_\r\n"));
    }

    /// Starts an array of `count` replies.
    #[inline]
    pub fn array(&mut self, count: usize) {
        self.count(b'*', count);
    }

    /// Starts a map of `pairs` keys, each followed by its value. RESP2 gets an array of twice that length.
    #[inline]
    pub fn map(&mut self, pairs: usize) {
        match self.version {
            Version::Two => self.count(b'*', pairs * 2),
            Version::Three => self.count(b'%', pairs),
        }
    }

    /// Starts a set of `count` replies. RESP2 gets an array.
    #[inline]
    pub fn set(&mut self, count: usize) {
        self.count(self.either(b"*", b"~")[0], count);
    }

    /// Starts a push message of `count` replies. RESP2 gets an array.
    #[inline]
    pub fn push(&mut self, count: usize) {
        self.count(self.either(b"*", b">")[0], count);
    }

    /// Writes a double, formatted as Redis 7.4 formats it. The text parses back to the same value. RESP2 gets a bulk
    /// string.
    #[inline]
    pub fn double(&mut self, value: f64) {
        double::with_text(value, |text| match self.version {
            Version::Two => self.bulk(text),
            Version::Three => {
                self.raw(b",");
                self.raw(text);
                self.raw(b"\r\n");
            }
        });
    }

    /// Writes a boolean. RESP2 gets the integer 1 or 0.
    #[inline]
    pub fn boolean(&mut self, value: bool) {
        self.raw(match value {
            true => self.either(b":1\r\n", b"#t\r\n"),
            false => self.either(b":0\r\n", b"#f\r\n"),
        });
    }

    /// Writes a decimal integer of any length. RESP2 gets a bulk string.
    pub fn big_number(&mut self, digits: &str) {
        match self.version {
            Version::Two => self.bulk(digits.as_bytes()),
            Version::Three => self.line(b'(', digits.as_bytes()),
        }
    }

    /// Writes a verbatim string, whose `format` is `txt` or `mkd`. RESP2 gets a bulk string without the format.
    pub fn verbatim(&mut self, format: [u8; 3], text: &[u8]) {
        match self.version {
            Version::Two => self.bulk(text),
            Version::Three => {
                self.count(b'=', text.len() + 4);
                self.raw(&format);
                self.raw(b":");
                self.raw(text);
                self.bulk_end();
            }
        }
    }

    #[inline]
    fn either(&self, two: &'static [u8], three: &'static [u8]) -> &'static [u8] {
        match self.version {
            Version::Two => two,
            Version::Three => three,
        }
    }

    #[inline]
    fn raw(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    #[inline]
    fn count(&mut self, kind: u8, count: usize) {
        write_count(self.out, kind, count);
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        self.out.reserve(text.len() + 3);
        self.out.push(kind);
        if memchr::memchr2(b'\r', b'\n', text).is_none() {
            self.raw(text);
        } else {
            self.out.extend(text.iter().map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
        }
        self.raw(b"\r\n");
    }
}

/// Appends a request as an array of bulk strings, starting with the command name.
pub fn write_request(into: &mut Vec<u8>, arguments: &[&[u8]]) {
    let bytes: usize = arguments.iter().map(|argument| argument.len() + HEADER_MAX + 2).sum();
    into.reserve(HEADER_MAX + bytes);
    write_count(into, b'*', arguments.len());
    for argument in arguments {
        write_count(into, b'$', argument.len());
        into.extend_from_slice(argument);
        into.extend_from_slice(b"\r\n");
    }
}

/// Writes a type byte, a count and a line ending, with a fast path for counts below 100.
#[inline]
fn write_count(out: &mut Vec<u8>, kind: u8, count: usize) {
    match count {
        0..=9 => out.extend_from_slice(&[kind, b'0' + count as u8, b'\r', b'\n']),
        10..=99 => {
            let (tens, ones) = (b'0' + (count / 10) as u8, b'0' + (count % 10) as u8);
            out.extend_from_slice(&[kind, tens, ones, b'\r', b'\n']);
        }
        _ => write_header(out, kind, count.format_into(&mut NumBuffer::new())),
    }
}

#[inline]
fn write_header(out: &mut Vec<u8>, kind: u8, digits: &str) {
    let mut header = [0_u8; HEADER_MAX];
    let end = digits.len() + 1;
    header[0] = kind;
    header[1..end].copy_from_slice(digits.as_bytes());
    header[end..end + 2].copy_from_slice(b"\r\n");
    out.extend_from_slice(&header[..end + 2]);
}
