//! The response headers that protect pages in browsers.

/// The headers of every response that a browser renders or executes. They forbid external resources, prevent framing
/// (clickjacking), and keep this server's URLs out of `Referer` headers sent to other sites.
///
/// The referrer policy is `same-origin` rather than `no-referrer`. With `no-referrer`, browsers would submit this
/// server's own forms with `Origin: null`, and the server would refuse them as cross-site requests.
pub(crate) const PAGE_HEADERS: &[(&str, &str)] = &[
    (
        "Content-Security-Policy",
        "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    ("X-Content-Type-Options", "nosniff"),
    ("X-Frame-Options", "DENY"),
    ("Referrer-Policy", "same-origin"),
];

/// Returns the security headers that are added to a response of this media type.
#[must_use]
pub fn page_headers(media: &str) -> &'static [(&'static str, &'static str)] {
    const SHOWN: [&str; 4] = ["text/html", "text/css", "text/javascript", "image/"];
    if SHOWN.iter().any(|shown| media.starts_with(shown)) { PAGE_HEADERS } else { &[] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pages_and_their_assets_get_security_headers() {
        for asset in [crate::STYLE, crate::SCRIPT, crate::ICON, crate::Asset::html("/", "")] {
            assert_eq!(page_headers(asset.media), PAGE_HEADERS, "{}", asset.path);
        }
        assert!(page_headers(crate::JSON).is_empty() && page_headers("").is_empty());
    }
}
