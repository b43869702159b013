//! The framed text protocol of the dht: a 4-byte big-endian length, then `put k v`, `get k`, `rem k`, or a reply.
//!
//! The parser is stateless. It rereads the length on each call and parses the text only when the frame is complete, so
//! fragmented input costs no more than whole frames. Every frame gets a reply, even if the request is malformed. Only a
//! length above the limit closes the connection.
//!
//! The protocol cannot distinguish a stored value of `SUCCESS`, `NONE` or `FAILURE …` from the status reply with the same text.
//! RESP has no such ambiguity.

use crate::Outcome;
use std::fmt;

/// The size of a frame's length prefix in bytes.
pub const HEADER: usize = 4;

/// How many bytes a frame's text may contain in addition to the key and the value. These bytes leave room for `put `
/// and the separating space in a request, or `FAILURE ` in a reply.
const TEXT_OVERHEAD: usize = 16;

/// Returns the maximum length of a frame's text, in bytes. It has room for the longest key together with the longest value.
pub const fn text_max(key_max: usize, value_max: usize) -> usize {
    key_max + value_max + TEXT_OVERHEAD
}

/// The announced length exceeds the limit. The server should send one `FAILURE` and close the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParseError {
    /// The announced length in bytes.
    pub length: u32,
    /// The limit in bytes.
    pub text_max: usize,
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "frame of {} bytes is over the limit of {}", self.length, self.text_max)
    }
}

impl std::error::Error for ParseError {}

/// A client's request. The value of a `put` is always at the end of its frame, so it occupies the last `value.len()`
/// bytes of the consumed input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request<'a> {
    /// `put <key> <value>`; the value may hold spaces and may be empty.
    Put {
        /// The key, which is not empty and has no spaces.
        key: &'a [u8],
        /// Everything after the space that follows the key.
        value: &'a [u8],
    },
    /// `get <key>`
    Get {
        /// The key, which is not empty and has no spaces.
        key: &'a [u8],
    },
    /// `rem <key>`
    Rem {
        /// The key, which is not empty and has no spaces.
        key: &'a [u8],
    },
    /// A malformed `put`. The reply is `FAILURE` with this reason.
    Misshapen(&'static str),
    /// An unknown verb or a missing key. The reply is `NONE`.
    Unknown,
}

impl<'a> Request<'a> {
    /// Parses the text of a frame. This never fails, because malformed requests have their own variants.
    pub fn parse(text: &'a [u8]) -> Request<'a> {
        let (verb, rest) = split_word(text);
        match (verb, rest.map(split_word)) {
            (b"put", Some((key, Some(value)))) if !key.is_empty() => Request::Put { key, value },
            (b"put", Some((key, None))) if !key.is_empty() => Request::Misshapen("put needs a value"),
            (b"put", _) => Request::Misshapen("put needs a key and a value"),
            (b"get", Some((key, _))) if !key.is_empty() => Request::Get { key },
            (b"rem", Some((key, _))) if !key.is_empty() => Request::Rem { key },
            _ => Request::Unknown,
        }
    }
}

/// Splits `text` at the first space, if there is one.
fn split_word(text: &[u8]) -> (&[u8], Option<&[u8]>) {
    match memchr::memchr(b' ', text) {
        Some(space) => (&text[..space], Some(&text[space + 1..])),
        None => (text, None),
    }
}

/// A server's reply. A stored value can be mistaken for one of the other variants, as the module documentation
/// explains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply<'a> {
    /// `SUCCESS`: a `put` or `rem` succeeded.
    Success,
    /// `NONE`: the key does not exist, or the verb is unknown.
    None,
    /// `FAILURE <reason>`
    Failure(&'a [u8]),
    /// Any other text, which is the requested value.
    Value(&'a [u8]),
}

impl<'a> Reply<'a> {
    /// Parses the text of a reply.
    pub fn parse(text: &'a [u8]) -> Reply<'a> {
        match text {
            b"SUCCESS" => Reply::Success,
            b"NONE" => Reply::None,
            b"FAILURE" => Reply::Failure(b""),
            _ => match text.strip_prefix(b"FAILURE ") {
                Some(reason) => Reply::Failure(reason),
                None => Reply::Value(text),
            },
        }
    }
}

/// Returns the text of the first frame in `bytes`, which must hold all unconsumed input. If the frame is incomplete but
/// its length prefix has arrived, the `need` of `Outcome::Partial` is the size of the whole frame. The caller can then
/// receive a long value into a buffer of its own.
#[inline]
pub fn read(bytes: &[u8], text_max: usize) -> Outcome<&[u8], ParseError> {
    let Some((header, rest)) = bytes.split_first_chunk::<HEADER>() else {
        return Outcome::Partial { need: HEADER };
    };
    let length = u32::from_be_bytes(*header);
    if length as usize > text_max {
        return Outcome::Fault(ParseError { length, text_max });
    }
    let used = HEADER + length as usize;
    match rest.get(..length as usize) {
        Some(value) => Outcome::Done { value, used },
        None => Outcome::Partial { need: used },
    }
}

/// Reads the first request in `bytes`.
#[inline]
pub fn read_request(bytes: &[u8], text_max: usize) -> Outcome<Request<'_>, ParseError> {
    read(bytes, text_max).map(Request::parse)
}

/// Reads the first reply in `bytes`.
#[inline]
pub fn read_reply(bytes: &[u8], text_max: usize) -> Outcome<Reply<'_>, ParseError> {
    read(bytes, text_max).map(Reply::parse)
}

/// Returns the header for a frame whose `length` bytes of text are sent separately, for example as a blob. Panics if
/// `length` exceeds `u32::MAX`, so the caller must check the length first.
#[inline]
pub fn header(length: usize) -> [u8; HEADER] {
    assert!(length <= u32::MAX as usize, "a frame's text of {length} bytes is too long");
    (length as u32).to_be_bytes()
}

/// Appends one frame whose text is the concatenation of `parts`.
#[inline]
pub fn write(into: &mut Vec<u8>, parts: &[&[u8]]) {
    let length = parts.iter().map(|part| part.len()).sum();
    into.reserve(HEADER + length);
    into.extend_from_slice(&header(length));
    for part in parts {
        into.extend_from_slice(part);
    }
}

/// Appends a request. The caller must reject a key that is empty or contains a space, because the receiver would parse
/// such a request incorrectly. [`Request::Misshapen`] and [`Request::Unknown`] are written as an empty frame.
pub fn write_request(into: &mut Vec<u8>, request: Request<'_>) {
    match request {
        Request::Put { key, value } => write(into, &[b"put ", key, b" ", value]),
        Request::Get { key } => write(into, &[b"get ", key]),
        Request::Rem { key } => write(into, &[b"rem ", key]),
        Request::Misshapen(_) | Request::Unknown => write(into, &[]),
    }
}

/// Appends a reply.
pub fn write_reply(into: &mut Vec<u8>, reply: Reply<'_>) {
    match reply {
        Reply::Success => write(into, &[b"SUCCESS"]),
        Reply::None => write(into, &[b"NONE"]),
        Reply::Failure(reason) => write(into, &[b"FAILURE ", reason]),
        Reply::Value(value) => write(into, &[value]),
    }
}
