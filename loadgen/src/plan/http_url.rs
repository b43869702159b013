//! Encodes URLs as browsers do (the WHATWG URL Standard), and decides whether a URL belongs to the server under test.
//!
//! Requests only ever go to the target's addresses. However, a server can have several names, so a URL with a different host may still
//! belong to it. For example, with `-H 'Host: shop.test'`, the server uses the name `shop.test` in its redirects and sitemaps. Some
//! servers, such as nginx, append their listening port to that name.

use super::template::KEY;
use crate::options::redacted;
use std::net::SocketAddr;
use url::{Position, Url};

/// Returns the percent-encoded path and query for the request line. `path` must be empty or begin with `/` or `?`. The segments `.` and
/// `..` are resolved, the fragment is removed, and existing escapes and `{key}` placeholders are kept.
pub(crate) fn request_target(path: &str) -> Result<String, String> {
    // Reject control characters, because the URL parser would silently drop tabs and line ends.
    if path.contains(|letter: char| letter.is_ascii_control()) {
        return Err(format!(
            "{:?} contains a control character: remove it or percent-encode it",
            redacted(path)
        ));
    }
    // The URL parser would percent-encode the braces of a `{key}` placeholder, so the placeholder is temporarily replaced by a word that
    // does not occur in the path.
    let mut marker = "KEY".to_owned();
    while path.contains(&marker) {
        marker.push('_');
    }
    let url = Url::parse(&format!("http://host{}", path.replace(KEY, &marker)))
        .map_err(|error| format!("{:?} is not a valid path: {error}", redacted(path)))?;
    Ok(url[Position::BeforePath..Position::AfterQuery].replace(&marker, KEY))
}

/// Parses `host` or `host:port`. The zone of an IPv6 address, such as the `%2` in `[fe80::1%2]`, is dropped, because it has a meaning only
/// on this machine.
pub(super) fn parse_authority(scheme: &str, authority: &str) -> Result<Url, String> {
    let text = match (authority.split_once('%'), authority.rsplit_once(']')) {
        (Some((address, _)), Some((_, port))) => format!("{scheme}://{address}]{port}"),
        _ => format!("{scheme}://{authority}"),
    };
    Url::parse(&text).map_err(|error| format!("{authority:?} is not a valid host: {error}"))
}

/// Returns the value of the `Host` header for a URL. The port is omitted if it is the default of the scheme.
pub(super) fn authority(url: &Url) -> &str {
    &url[Position::BeforeHost..Position::AfterPort]
}

/// The names and ports under which the server under test is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Site {
    /// The target as it was typed.
    target: Url,
    /// The address that the target resolved to.
    address: Url,
    /// The user's own `Host` header.
    custom: Option<Url>,
}

impl Site {
    pub(super) fn new(
        scheme: &str,
        target: &str,
        address: SocketAddr,
        host_header: Option<&str>,
    ) -> Result<Self, String> {
        Ok(Self {
            target: parse_authority(scheme, target)?,
            address: parse_authority(scheme, &address.to_string())?,
            custom: host_header.and_then(|host| parse_authority(scheme, host).ok()),
        })
    }

    /// Returns `http` or `https`.
    pub(super) fn scheme(&self) -> &str {
        self.target.scheme()
    }

    /// Returns the `Host` header to send if the user has not given one.
    pub(super) fn default_host(&self) -> &str {
        authority(&self.target)
    }

    /// The `Host` header of a request that was not redirected.
    pub(super) fn first_host(&self) -> &str {
        authority(self.custom.as_ref().unwrap_or(&self.target))
    }

    /// Returns the `Host` header with which to request `url`, or `None` if `url` is on another server. `current` is the
    /// `Host` header of the request that led to `url`. That header can differ from the user's text if a `{key}` was
    /// substituted or an earlier redirect changed the host.
    pub(super) fn host_for<'a>(&self, url: &'a Url, current: &'a str) -> Option<&'a str> {
        if url.scheme() != self.scheme() {
            return None;
        }
        if [&self.target, &self.address].iter().any(|known| authority(known) == authority(url)) {
            return Some(if self.custom.is_some() { current } else { authority(url) });
        }
        let has_our_port =
            [self.custom.as_ref()?, &self.target].iter().any(|known| known.port() == url.port());
        let has_our_name =
            parse_authority(self.scheme(), current).is_ok_and(|current| current.host() == url.host());
        (has_our_port && has_our_name).then(|| authority(url))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_queries_are_encoded_as_browsers_do() {
        for (path, expected) in [
            ("", "/"),
            ("?a=b", "/?a=b"),
            ("/a?", "/a?"),
            ("/größe/a b?q=日 \"x\"#top", "/gr%C3%B6%C3%9Fe/a%20b?q=%E6%97%A5%20%22x%22"),
            ("/a%20b%2F/100%?q=%c3%a9+x", "/a%20b%2F/100%?q=%c3%a9+x"),
            ("/a/./b/../../../c?d=../e", "/c?d=../e"),
            ("//a//b", "//a//b"),
            ("/{key}/{id}/é?k={key}", "/{key}/%7Bid%7D/%C3%A9?k={key}"),
            ("/KEY/KEY_{key}_/%7Bkey%7D", "/KEY/KEY_{key}_/%7Bkey%7D"),
        ] {
            assert_eq!(request_target(path).as_deref(), Ok(expected), "{path}");
        }
        assert!(request_target("/a\tb").unwrap_err().contains("control character"));
    }

    #[test]
    fn host_headers_are_canonical() {
        for (typed, expected) in [
            ("Shop.Test:80", "shop.test"),
            ("shop.test:8080", "shop.test:8080"),
            ("bücher.test", "xn--bcher-kva.test"),
            ("[0::1]:81", "[::1]:81"),
            ("[fe80::1%2]:81", "[fe80::1]:81"),
        ] {
            assert_eq!(authority(&parse_authority("http", typed).unwrap()), expected);
        }
    }

    #[test]
    fn site_matches_urls_by_target_address_or_host_header() {
        let check = |host_header: Option<&str>, url: &str, expected: Option<&str>| {
            let site = Site::new("http", "localhost:81", ([127, 0, 0, 1], 81).into(), host_header).unwrap();
            assert_eq!(site.host_for(&Url::parse(url).unwrap(), site.first_host()), expected, "{url}");
        };
        check(None, "HTTP://LOCALHOST:81/", Some("localhost:81"));
        check(None, "http://127.0.0.1:81/", Some("127.0.0.1:81"));
        for other in ["http://localhost/", "https://localhost:81/", "http://shop.test:81/"] {
            check(None, other, None);
        }
        let shop = Some("shop.test");
        check(shop, "http://Shop.test:80/", shop);
        check(shop, "http://localhost:81/", shop);
        check(shop, "http://shop.test:81/", Some("shop.test:81"));
        for other in
            ["http://shop.test:82/", "https://shop.test/", "http://www.shop.test/", "http://localhost/"]
        {
            check(shop, other, None);
        }
    }
}
