//! What a program printed, as results store it: a text, in which each byte that is no UTF-8 stands as a character of its own. So all of
//! it comes back as it was, and results of every release are read alike.

use super::JobResult;
use std::borrow::Cow;

/// The character for byte 0. They are the last that there are, for private use, and nobody uses them: where a program does print
/// one, its bytes are stored like those that are no UTF-8.
const FIRST: u32 = 0x10_FF00;

impl JobResult {
    /// What the program printed to its standard output. It is borrowed if it is text.
    #[must_use]
    pub fn stdout_bytes(&self) -> Cow<'_, [u8]> {
        to_bytes(&self.stdout)
    }

    /// The same of its standard error.
    #[must_use]
    pub fn stderr_bytes(&self) -> Cow<'_, [u8]> {
        to_bytes(&self.stderr)
    }
}

/// A stream's output from some position on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OutputPart {
    /// The stored bytes, with a [`gap_line`] where some are missing.
    pub(crate) bytes: Vec<u8>,
    /// The position after this part.
    pub(crate) next: u64,
    /// The number of bytes of this part that are not stored.
    pub(crate) left_out: u64,
}

/// What stands in place of bytes that are not stored.
pub(crate) fn gap_line(left_out: u64) -> String {
    format!("\n[{left_out} bytes left out]\n")
}

/// Bytes as the text that is stored.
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

/// The byte that a character stands for. Below 128 every byte is text.
fn byte_of(each: char) -> Option<u8> {
    u32::from(each).checked_sub(FIRST).and_then(|byte| u8::try_from(byte).ok()).filter(|byte| *byte >= 128)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_output_comes_back_as_it_was() {
        let every: Vec<u8> = (0..=255).collect();
        for bytes in [&every[..], b"\xff", b"a\xc3", "å\u{10ffff}\u{10ff80}\u{10ff7f}".as_bytes()] {
            let text = to_text(bytes);
            assert!(matches!(to_bytes(&text), Cow::Owned(found) if found == bytes), "{bytes:?}");
        }
        for text in ["", "plain", "å \u{fffd} \u{10ff7f}"] {
            assert_eq!(to_text(text.as_bytes()), text);
            assert!(matches!(to_bytes(text), Cow::Borrowed(found) if found == text.as_bytes()), "{text}");
        }
    }
}
