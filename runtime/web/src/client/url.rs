//! Splits a URL into the server's address and the parts of a request head.
//!
//! The path and the query may contain any text, which is percent-encoded. The authority (user, host and port) is parsed
//! strictly, so that the client and another URL parser cannot disagree about which host a URL refers to. Errors do not
//! quote the URL, because it may contain secrets.

use machine::Address;
use percent_encoding::{AsciiSet, utf8_percent_encode};
use std::borrow::Cow;
use std::net::{IpAddr, Ipv6Addr};
use wire::http::escape_all_except;

/// The maximum length of a host name in bytes, including a final dot (RFC 1035, section 2.3.4).
const NAME_MAX: usize = 254;

#[derive(Clone, Default)]
pub(super) struct Url {
    /// The server, or `None` if the URL is only a path.
    pub(super) address: Option<Address>,
    /// The name that the server's certificate must contain, or `None` for plain HTTP.
    pub(super) tls_name: Option<Box<str>>,
    /// The value of the Host header.
    pub(super) host: String,
    /// The value of the Authorization header, if the URL has a user name or a password.
    pub(super) authorization: Option<String>,
    /// The encoded path and query.
    pub(super) target: String,
}

pub(super) const NO_SCHEME: &str = "the URL must start with http:// or https://";

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let text = text.trim_ascii();
        let text = text.split_once('#').map_or(text, |(before, _fragment)| before);
        if text.starts_with('/') {
            return Ok(Self { host: "localhost".into(), target: target(text), ..Self::default() });
        }
        let (scheme, rest) = text.split_once("://").ok_or(NO_SCHEME)?;
        let (is_tls, default_port) = match scheme.to_ascii_lowercase().as_str() {
            "http" => (false, 80),
            "https" => (true, 443),
            _ => return Err(NO_SCHEME),
        };
        let (authority, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if authority.contains(|each: char| each == '\\' || each.is_control()) {
            return Err("the URL has a backslash or a control character before its path");
        }
        let (userinfo, server) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (host, port) = split_port(server, default_port)?;
        let host = host.to_ascii_lowercase();
        Ok(Self {
            address: Some(address(&host, port)?),
            tls_name: is_tls.then(|| host.trim_matches(['[', ']', '.']).into()),
            host: if port == default_port { host } else { format!("{host}:{port}") },
            authorization: (!userinfo.is_empty()).then(|| authorization(userinfo)),
            target: target(rest),
        })
    }
}

fn split_port(server: &str, default_port: u16) -> Result<(&str, u16), &'static str> {
    match server.rsplit_once(':') {
        Some((host, "")) => Ok((host, default_port)),
        Some((host, digits)) if !server.ends_with(']') => match digits.parse() {
            Ok(port @ 1..) if !digits.starts_with('+') => Ok((host, port)),
            _ => Err("the URL's port must be a number from 1 to 65535"),
        },
        _ => Ok((server, default_port)),
    }
}

fn address(host: &str, port: u16) -> Result<Address, &'static str> {
    if let Some(inner) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        let ip: Ipv6Addr = inner.parse().map_err(|_| "the URL's IPv6 address is invalid")?;
        return Ok(Address::Ip((ip, port).into()));
    }
    if !host.is_ascii() {
        return Err("the URL's host must be ASCII; write an international name in its xn-- form");
    }
    let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    if !is_name || host.starts_with('.') || !(1..=NAME_MAX).contains(&host.len()) {
        return Err("the URL's host is missing or invalid");
    }
    Ok(match host.parse::<IpAddr>() {
        Ok(ip) => Address::Ip((ip, port).into()),
        Err(_) => Address::Name(host.into(), port),
    })
}

fn authorization(userinfo: &str) -> String {
    let (user, password) = userinfo.split_once(':').unwrap_or((userinfo, ""));
    let [user, password] =
        [user, password].map(|text| wire::http::decode(text).unwrap_or(Cow::Borrowed(text.as_bytes())));
    wire::auth::basic(&user, &password)
}

/// Encodes the bytes that a request target must not contain. Existing escapes are kept.
fn target(text: &str) -> String {
    const ESCAPED: &AsciiSet = &escape_all_except(b"-._~!$&'()*+,;=:@/?%[]");
    let encoded = utf8_percent_encode(text, ESCAPED).to_string();
    if encoded.starts_with('/') { encoded } else { format!("/{encoded}") }
}

/// Percent-encodes text for use as a path segment or a query value (RFC 3986, section 2.1). Dots are not encoded, and
/// a server may interpret the segment `..` as the parent directory.
///
/// ```
/// assert_eq!(web::client::percent_encode("a-b c/\r\n?&=%ü"), "a-b%20c%2F%0D%0A%3F%26%3D%25%C3%BC");
/// ```
#[must_use]
pub fn percent_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &escape_all_except(b"-._~");
    utf8_percent_encode(text, ESCAPED).to_string()
}
