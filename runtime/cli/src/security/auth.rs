//! Reads token files (`--auth-file`) for all programs. [`reactor::auth`] describes the format.

use reactor::{ExitError, auth};
use std::fmt;
use std::path::Path;

/// Stands for bytes that are not UTF-8. No file that can be decoded contains this character.
#[doc(hidden)]
pub const UNDECODED: char = '\0';
/// The error for such bytes.
#[doc(hidden)]
pub const NOT_UTF8: &str = "it is not UTF-8; save it as UTF-8";

/// The credentials with which a client authenticates. They come from the first entry of a token file.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The whole line, which is sent to HTTP services and workers.
    pub token: Box<str>,
    /// The user name, if the line has the form `NAME:SECRET`.
    pub name: Option<Box<str>>,
    /// The secret without the name.
    pub secret: Box<str>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials(…)")
    }
}

/// Returns all tokens in the file. The result is empty only if `path` is `None`, because a file without tokens is an error. A
/// line `NAME:SECRET` yields both the whole line and the secret alone, so that one file works for all programs.
pub fn tokens(path: Option<&Path>) -> Result<Vec<Box<str>>, ExitError> {
    tokens_of("--auth-file", path)
}

fn tokens_of(option: &str, path: Option<&Path>) -> Result<Vec<Box<str>>, ExitError> {
    let Some(path) = path else { return Ok(Vec::new()) };
    read(option, path, |all| {
        let forms = all.iter().flat_map(|one| [Some(one.whole), one.name.map(|_| one.secret.trim())]);
        forms.flatten().filter(|token| !token.is_empty()).map(Into::into).collect()
    })
}

/// Like [`tokens`], for `--read-token-file`.
pub fn read_only_tokens(path: Option<&Path>) -> Result<Vec<Box<str>>, ExitError> {
    tokens_of("--read-token-file", path)
}

/// Returns the first entry of a token file.
pub fn first_credentials(path: &Path) -> Result<Credentials, ExitError> {
    read("--auth-file", path, |all| Credentials {
        token: all[0].whole.into(),
        name: all[0].name.map(Into::into),
        secret: all[0].secret.into(),
    })
}

fn read<T>(
    option: &str,
    path: &Path,
    make: impl FnOnce(&[auth::Credential<'_>]) -> T,
) -> Result<T, ExitError> {
    parse_file(option, path, |text| Ok(make(&auth::read(text)?)))
}

/// Decodes an `--auth-file` and passes its text, with LF line ends, to `parse`.
pub fn read_file<T>(path: &Path, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<T, ExitError> {
    parse_file("--auth-file", path, parse)
}

fn parse_file<T>(
    option: &str,
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<T, ExitError> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string());
    let parsed = bytes.and_then(|bytes| {
        let text = decode_with_comments(&bytes)?;
        // Refuse an ACL file. If it were read as a token file, each of its lines would become a valid token, including guessable
        // lines such as `user default off`.
        if text.lines().any(is_acl_rule) {
            return Err("it is an ACL file, not a list of tokens; pass it to dht with --aclfile".into());
        }
        parse(&text)
    });
    parsed.map_err(|why| ExitError::misuse(format!("{option} {}: {why}", path.display())))
}

fn is_acl_rule(line: &str) -> bool {
    matches!(line.split_whitespace().take(3).collect::<Vec<_>>()[..], ["user", _, "on" | "off"])
}

/// Decodes text that is either UTF-8, or UTF-16 with a byte order mark. Windows PowerShell writes such UTF-16 files. No other
/// encoding is guessed, because a wrong guess would change the passwords.
pub fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    let text = decode_with_marks(bytes)?;
    if text.contains(UNDECODED) { Err(NOT_UTF8) } else { Ok(text) }
}

/// Like [`decode`], but a line that begins with `#` may be in another encoding.
#[doc(hidden)]
pub fn decode_with_comments(bytes: &[u8]) -> Result<String, &'static str> {
    let text = decode_with_marks(bytes)?;
    let is_comment = |line: &str| line.trim_start_matches('\u{feff}').trim_start().starts_with('#');
    if text.lines().any(|line| line.contains(UNDECODED) && !is_comment(line)) {
        return Err(NOT_UTF8);
    }
    Ok(text.replace(UNDECODED, "\u{fffd}"))
}

