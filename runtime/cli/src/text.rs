//! Decodes the text files that people write.
//!
//! A file is UTF-8, or UTF-16 with a byte order mark. No other encoding is guessed, because a wrong guess would change passwords and
//! commands. Lines may end in LF, CRLF or CR, and the decoded text has LF.

/// Stands for bytes that cannot be decoded.
pub const UNDECODED: char = char::REPLACEMENT_CHARACTER;
/// The error for such bytes.
pub const NOT_UTF8: &str = "it is not UTF-8; save it as UTF-8";

/// Decodes a file that has no comments.
///
/// # Errors
/// Returns a message with the first line that cannot be decoded.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    decode_values(bytes, |text| text.find(UNDECODED))
}

/// Like [`decode`], but a line that begins with `#` may contain anything.
pub fn decode_with_comments(bytes: &[u8]) -> Result<String, String> {
    decode_values(bytes, undecoded_outside_comments)
}

/// Decodes a file of any format. If some bytes cannot be decoded, `find_undecoded` returns the offset of an [`UNDECODED`] that matters.
///
/// # Errors
/// Returns a message with the line of that offset. Also fails if the file has a NUL character.
pub fn decode_values(
    bytes: &[u8],
    find_undecoded: impl FnOnce(&str) -> Option<usize>,
) -> Result<String, String> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    if text.contains('\0') {
        return Err(
            "it has NUL bytes, as UTF-16 without a byte order mark and UTF-32 do; save it as UTF-8".into()
        );
    }
    // A file that was made by concatenating other files can have a byte order mark at the start of each part.
    let text = text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n");
    match has_errors.then(|| find_undecoded(&text)).flatten() {
        Some(offset) => Err(format!("line {}: {NOT_UTF8}", line_at(&text, offset))),
        None => Ok(text),
    }
}

/// Returns the offset of the first line that has undecoded bytes and does not begin with `#`.
pub(crate) fn undecoded_outside_comments(text: &str) -> Option<usize> {
    let line = text.lines().find(|line| line.contains(UNDECODED) && !line.trim_start().starts_with('#'))?;
    Some(text.substr_range(line)?.start)
}

/// The number of the line that contains this byte offset, counted from 1.
#[must_use]
pub fn line_at(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn files_of_common_editors_decode_to_the_same_text() {
        for bytes in [
            "ann:sésame\rother\r".into(),
            "\u{feff}ann:sésame\r\n\u{feff}other\r\n".into(),
            utf16("\u{feff}ann:sésame\r\nother\r\n", u16::to_le_bytes),
            utf16("\u{feff}ann:sésame\rother\r", u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok("ann:sésame\nother\n"), "{bytes:?}");
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_cause() {
        for (bytes, cause) in [
            (&utf16("sesame", u16::to_le_bytes)[..], "UTF-16 without a byte order mark"),
            (b"\xff\xfe\0\0s\0\0\0", "UTF-32"),
            (b"\xff\xfes\0e", "line 1: it is not UTF-8"),
            (b"open\r\n#s\xe9same", "line 2: it is not UTF-8"),
        ] {
            assert!(decode(bytes).is_err_and(|why| why.contains(cause)), "{bytes:?}");
        }
    }

    #[test]
    fn only_comments_may_have_another_encoding() {
        let text = decode_with_comments(b"# f\xfcr Ann\ns\xc3\xa9same\n");
        assert_eq!(text.as_deref(), Ok("# f\u{fffd}r Ann\nsésame\n"));
        assert_eq!(
            decode_with_comments(b"# f\xfcr\nsesame # f\xfcr Ann\n"),
            Err(format!("line 2: {NOT_UTF8}"))
        );
    }
}
