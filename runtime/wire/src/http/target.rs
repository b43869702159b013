//! Parses the four forms of request targets (RFC 9112 section 3.2), and validates hosts.

use super::byte;
use super::error::ParseError;
use super::method::Method;
use super::text;

/// A request target. Nothing in it is decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target<'a> {
    /// `/path?query`, the usual form.
    Origin {
        /// The path, which starts with `/`.
        path: &'a str,
        /// The text after the first `?`.
        query: Option<&'a str>,
    },
    /// `http://host/path?query`, the form sent to proxies. Its host overrides the Host header.
    Absolute {
        /// `http` or `https`, in its original case.
        scheme: &'a str,
        /// The host and an optional port.
        authority: &'a str,
        /// The path, which starts with `/`. It is `/` if the target has no path.
        path: &'a str,
        /// The text after the first `?`.
        query: Option<&'a str>,
    },
    /// `host:port`, used only with CONNECT.
    Authority(&'a str),
    /// `*`, used only with OPTIONS.
    Asterisk,
}

impl<'a> Target<'a> {
    /// Returns the path. It is `*` for the asterisk form and empty for the authority form.
    #[must_use]
    pub fn path(self) -> &'a str {
        match self {
            Target::Origin { path, .. } | Target::Absolute { path, .. } => path,
            Target::Authority(_) => "",
            Target::Asterisk => "*",
        }
    }

    /// Returns the query, if there is one.
    #[must_use]
    pub fn query(self) -> Option<&'a str> {
        match self {
            Target::Origin { query, .. } | Target::Absolute { query, .. } => query,
            Target::Authority(_) | Target::Asterisk => None,
        }
    }

    /// Returns the authority, which takes precedence over the Host header (RFC 9112 section 3.2.2).
    #[inline]
    #[must_use]
    pub fn authority(self) -> Option<&'a str> {
        match self {
            Target::Absolute { authority, .. } | Target::Authority(authority) => Some(authority),
            Target::Origin { .. } | Target::Asterisk => None,
        }
    }
}

/// Parses the target of a request with this method. The target must consist of visible characters.
#[inline]
pub(super) fn parse<'a>(method: Method<'_>, target: &'a str) -> Result<Target<'a>, ParseError> {
    match (method, target.as_bytes()) {
        (Method::Connect, _) => authority(target),
        (Method::Options, b"*") => Ok(Target::Asterisk),
        (_, [b'/', ..]) => {
            let (path, query) = text::cut(target, '?');
            Ok(Target::Origin { path, query })
        }
        _ => absolute(target),
    }
}

fn authority(target: &str) -> Result<Target<'_>, ParseError> {
    match target.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && !port.is_empty() && is_host(target.as_bytes()) => {
            Ok(Target::Authority(target))
        }
        _ => Err(ParseError::TargetForm),
    }
}

fn absolute(target: &str) -> Result<Target<'_>, ParseError> {
    let (scheme, rest) = target.split_once("://").ok_or(ParseError::TargetForm)?;
    if !["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known)) {
        return Err(ParseError::TargetForm);
    }
    let (authority, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    // The host is required (RFC 9110 section 4.2.1). A user name is an error (section 4.2.4), and `is_host` rejects it.
    if authority.is_empty() || authority.starts_with(':') || !is_host(authority.as_bytes()) {
        return Err(ParseError::HostInvalid);
    }
    let (path, query) = text::cut(rest, '?');
    let path = if path.is_empty() { "/" } else { path };
    Ok(Target::Absolute { scheme, authority, path, query })
}

/// Validates a target like [`parse`] and returns its authority, if it has one.
#[inline]
pub(super) fn check<'a>(method: Method<'_>, target: &'a str) -> Result<Option<&'a str>, ParseError> {
    if !matches!(method, Method::Connect) && target.starts_with('/') {
        return Ok(None);
    }
    parse(method, target).map(Target::authority)
}

/// Returns whether `value` is a valid Host header (RFC 9110 section 7.2, RFC 3986 section 3.2).
///
/// The host is either an IPv6 address in brackets, or a name made of letters, digits, percent escapes and
/// `-._~!$&'()*+;=`. It may be followed by `:` and up to five digits. An empty value is valid. A comma is rejected
/// although the grammar allows it, because it suggests that two Host headers were joined.
#[inline]
#[must_use]
pub fn is_host(value: &[u8]) -> bool {
    let mut rest = skip_name(value);
    while let [b'%', high, low, after @ ..] = rest {
        if !(high.is_ascii_hexdigit() && low.is_ascii_hexdigit()) {
            return false;
        }
        rest = skip_name(after);
    }
    match rest {
        [b'[', ..] if rest.len() == value.len() => is_literal(rest),
        _ => is_port_or_end(rest),
    }
}

/// Skips the leading bytes that a host name may contain unescaped.
#[inline]
fn skip_name(value: &[u8]) -> &[u8] {
    let name = value.iter().take_while(|&&byte| byte::is_host_name(byte)).count();
    &value[name..]
}

/// Returns whether `value` is an IPv6 address in brackets with an optional port.
fn is_literal(value: &[u8]) -> bool {
    let Some(end) = memchr::memchr(b']', value) else { return false };
    let address = std::str::from_utf8(&value[1..end]);
    is_port_or_end(&value[end + 1..]) && address.is_ok_and(|text| text.parse::<std::net::Ipv6Addr>().is_ok())
}

#[inline]
fn is_port_or_end(rest: &[u8]) -> bool {
    match rest {
        [b':', digits @ ..] => digits.len() <= 5 && digits.iter().all(u8::is_ascii_digit),
        _ => rest.is_empty(),
    }
}
