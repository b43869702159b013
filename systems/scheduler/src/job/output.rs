//! Encodes a program's output as text, because a [`JobResult`] stores output in strings. Each byte that is not valid
//! UTF-8 is mapped to its own character. The encoding is lossless, and results from every release can be decoded in the
//! same way.

use super::JobResult;
use std::borrow::Cow;

/// The first code point of the range to which raw bytes are mapped. The range consists of the last 256 code points,
/// which are rarely used. If a program does print one of the mapped characters, each UTF-8 byte of that character is
/// encoded as if it were invalid.
const FIRST: u32 = 0x10_FF00;

/// A shortened result keeps this many bytes from the end of stdout, and as many from the end of stderr.
const TAIL_BYTES: usize = 256;

impl JobResult {
    /// Returns the program's standard output. It is borrowed unless it has to be decoded.
    #[must_use]
    pub(crate) fn stdout_bytes(&self) -> Cow<'_, [u8]> {
        to_bytes(&self.stdout)
    }

    /// Returns the program's standard error. It is borrowed unless it has to be decoded.
    #[must_use]
    pub(crate) fn stderr_bytes(&self) -> Cow<'_, [u8]> {
        to_bytes(&self.stderr)
    }

    /// Returns a copy of this result that keeps only the last `TAIL_BYTES` of stdout and of stderr.
    pub(crate) fn shortened(&self) -> Self {
        let shorten = |text: &str, left_out: u64| {
            let bytes = to_bytes(text);
            let marker = if left_out > 0 { gap_line(left_out).len() } else { 0 };
            let Some(cut @ 1..) = bytes.len().checked_sub(TAIL_BYTES + marker) else {
                return (text.to_owned(), left_out);
            };
            let left_out = left_out + cut as u64;
            (gap_line(left_out) + &to_text(&bytes[cut + marker..]), left_out)
        };
        let (stdout, stdout_left_out) = shorten(&self.stdout, self.stdout_left_out);
        let (stderr, stderr_left_out) = shorten(&self.stderr, self.stderr_left_out);
        Self { stdout, stdout_left_out, stderr, stderr_left_out, ..self.clone() }
    }
}

/// A stream's output from some position on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OutputPart {
    /// The stored bytes, with a [`gap_line`] where some are missing.
    pub(crate) bytes: Vec<u8>,
    /// The position after this part.
    pub(crate) next: u64,
    /// The number of output bytes that belong to this part but were not stored.
    pub(crate) left_out: u64,
}

/// Returns the marker line that replaces omitted output.
pub(crate) fn gap_line(left_out: u64) -> String {
    format!("\n[{left_out} bytes left out]\n")
}

/// Encodes bytes as text for storage.
pub(crate) fn to_text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    let add_bytes = |text: &mut String, bytes: &[u8]| {
        text.extend(bytes.iter().filter_map(|byte| char::from_u32(FIRST + u32::from(*byte))));
    };
    for chunk in bytes.utf8_chunks() {
        for each in chunk.valid().chars() {
            match byte_of(each) {
                Some(_) => add_bytes(&mut text, each.encode_utf8(&mut [0; 4]).as_bytes()),
                None => text.push(each),
            }
        }
        add_bytes(&mut text, chunk.invalid());
    }
    text
}

fn to_bytes(text: &str) -> Cow<'_, [u8]> {
    if !text.contains(|each: char| byte_of(each).is_some()) {
        return Cow::Borrowed(text.as_bytes());
    }
    let mut bytes = Vec::with_capacity(text.len());
    for each in text.chars() {
        match byte_of(each) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend_from_slice(each.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Cow::Owned(bytes)
}

/// Returns the raw byte that a character encodes. Bytes below 128 are always valid UTF-8 and are never encoded.
fn byte_of(each: char) -> Option<u8> {
    u32::from(each).checked_sub(FIRST).and_then(|byte| u8::try_from(byte).ok()).filter(|byte| *byte >= 128)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn any_output_round_trips() {
        let every: Vec<u8> = (0..=255).collect();
        for bytes in [&every[..], b"\xff", b"a\xc3", "å\u{10ffff}\u{10ff80}\u{10ff7f}".as_bytes()] {
            let text = to_text(bytes);
            assert_matches!(to_bytes(&text), Cow::Owned(found) if found == bytes, "{bytes:?}");
        }
        for text in ["", "plain", "å \u{fffd} \u{10ff7f}"] {
            assert_eq!(to_text(text.as_bytes()), text);
            assert_matches!(to_bytes(text), Cow::Borrowed(found) if found == text.as_bytes(), "{text}");
        }
    }
}
