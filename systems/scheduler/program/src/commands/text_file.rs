//! Reads the text files that users give to the client commands. The path `-` stands for standard input.
//!
//! A job must never run a command other than the one that its author wrote, so no encoding is guessed. Bytes that cannot be decoded are
//! refused with their line, except in comments.

use cli::options::config_text;
use cli::text::{self, NOT_UTF8, UNDECODED, line_at};
use reactor::ExitError;
use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// Reads a job file, or the options of a node.
pub(crate) fn read_toml(path: &Path) -> Result<String, ExitError> {
    config_text::decode(&read_bytes(path)?).map_err(|why| unreadable(path, &why))
}

/// Reads a crontab. A `#` after the start of a line belongs to the command or the value, so it does not begin a comment.
pub(super) fn read_crontab(path: &Path) -> Result<String, ExitError> {
    text::decode_with_comments(&read_bytes(path)?).map_err(|why| unreadable(path, &why))
}

/// Reads a job's program, its standard input or a secret. Unlike the other readers, it keeps line endings and NUL, which may be data.
pub(super) fn read_exact(path: &Path) -> Result<String, ExitError> {
    decode_exact(&read_bytes(path)?)
        .map_err(|line| unreadable(path, &format!("line {line}: {NOT_UTF8}, or send it with --input")))
}

/// Fails with the number of the first line that cannot be decoded.
fn decode_exact(bytes: &[u8]) -> Result<String, usize> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    match text.find(UNDECODED).filter(|_| has_errors) {
        Some(offset) => Err(line_at(&text, offset)),
        None => Ok(text.into_owned()),
    }
}

fn read_bytes(path: &Path) -> Result<Vec<u8>, ExitError> {
    let mut bytes = Vec::new();
    let read = match path.as_os_str() == "-" {
        true => std::io::stdin().read_to_end(&mut bytes),
        false => File::open(path).and_then(|mut file| file.read_to_end(&mut bytes)),
    };
    read.map(|_| bytes).map_err(|error| unreadable(path, &error))
}

fn unreadable(path: &Path, why: &dyn Display) -> ExitError {
    ExitError::misuse(format!("{}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_select_the_encoding_and_are_removed() {
        for bytes in
            [&b"\xff\xfea\0\xe9\0"[..], b"\xfe\xff\0a\0\xe9", "aé".as_bytes(), "\u{feff}aé".as_bytes()]
        {
            assert_eq!(decode_exact(bytes).as_deref(), Ok("aé"));
        }
    }

    #[test]
    fn valid_utf_8_is_not_changed() {
        let text = "a\r\nb\r\0\u{fffd}";
        assert_eq!(decode_exact(text.as_bytes()).as_deref(), Ok(text));
    }

    #[test]
    fn undecodable_bytes_are_refused_with_their_line() {
        assert_eq!(decode_exact(b"a\nb\xe9\n"), Err(2));
        assert_eq!(decode_exact(b"\xff\xfea"), Err(1));
    }
}