/// Like [`decode`], but puts [`UNDECODED`] in place of bytes that are not UTF-8. The caller must refuse it outside comments.
#[doc(hidden)]
pub fn decode_with_marks(bytes: &[u8]) -> Result<String, &'static str> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        String::from_utf16(&units)
            .ok()
            .filter(|_| rest.is_empty())
            .ok_or("it is invalid UTF-16; save it as UTF-8")
    };
    let mut text = String::new();
    let has_nul = match bytes {
        [first @ 0xff, 0xfe, rest @ ..] | [first @ 0xfe, 0xff, rest @ ..] => {
            text = utf16(rest, if *first == 0xff { u16::from_le_bytes } else { u16::from_be_bytes })?;
            text.contains('\0')
        }
        _ => {
            for chunk in bytes.utf8_chunks() {
                text.push_str(chunk.valid());
                text.extend(chunk.invalid().first().map(|_| UNDECODED));
            }
            bytes.contains(&0)
        }
    };
    if has_nul {
        return Err("it has NUL bytes, as UTF-16 without a byte order mark and UTF-32 do; save it as UTF-8");
    }
    // A file that was made by concatenating other files can have a byte order mark at the start of each part.
    Ok(text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_supported_encodings_and_explains_unsupported_ones() {
        let utf16 =
            |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
        for bytes in [
            "ann:sésame\rother\r".into(),
            "ann:sésame\r\n\u{feff}other\r\n".into(),
            utf16("\u{feff}ann:sésame\r\nother\r\n", u16::to_le_bytes),
            utf16("\u{feff}ann:sésame\rother\r", u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok("ann:sésame\nother\n"), "{bytes:?}");
        }
        for (bytes, cause) in [
            (&utf16("sesame", u16::to_le_bytes)[..], "UTF-16 without a byte order mark"),
            (b"\xff\xfe\0\0s\0\0\0", "UTF-32"),
            (b"\xff\xfes\0e", "invalid UTF-16"),
            (b"s\xe9same", "not UTF-8"),
        ] {
            assert!(decode(bytes).is_err_and(|why| why.contains(cause)), "{bytes:?}");
        }
    }

    #[test]
    fn only_comments_may_have_another_encoding() {
        let text = decode_with_comments(b"# f\xfcr Ann\ns\xc3\xa9same\n");
        assert_eq!(text.as_deref(), Ok("# f\u{fffd}r Ann\nsésame\n"));
        assert_eq!(decode_with_comments(b"sesame # f\xfcr Ann\n"), Err(NOT_UTF8));
        assert_eq!(decode(b"#s\xe9same"), Err(NOT_UTF8));
    }

    #[test]
    fn a_named_token_is_accepted_with_and_without_its_name() {
        let path = std::env::temp_dir().join(format!("ringwise-auth-{}", std::process::id()));
        std::fs::write(&path, "\u{feff}# allowed users\r\nann:sesame \r\n\r\nother\r\nbob:\r\n")
            .expect("the file is writable");
        let expected: Vec<Box<str>> =
            ["ann:sesame", "sesame", "other", "bob:"].into_iter().map(Into::into).collect();
        assert_eq!(tokens(Some(&path)).expect("the file has tokens"), expected);
        let first = first_credentials(&path).expect("the file has an entry");
        assert_eq!(
            (&*first.token, first.name.as_deref(), &*first.secret),
            ("ann:sesame", Some("ann"), "sesame")
        );
        std::fs::write(&path, "\u{feff}# nobody\r\n").expect("the file is writable");
        let refused = tokens(Some(&path)).expect_err("the file has no token");
        assert!(refused.status == 2 && refused.sentence.contains("no token"), "{refused}");
        std::fs::write(&path, "user default off\n").expect("the file is writable");
        assert!(tokens(Some(&path)).is_err_and(|refused| refused.sentence.contains("--aclfile")));
        std::fs::remove_file(&path).expect("the file exists");
        assert!(tokens(Some(&path)).is_err());
    }
}
