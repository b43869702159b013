//! Filters the trailers that a proxy forwards. Many applications treat trailers like headers, so the filter drops every
//! field that is only valid before the body (RFC 9110 section 6.5.1).

use memchr::memchr;

/// The fields that are not allowed in trailers, because they control framing, routing, authentication, request
/// handling, caching or the content format.
const HEADERS_ONLY: [&str; 38] = [
    // framing and hop-by-hop fields
    "connection",
    "content-length",
    "http2-settings",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    // routing
    "host",
    "location",
    "max-forwards",
    // authentication
    "authorization",
    "cookie",
    "proxy-authenticate",
    "proxy-authorization",
    "set-cookie",
    "www-authenticate",
    // requests
    "cache-control",
    "expect",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "pragma",
    "range",
    // responses
    "age",
    "date",
    "expires",
    "retry-after",
    "vary",
    "warning",
    // content
    "content-encoding",
    "content-location",
    "content-range",
    "content-type",
    "content-disposition",
];

/// The prefix of the headers in which proxies describe the client.
const FORWARDED: &str = "x-forwarded-";

/// Appends the lines that are allowed as trailers, unchanged. `lines` must hold complete lines. A
/// [`Piece::trailers`](super::Piece) range can end in the middle of a line, so the caller must concatenate these ranges
/// first.
pub fn pass(into: &mut Vec<u8>, lines: &[u8]) {
    for line in lines.split_inclusive(|&byte| byte == b'\n') {
        if memchr(b':', line).is_some_and(|colon| is_allowed_trailer(&line[..colon])) {
            into.extend_from_slice(line);
        }
    }
}

fn is_allowed_trailer(name: &[u8]) -> bool {
    !is_of_proxy(name) && !HEADERS_ONLY.iter().any(|header| is_read_as(name, header))
}

/// Returns whether this is a header in which proxies describe the client: `X-Forwarded-*`, `X-Real-IP`, `Forwarded` or
/// `Via`. Case is ignored and `_` matches `-`, as it does in many applications.
#[inline]
#[must_use]
pub fn is_of_proxy(name: &[u8]) -> bool {
    // Most names do not begin with `x`, `f` or `v`, so a look at the first letter rules them out quickly.
    match name {
        [b'x' | b'X', ..] => {
            is_read_as(name, "x-real-ip")
                || name.get(..FORWARDED.len()).is_some_and(|start| is_read_as(start, FORWARDED))
        }
        [b'f' | b'F' | b'v' | b'V', ..] => is_read_as(name, "forwarded") || is_read_as(name, "via"),
        _ => false,
    }
}

/// Returns whether an application might treat `name` as `header`. Case is ignored, and many applications also treat `_`
/// as `-` (RFC 3875 section 4.1.18).
fn is_read_as(name: &[u8], header: &str) -> bool {
    let read = |byte: &u8| if *byte == b'_' { b'-' } else { byte.to_ascii_lowercase() };
    name.iter().map(read).eq(header.bytes())
}
