//! The character classes of the HTTP grammar.

/// The `tchar` class of RFC 9110 section 5.6.2, used for methods, header names and transfer codings.
const TOKEN: [bool; 256] = alphanumeric_and(b"!#$%&'*+-.^_`|~");

/// The characters of a host name (RFC 3986 section 3.2.2), except for percent escapes and the comma.
const HOST_NAME: [bool; 256] = alphanumeric_and(b"-._~!$&'()*+;=");

/// The bytes that [`is_value`] accepts.
const VALUE: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < 256 {
        table[byte] = is_value(byte as u8);
        byte += 1;
    }
    table
};

const fn alphanumeric_and(others: &[u8]) -> [bool; 256] {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < 256 {
        table[byte] = (byte as u8).is_ascii_alphanumeric();
        byte += 1;
    }
    let mut at = 0;
    while at < others.len() {
        table[others[at] as usize] = true;
        at += 1;
    }
    table
}

/// Returns whether a host name may contain this byte.
#[inline]
pub(super) const fn is_host_name(byte: u8) -> bool {
    HOST_NAME[byte as usize]
}

/// Returns whether a token may contain this byte.
#[inline]
pub(super) const fn is_token(byte: u8) -> bool {
    TOKEN[byte as usize]
}

/// Returns whether `bytes` is a non-empty token.
pub(super) fn is_all_token(bytes: &[u8]) -> bool {
    !bytes.is_empty() && is_all_in(&TOKEN, bytes)
}

/// Returns whether a header value or reason phrase may contain all of these bytes.
pub(super) fn is_all_value(bytes: &[u8]) -> bool {
    is_all_in(&VALUE, bytes)
}

/// Returns whether all bytes belong to `class`. The loop has no early exit, so that the compiler can unroll it. An
/// early exit would rarely help, because nearly all input is valid.
#[inline]
fn is_all_in(class: &[bool; 256], bytes: &[u8]) -> bool {
    bytes.iter().fold(true, |all, &byte| all & class[usize::from(byte)])
}

/// Returns whether a header value or reason phrase may contain this byte (RFC 9110 section 5.5). Visible characters,
/// space, tab and bytes above 0x7f are allowed. All other control characters and DEL are not.
#[inline]
pub(super) const fn is_value(byte: u8) -> bool {
    matches!(byte, b'\t' | b' '..=b'~' | 0x80..)
}

/// Returns whether a request target may contain this byte. Any visible character is allowed except `#`, because a
/// fragment is never sent (RFC 9112 section 3.2). This is more lenient than the URI grammar, because browsers send
/// quotes, braces, `|`, `^` and backslashes in queries, and curl sends non-ASCII characters unescaped.
#[inline]
pub(super) const fn is_target(byte: u8) -> bool {
    matches!(byte, b'!'..=b'~' | 0x80..) && byte != b'#'
}

/// Removes leading and trailing spaces and tabs (OWS in the grammar).
#[inline]
pub(super) fn trim(mut bytes: &[u8]) -> &[u8] {
    while let [b' ' | b'\t', rest @ ..] | [rest @ .., b' ' | b'\t'] = bytes {
        bytes = rest;
    }
    bytes
}
