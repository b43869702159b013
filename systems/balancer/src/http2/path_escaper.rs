//! Percent-encodes the characters that `h2` refuses in a request's `:path`, before `h2` sees them.
//!
//! curl sends a URL such as `/?q="a"` unencoded, and the balancer accepts it over HTTP/1.1. `h2` resets the stream instead, and
//! has no option to allow it. This module therefore follows the frames of a client, and replaces each HEADERS frame with such a
//! path. It passes on all other input in place, including malformed frames, which `h2` then reports.
//!
//! A path that the client adds to the dynamic table stays as it is. A longer entry would make `h2` evict entries that the client
//! still uses. nghttp2, and thus curl, never adds a path to the table.

use super::hpack::{self, Literal};
use machine::Input;
use std::ops::Range;

const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const PRIORITY_BYTES: usize = 5;

/// The default of SETTINGS_MAX_FRAME_SIZE, which the balancer does not change. It also bounds the input that is held back.
const PAYLOAD_MAX: usize = 16 * 1024;

/// The path is among this many representations at the start of a block: two table size updates and five pseudo-headers.
const LEADING_FIELDS_MAX: usize = 7;

// The types of frames.
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;

// The flags of a HEADERS frame.
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// The position in the frames of one client. The escaper has no buffer: it leaves a frame header or a HEADERS frame in the
/// connection's input until it is complete.
#[derive(Clone, Copy, Debug)]
pub(super) struct PathEscaper {
    /// The number of bytes at the start of the input that need no change. Some of them may not have arrived yet.
    unchanged: usize,
    /// The number of bytes of the next replacement that `h2` has already read. The original frame stays in the input until
    /// `h2` has read the rest.
    replaced: usize,
}

impl PathEscaper {
    pub(super) fn new() -> Self {
        Self { unchanged: PREFACE_BYTES, replaced: 0 }
    }

    /// Passes the input to `read`, which returns the number of bytes that it has taken. Returns false if `read` left some.
    pub(super) fn feed(&mut self, input: &mut Input<'_>, mut read: impl FnMut(&[u8]) -> usize) -> bool {
        loop {
            let bytes = input.bytes();
            let replacement = self.scan(bytes);
            let unchanged = &bytes[..self.unchanged.min(bytes.len())];
            if !unchanged.is_empty() {
                let count = read(unchanged);
                input.consume(count);
                self.unchanged -= count;
                if count < unchanged.len() {
                    return false;
                }
            }
            let Some((original_bytes, frames)) = replacement else { return true };
            self.replaced += read(&frames[self.replaced..]);
            if self.replaced < frames.len() {
                return false;
            }
            self.replaced = 0;
            input.consume(original_bytes);
        }
    }

    /// Extends `unchanged` up to the first frame that is incomplete or must be replaced. In the second case, returns the size of
    /// that frame and its replacement.
    fn scan(&mut self, bytes: &[u8]) -> Option<(usize, Vec<u8>)> {
        loop {
            let (header, rest) = bytes.get(self.unchanged..)?.split_first_chunk::<FRAME_HEADER_BYTES>()?;
            let [high, middle, low, kind, flags, stream @ ..] = *header;
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            if kind == HEADERS
                && length <= PAYLOAD_MAX
                && let Some(payload) = escape_payload(flags, rest.get(..length)?)
            {
                return Some((FRAME_HEADER_BYTES + length, to_frames(flags & !PADDED, stream, &payload)));
            }
            self.unchanged += FRAME_HEADER_BYTES + length;
        }
    }
}

/// Returns the payload of a HEADERS frame with its path escaped and without padding, or `None` if the frame stays as it is.
fn escape_payload(flags: u8, mut payload: &[u8]) -> Option<Vec<u8>> {
    if flags & PADDED != 0 {
        let padding = usize::from(*payload.split_off_first()?);
        payload = &payload[..payload.len().checked_sub(padding)?];
    }
    let (path, range) = find_path(payload, if flags & PRIORITY != 0 { PRIORITY_BYTES } else { 0 })?;
    let path = escape_path(path)?;
    let mut escaped = payload[..range.start].to_vec();
    hpack::write_literal(&mut escaped, &path);
    escaped.extend_from_slice(&payload[range.end..]);
    Some(escaped)
}

/// Returns the value of `:path` and its place in `payload`, if it is a literal that does not enter the dynamic table.
fn find_path(payload: &[u8], block_start: usize) -> Option<(Literal<'_>, Range<usize>)> {
    let mut rest = payload.get(block_start..)?;
    for _ in 0..LEADING_FIELDS_MAX {
        // The first bits determine the representation (RFC 7541 section 6).
        let is_indexed = match rest.first()? {
            0x80.. => {
                hpack::read_integer(&mut rest, 7)?;
                continue;
            }
            0x40.. => true,
            0x20.. => {
                hpack::read_integer(&mut rest, 5)?;
                continue;
            }
            _ => false,
        };
        let is_path = match hpack::read_integer(&mut rest, if is_indexed { 6 } else { 4 })? {
            0 => Literal::read(&mut rest)?.equals(b":path"),
            // These two entries of the static table have the name `:path`.
            index => matches!(index, 4 | 5),
        };
        let start = payload.len() - rest.len();
        let value = Literal::read(&mut rest)?;
        if is_path {
            return (!is_indexed).then_some((value, start..payload.len() - rest.len()));
        }
    }
    None
}

/// Returns the decoded and escaped path, or `None` if it is malformed or needs no escape.
fn escape_path(path: Literal<'_>) -> Option<Vec<u8>> {
    // The four characters have Huffman codes of at least 10 bits.
    if !path.may_have_rare_symbol() {
        return None;
    }
    let mut is_query = false;
    let mut needs_escape = false;
    path.decode(|byte| needs_escape |= escape_byte(byte, &mut is_query).is_some())?;
    if !needs_escape {
        return None;
    }
    let mut is_query = false;
    let mut escaped = Vec::new();
    path.decode(|byte| escaped.extend_from_slice(escape_byte(byte, &mut is_query).unwrap_or(&[byte])))?;
    Some(escaped)
}

/// Returns the escape for the next byte of a path, if HTTP/1.1 allows the byte and `http::uri::PathAndQuery` does not.
fn escape_byte(byte: u8, is_query: &mut bool) -> Option<&'static [u8]> {
    *is_query |= byte == b'?';
    match byte {
        b'"' if *is_query => Some(b"%22"),
        b'`' if !*is_query => Some(b"%60"),
        b'<' => Some(b"%3C"),
        b'>' => Some(b"%3E"),
        _ => None,
    }
}

/// Returns a HEADERS frame, followed by CONTINUATION frames if the payload has outgrown it.
fn to_frames(flags: u8, stream: [u8; 4], payload: &[u8]) -> Vec<u8> {
    let mut frames = Vec::new();
    let mut chunks = payload.chunks(PAYLOAD_MAX).peekable();
    while let Some(chunk) = chunks.next() {
        let (kind, own_flags) =
            if frames.is_empty() { (HEADERS, flags & !END_HEADERS) } else { (CONTINUATION, 0) };
        let end_flag = if chunks.peek().is_none() { flags & END_HEADERS } else { 0 };
        let [_, high, middle, low] = (chunk.len() as u32).to_be_bytes();
        frames.extend_from_slice(&[high, middle, low, kind, own_flags | end_flag]);
        frames.extend_from_slice(&stream);
        frames.extend_from_slice(chunk);
    }
    frames
}

#[cfg(test)]
mod tests;
