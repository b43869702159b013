//! Parses token and password files, in the same way for every program, and compares secrets in constant time.
//!
//! A line is either a bare token, as used by the HTTP programs, or `NAME:SECRET`, as used by dht. The parser returns
//! both the whole line and its parts, and the caller decides which to use.

use core::fmt;
use core::hint::black_box;

/// One line of a credentials file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Credential<'a> {
    /// The line number, starting at 1.
    pub line: usize,
    /// The whole line, without surrounding whitespace.
    pub whole: &'a str,
    /// The user name with an optional role, such as `ann/operator`. This is the text before the first colon. It is
    /// `None` if there is no colon, or if that text contains whitespace.
    pub name: Option<&'a str>,
    /// The text after that colon, or the whole line if there is no name.
    pub secret: &'a str,
}

impl fmt::Debug for Credential<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credential(line {})", self.line)
    }
}

/// Parses a file with one credential per line. Surrounding whitespace, empty lines and lines that
/// start with `#` are ignored.
///
/// # Errors
/// Returns an error message if the file has no credentials, because a server with no credentials would either refuse
/// every client or admit every client.
pub fn read(text: &str) -> Result<Vec<Credential<'_>>, &'static str> {
    let lines = (1..).zip(text.lines().map(str::trim));
    let found: Vec<Credential<'_>> = lines
        .filter(|(_, whole)| !whole.is_empty() && !whole.starts_with('#'))
        .map(|(line, whole)| {
            let named = whole.split_once(':');
            match named.filter(|(name, _)| !name.contains(char::is_whitespace)) {
                Some((name, secret)) => Credential { line, whole, name: Some(name), secret },
                None => Credential { line, whole, name: None, secret: whole },
            }
        })
        .collect();
    if found.is_empty() { Err("the file contains no tokens or passwords") } else { Ok(found) }
}

/// Returns whether `shown` equals the secret. The running time depends only on the length of the secret.
#[must_use]
pub fn is_same(secret: &[u8], shown: &[u8]) -> bool {
    let differs = |at: usize| secret[at] ^ shown.get(at).copied().unwrap_or_default();
    let difference = (0..secret.len()).fold(0, |sum, at| black_box(sum | differs(at)));
    (difference == 0) & (secret.len() == shown.len())
}

/// Extracts the password from the text after `Basic` in an `Authorization` header (RFC 7617). Returns `None` if the
/// text is malformed.
#[must_use]
pub fn password(encoded: &[u8]) -> Option<Vec<u8>> {
    let mut text = data_encoding::BASE64.decode(encoded).ok()?;
    let colon = text.iter().position(|byte| *byte == b':')?;
    text.drain(..=colon);
    Some(text)
}

/// Returns the value of an `Authorization` header for basic authentication (RFC 7617).
#[must_use]
pub fn basic(user: &[u8], password: &[u8]) -> String {
    format!("Basic {}", data_encoding::BASE64.encode(&[user, b":", password].concat()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_tokens_and_names_and_skips_comments() {
        let text = "# who may\r\n\r\nsesame \t\r\n  ann:open:wide\r\n \t\r\n  # nobody\r\nbob/operator:x\nopen sesame: now";
        let found = read(text).expect("the text has credentials");
        let parts: Vec<_> = found.iter().map(|one| (one.line, one.name, one.secret)).collect();
        assert_eq!(
            parts,
            [
                (3, None, "sesame"),
                (4, Some("ann"), "open:wide"),
                (7, Some("bob/operator"), "x"),
                (8, None, "open sesame: now"),
            ]
        );
        assert_eq!(found[1].whole, "ann:open:wide");
        assert_eq!(format!("{:?}", found[1]), "Credential(line 4)");
    }

    #[test]
    fn a_file_without_a_token_is_refused() {
        for text in ["", "\r\n \n", "# a token\n#another"] {
            assert!(read(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn only_the_exact_secret_matches() {
        for (shown, expected) in [("secret", true), ("secre", false), ("secrets", false), ("", false)] {
            assert_eq!(is_same(b"secret", shown.as_bytes()), expected, "{shown}");
        }
    }
}
