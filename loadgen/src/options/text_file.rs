//! Reads the files that users write: bodies, URL lists, scenarios, keys and events.
//!
//! Editors and shells save text in different ways. Windows PowerShell writes UTF-16, Notepad may add a byte order mark,
//! and spreadsheets on macOS end lines with CR alone. This module decodes all of these variants to the same text.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// The maximum file size. It is well above the 16 MiB that the URLs, headers and bodies of an HTTP load may add up to, so a file is this
/// large only if it was given by mistake, such as `/dev/zero`.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The byte order mark of UTF-8.
pub(crate) const UTF8_MARK: &[u8] = "\u{feff}".as_bytes();

/// Reads a file unchanged. Fails if it is larger than [`FILE_BYTES_MAX`].
pub(crate) fn read_bytes(path: &Path) -> Result<Vec<u8>, String> {
    read_bytes_up_to(path, FILE_BYTES_MAX)
}

/// Reads a file unchanged. Fails if it is larger than `bytes_max`.
pub(crate) fn read_bytes_up_to(path: &Path, bytes_max: u64) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes));
    match read.map_err(|error| format!("the file cannot be read: {error}"))? as u64 {
        length if length <= bytes_max => Ok(bytes),
        _ => Err(format!("the file is larger than {} MiB", bytes_max >> 20)),
    }
}

/// Reads a text file as [`decode_text`] describes.
pub(crate) fn read_text(path: &Path) -> Result<String, String> {
    decode_text(read_bytes(path)?)
}

/// Like [`normalize_text`], but also fails if the result is not valid UTF-8.
pub(crate) fn decode_text(bytes: Vec<u8>) -> Result<String, String> {
    String::from_utf8(normalize_text(bytes)?).map_err(|error| {
        let line = line_number(error.as_bytes(), error.utf8_error().valid_up_to());
        format!("line {line} is not valid UTF-8: save the file as UTF-8")
    })
}

/// Converts UTF-16 to UTF-8, removes the byte order mark, and converts CRLF and CR line ends to LF. Text in another encoding, such as
/// Latin-1, is not converted to UTF-8. Fails if the file is not text.
pub(crate) fn normalize_text(bytes: Vec<u8>) -> Result<Vec<u8>, String> {
    let mut text = decode_utf16(&bytes).map_or(bytes, String::into_bytes);
    if let Some(at) = text.iter().position(|byte| *byte == 0) {
        return Err(format!(
            "line {} contains a NUL byte, so the file is binary, UTF-32, or UTF-16 that is damaged or has no byte \
             order mark: save it as UTF-8",
            line_number(&text, at)
        ));
    }
    if text.starts_with(UTF8_MARK) {
        text.drain(..UTF8_MARK.len());
    }
    let mut previous = 0;
    text.retain_mut(|byte| {
        let completes_crlf = previous == b'\r' && *byte == b'\n';
        previous = *byte;
        if *byte == b'\r' {
            *byte = b'\n';
        }
        !completes_crlf
    });
    Ok(text)
}

/// Decodes UTF-16 and removes its byte order mark. Returns `None` if the mark is missing or the text is invalid.
pub(crate) fn decode_utf16(bytes: &[u8]) -> Option<String> {
    let (from_bytes, rest): (fn([u8; 2]) -> u16, _) = match bytes {
        [0xff, 0xfe, rest @ ..] => (u16::from_le_bytes, rest),
        [0xfe, 0xff, rest @ ..] => (u16::from_be_bytes, rest),
        _ => return None,
    };
    let (pairs, []) = rest.as_chunks::<2>() else { return None };
    char::decode_utf16(pairs.iter().copied().map(from_bytes)).map(Result::ok).collect()
}

/// Returns whether the bytes contain an ASCII control character other than whitespace.
pub(crate) fn is_binary(bytes: &[u8]) -> bool {
    bytes.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace())
}

fn line_number(text: &[u8], at: usize) -> usize {
    1 + text[..at].iter().filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn encodings_and_line_ends_give_the_same_text() {
        let expected = "/café\n\n/🌊\n";
        for line_end in ["\n", "\r\n", "\r"] {
            let plain = expected.replace('\n', line_end);
            let marked = format!("\u{feff}{plain}");
            let (little, big) = (utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes));
            for bytes in [plain.into_bytes(), marked.into_bytes(), little, big] {
                assert_eq!(decode_text(bytes).as_deref(), Ok(expected), "{line_end:?}");
            }
        }
    }

    #[test]
    fn other_encodings_are_refused_with_the_cause() {
        let check = |bytes: &[u8], expected: &str| {
            let error = decode_text(bytes.to_vec()).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        };
        check(b"/\n/caf\xe9\n", "line 2 is not valid UTF-8");
        check(&utf16("/a\n", u16::to_le_bytes), "line 1 contains a NUL byte");
        check(b"\xff\xfe/\0a", "line 1 contains a NUL byte");
        check(b"\xff\xfe\0\0/\0\0\0", "line 1 contains a NUL byte");
    }

    #[test]
    fn an_endless_file_is_refused() {
        assert_eq!(read_bytes(Path::new("/dev/zero")), Err("the file is larger than 64 MiB".to_owned()));
    }
}
