//! Helpers for parsing targets and header values: queries, percent escapes and lists.

use super::byte::trim;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str};
use std::borrow::Cow;
use std::fmt;

/// Splits `text` at the first `mark`, if there is one.
#[inline]
pub(super) fn cut(text: &str, mark: char) -> (&str, Option<&str>) {
    text.split_once(mark).map_or((text, None), |(before, after)| (before, Some(after)))
}

/// Returns the set that percent-encodes every byte except letters, digits and `punctuation`.
#[must_use]
pub const fn escape_all_except(mut punctuation: &[u8]) -> AsciiSet {
    let mut escaped = NON_ALPHANUMERIC.union(AsciiSet::EMPTY);
    while let [kept, rest @ ..] = punctuation {
        escaped = escaped.remove(*kept);
        punctuation = rest;
    }
    escaped
}

/// A `%` is not followed by two hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BadEscape;

impl fmt::Display for BadEscape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a percent sign must be followed by two hexadecimal digits")
    }
}

impl std::error::Error for BadEscape {}

/// Decodes percent escapes (RFC 3986 section 2.1). Decode only once, and only *after* splitting at `/`, `?`, `&` and
/// `=`. The result can contain any bytes, including `/`, `..` and NUL.
///
/// # Errors
/// Returns [`BadEscape`] for a malformed escape. A server should respond with 400.
pub fn decode(text: &str) -> Result<Cow<'_, [u8]>, BadEscape> {
    // `percent_decode_str` accepts malformed escapes, so they are checked first.
    let has_digits = |after: &str| after.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.contains('%') {
        Ok(Cow::Borrowed(text.as_bytes()))
    } else if text.split('%').skip(1).all(has_digits) {
        Ok(percent_decode_str(text).into())
    } else {
        Err(BadEscape)
    }
}

/// Splits a query such as `a=1&b&c=` into undecoded names and values. A name without `=` has no value, and empty parts
/// are skipped. `+` is left unchanged, because it means a space only in form encoding.
pub fn pairs(query: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    query.split('&').filter(|piece| !piece.is_empty()).map(|piece| cut(piece, '='))
}

/// Splits a comma-separated header value into trimmed, non-empty elements (RFC 9110 section 5.6.1). Use it only for
/// lists of tokens, because it also splits at commas inside quotes.
#[inline]
pub fn tokens(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|&byte| byte == b',').map(trim).filter(|token| !token.is_empty())
}

/// Returns whether a comma-separated header value contains this token, ignoring case.
#[must_use]
pub fn has_token(value: &[u8], token: impl AsRef<[u8]>) -> bool {
    tokens(value).any(|element| element.eq_ignore_ascii_case(token.as_ref()))
}
