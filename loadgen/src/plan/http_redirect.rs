//! Builds the next request after a redirect, according to the rules of the Fetch Standard.
//!
//! The next request is derived from the bytes of the previous one, so loadgen needs no extra state for requests that
//! are not redirected.

use super::http_url::{Site, authority};
use percent_encoding::{AsciiSet, percent_encode};
use std::fmt::Write as _;
use url::{Position, Url};

/// A relative `Location` is resolved against a base URL, and this placeholder is the host of that URL. The previous request's `Host` header
/// cannot be used instead, because the user may have set the header to something that is not a valid host name.
const SAME_HOST: &str = "same.invalid";

/// The headers that are dropped together with the body when a redirect changes the method to GET.
const BODY_HEADERS: [&str; 7] = [
    "content-length",
    "content-type",
    "content-encoding",
    "content-language",
    "content-location",
    "transfer-encoding",
    "expect",
];

/// Returns the request to send after `sent` was answered with `status` and `location`, or the reason why the redirect is not
/// followed.
pub(super) fn next_request(
    site: &Site,
    sent: &[u8],
    status: u16,
    location: &[u8],
) -> Result<Vec<u8>, String> {
    let sent = SentRequest::parse(sent).expect("loadgen has written the request itself");
    let host = sent.headers().find(|(name, _)| name.eq_ignore_ascii_case("host"));
    let host = host.map_or(site.default_host(), |(_, value)| value.trim());
    let base = Url::parse(&format!("{}://{SAME_HOST}{}", site.scheme(), sent.target));
    let url = base
        .and_then(|base| base.join(&encode_non_ascii(location)))
        .map_err(|error| format!("a redirect has an invalid Location: {error}"))?;
    let host = if authority(&url) == SAME_HOST { Some(host) } else { site.host_for(&url, host) }.ok_or_else(
        || {
            let origin = url.origin().ascii_serialization();
            format!("a redirect leads to another server, {origin}, and is not followed")
        },
    )?;

    let becomes_get = match status {
        301 | 302 => sent.method == "POST",
        303 => sent.method != "HEAD",
        _ => false,
    };
    let (method, body) = if becomes_get { ("GET", &[][..]) } else { (sent.method, sent.body) };
    let mut head = format!("{method} {} HTTP/1.1\r\n", &url[Position::BeforePath..Position::AfterQuery]);
    for (name, value) in sent.headers() {
        if name.eq_ignore_ascii_case("host") {
            let _ = write!(head, "{name}: {host}\r\n");
        } else if !(becomes_get && BODY_HEADERS.iter().any(|dropped| name.eq_ignore_ascii_case(dropped))) {
            let _ = write!(head, "{name}:{value}\r\n");
        }
    }
    Ok([head.as_bytes(), b"\r\n", body].concat())
}

/// Percent-encodes each byte above 0x7f, so that the next request contains the bytes that the server sent in `Location`, whatever their
/// character set.
fn encode_non_ascii(bytes: &[u8]) -> String {
    percent_encode(bytes, &AsciiSet::EMPTY).to_string()
}

struct SentRequest<'a> {
    method: &'a str,
    target: &'a str,
    header_lines: &'a str,
    body: &'a [u8],
}

impl<'a> SentRequest<'a> {
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let end = bytes.windows(4).position(|window| window == b"\r\n\r\n")?;
        let (line, header_lines) = str::from_utf8(&bytes[..end + 2]).ok()?.split_once("\r\n")?;
        let mut words = line.split(' ');
        Some(Self { method: words.next()?, target: words.next()?, header_lines, body: &bytes[end + 4..] })
    }

    fn headers(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.header_lines.lines().filter_map(|line| line.split_once(':'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Follows a redirect from a server at h:81. Lines end with LF in `sent` and in the result.
    fn follow(host_header: Option<&str>, sent: &str, status: u16, location: &[u8]) -> Result<String, String> {
        let site = Site::new("http", "h:81", ([127, 0, 0, 1], 81).into(), host_header).unwrap();
        let next = next_request(&site, sent.replace('\n', "\r\n").as_bytes(), status, location)?;
        Ok(String::from_utf8(next).unwrap().replace("\r\n", "\n"))
    }

    #[test]
    fn references_are_resolved_against_the_previous_request() {
        let get = |target: &str| format!("GET {target} HTTP/1.1\nHost: h:81\n\n");
        for (location, expected) in [
            (&b"g"[..], "/b/c/g"),
            (b"./g/", "/b/c/g/"),
            (b"..", "/b/"),
            (b"../../../g", "/g"),
            (b"?y", "/b/c/d?y"),
            (b"#s", "/b/c/d?q"),
            (b"/in?next=http://other/", "/in?next=http://other/"),
            (b"//h:81", "/"),
            (b"HTTP://me@H:81?y#s", "/?y"),
            (b"/a b/%41", "/a%20b/%41"),
            (b"/caf\xc3\xa9?caf\xe9", "/caf%C3%A9?caf%E9"),
        ] {
            assert_eq!(follow(None, &get("/b/c/d?q"), 302, location), Ok(get(expected)));
        }
        for (location, cause) in [
            ("https://h:81/", "another server, https://h:81,"),
            ("//other/", "another server, http://other,"),
            ("http://[", "invalid Location"),
        ] {
            let error = follow(None, &get("/"), 302, location.as_bytes()).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn redirect_status_determines_whether_method_and_body_are_kept() {
        let rest = "HTTP/1.1\nHost: h:81\nContent-Type: a/b\nX-Y:z\nContent-Length: 2\n\nhi";
        for (method, become_get) in [("POST", &[301, 302, 303][..]), ("PUT", &[303]), ("HEAD", &[])] {
            for status in [301, 302, 303, 307, 308] {
                let expected = match become_get.contains(&status) {
                    true => "GET /b HTTP/1.1\nHost: h:81\nX-Y:z\n\n".to_owned(),
                    false => format!("{method} /b {rest}"),
                };
                assert_eq!(follow(None, &format!("{method} /a {rest}"), status, b"/b"), Ok(expected));
            }
        }
    }

    #[test]
    fn the_host_header_follows_the_location() {
        let get = |host: &str| format!("GET / HTTP/1.1\nHost: {host}\n\n");
        for (typed, sent, location, expected) in [
            ("shop.test", "shop.test", "http://shop.test/", "shop.test"),
            ("shop.test", "shop.test", "http://shop.test:81/", "shop.test:81"),
            ("shop.test", "shop.test:81", "/", "shop.test:81"),
            ("{key}.test", "k1.test", "//k1.test", "k1.test"),
            ("not a host", "not a host", "/", "not a host"),
        ] {
            assert_eq!(follow(Some(typed), &get(sent), 301, location.as_bytes()), Ok(get(expected)));
        }
    }
}
