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

/// Reads a text file that has no comments, as [`decode_text`] describes.
pub(crate) fn read_text(path: &Path) -> Result<String, String> {
    decode_text(&read_bytes(path)?)
}

/// Reads a text file whose comments may be in any encoding. Undecodable bytes become U+FFFD, so the caller must pass each value to
/// [`check_decoded`].
pub(crate) fn read_text_with_comments(path: &Path) -> Result<String, String> {
    Ok(decode(&read_bytes(path)?).0)
}

/// Decodes UTF-8, or UTF-16 that has a byte order mark. Removes the mark, and converts CRLF and CR line ends to LF. Fails with the number
/// of the first line that is in another encoding.
pub(crate) fn decode_text(bytes: &[u8]) -> Result<String, String> {
    let (text, has_errors) = decode(bytes);
    // Without an error, any U+FFFD is a character that the file really contains.
    if has_errors || text.contains('\0') {
        text.lines().zip(1..).try_for_each(|(line, number)| check_decoded(line, number))?;
    }
    Ok(text)
}

/// Returns the text, and whether it had undecodable bytes.
fn decode(bytes: &[u8]) -> (String, bool) {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    // A file that was made by concatenating other files can have a byte order mark at the start of each part.
    (text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n"), has_errors)
}

/// Fails if `value`, which is on the line with this number, comes from bytes that could not be decoded.
pub(crate) fn check_decoded(value: &str, line: usize) -> Result<(), String> {
    if value.contains('\0') {
        Err(format!(
            "line {line} contains a NUL byte, so the file is binary, UTF-32, or UTF-16 without a byte order mark: \
             save it as UTF-8"
        ))
    } else if value.contains(char::REPLACEMENT_CHARACTER) {
        Err(format!("line {line} is not valid UTF-8: save the file as UTF-8"))
    } else {
        Ok(())
    }
}

/// Returns whether the bytes contain an ASCII control character other than whitespace.
pub(crate) fn is_binary(bytes: &[u8]) -> bool {
    bytes.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concatenated_files_lose_all_their_byte_order_marks() {
        assert_eq!(decode_text("\u{feff}a\r\n\u{feff}b\r\n".as_bytes()).as_deref(), Ok("a\nb\n"));
    }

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
                assert_eq!(decode_text(&bytes).as_deref(), Ok(expected), "{line_end:?}");
            }
        }
    }

    #[test]
    fn other_encodings_are_refused_with_the_cause() {
        let check = |bytes: &[u8], expected: &str| {
            let error = decode_text(bytes).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        };
        check(b"/\n/caf\xe9\n", "line 2 is not valid UTF-8");
        check(&utf16("/a\n", u16::to_le_bytes), "line 1 contains a NUL byte");
        check(b"\xff\xfe/\0a", "line 1 is not valid UTF-8");
        check(b"\xff\xfe\0\0/\0\0\0", "line 1 contains a NUL byte");
    }

    #[test]
    fn an_endless_file_is_refused() {
        assert_eq!(read_bytes(Path::new("/dev/zero")), Err("the file is larger than 64 MiB".to_owned()));
    }
}
