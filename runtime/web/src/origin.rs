//! Detects cross-site request forgery, in which a page of another site makes a browser send a request.
//!
//! Browsers report the origin of a request in headers that pages cannot forge. Other clients send no such headers, and
//! are not subject to this attack.
//!
//! Over plain HTTP to a non-local address, however, browsers omit those headers for links and images, and the linking
//! page can also suppress `Referer`. If a browser sends neither `Origin` nor `Sec-Fetch-Site`, the server therefore
//! requires a `Referer` that points to this server. That requirement has a side effect on a non-local HTTP address: a URL that is
//! typed into the address bar has no `Referer`, so the request is refused if its route may change state.

use crate::host::is_from_browser;
use wire::http::RequestHead;

/// Returns whether a browser sent the request on behalf of a page of another site. The pages of this server and of the
/// origins in `friends` (such as `http://localhost:3000`) do not count as another site.
///
/// `Sec-Fetch-Site` takes precedence, because it is also sent for images and links, which have no `Origin`. Another
/// port of the same host counts as another origin, because a different program may listen there.
#[must_use]
pub fn is_of_another_site(head: &RequestHead<'_>, friends: &[Box<str>]) -> bool {
    let origin = head.fields.get("origin");
    if origin.is_some_and(|origin| friends.iter().any(|friend| friend.as_bytes() == origin)) {
        return false;
    }
    match (head.fields.get("sec-fetch-site"), origin) {
        (Some(b"same-origin" | b"none"), _) => false,
        (Some(_), _) => true,
        (None, Some(origin)) => !is_ours(head, origin),
        (None, None) => {
            let page = head.fields.get("referer").unwrap_or_default();
            is_from_browser(head) && !is_ours(head, page)
        }
    }
}

/// Returns whether a request that arrived over TLS was sent by a page that was loaded over plain HTTP. Pages whose
/// origin is in `friends` are exempt.
///
/// This check is needed because a WebSocket handshake may lack `Sec-Fetch-Site`, and the host alone does not
/// distinguish `http://host` from `https://host`. The result is false if a proxy reports that the browser sent this
/// request over plain HTTP, because the page and the request then have the same scheme.
pub(crate) fn is_of_plain_page(head: &RequestHead<'_>, friends: &[Box<str>]) -> bool {
    let origin = head.fields.get("origin").unwrap_or_default();
    origin.starts_with(b"http://")
        && friends.iter().all(|friend| friend.as_bytes() != origin)
        && !matches!(head.fields.get("x-forwarded-proto"), Some(b"http"))
}

/// Returns whether a URL has the same host and port as the request's `Host` header.
fn is_ours(head: &RequestHead<'_>, address: &[u8]) -> bool {
    let address = String::from_utf8_lossy(address);
    let host = address.split_once("://").and_then(|(_, rest)| rest.split('/').next());
    host.zip(head.host).is_some_and(|(theirs, ours)| theirs.eq_ignore_ascii_case(ours))
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::Outcome;
    use wire::http::{Limits, RequestReader};

    #[track_caller]
    fn check(fields: &str, expected: bool) {
        let text = format!("GET /stop HTTP/1.1\r\nHost: localhost:3002\r\n{fields}\r\n");
        let mut reader = RequestReader::new(Limits::default());
        let Outcome::Done { value: head, .. } = reader.next(text.as_bytes()) else { panic!("{text}") };
        assert_eq!(is_of_another_site(&head, &["http://friend:3000".into()]), expected, "{fields}");
    }

    #[test]
    fn detects_cross_site_requests_from_browser_headers() {
        check("", false);
        check("Sec-Fetch-Site: same-origin\r\n", false);
        check("Sec-Fetch-Site: none\r\n", false);
        check("Sec-Fetch-Site: cross-site\r\n", true);
        check("Sec-Fetch-Site: same-site\r\n", true);
        check("Sec-Fetch-Site: cross-site\r\nOrigin: http://friend:3000\r\n", false);
        check("Sec-Fetch-Site: cross-site\r\nOrigin: http://localhost:3002\r\n", true);
        check("Origin: http://localhost:3002\r\n", false);
        check("Origin: http://localhost:3000\r\n", true);
        check("Origin: http://shop.example\r\n", true);
        check("Origin: http://friend:3000\r\n", false);
        check("Origin: null\r\n", true);
        check("Origin: \r\n", true);
        check("User-Agent: Mozilla/5.0\r\n", true);
        check("User-Agent: Mozilla/5.0\r\nReferer: http://localhost:3002/\r\n", false);
        check("Referer: http://localhost:3002\r\n", false);
        check("Referer: http://shop.example/localhost:3002/\r\n", true);
        check("User-Agent: node\r\nAccept-Language: *\r\nSec-Fetch-Mode: cors\r\n", false);
        check("User-Agent: curl/8.5.0\r\n", false);
    }
}
