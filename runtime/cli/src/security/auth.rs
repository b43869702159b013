//! Reads token files (`--auth-file`) for all programs. [`reactor::auth`] describes the format.

use crate::text::decode_with_comments;
use reactor::{ExitError, auth};
use std::fmt;
use std::path::Path;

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

#[cfg(test)]
mod tests {
    use super::*;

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
