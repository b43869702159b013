//! The headers that let pages of other origins use the server (Fetch standard, "CORS protocol").

use crate::request::RequestId;
use crate::response::Response;
use crate::server::HttpServer;
use wire::http::{HeadWriter, RequestHead};

/// The request headers that every allowed origin may send.
const COMMON_HEADERS: &str = "Authorization, Content-Type, Idempotency-Key";
const ALLOW_CREDENTIALS: &str = "Access-Control-Allow-Credentials";

impl<R: Copy> HttpServer<R> {
    /// Adds an origin to [`HttpConfig::origins`](crate::HttpConfig::origins), and also lets its pages send cookies and any header, and read
    /// the headers of responses. Those pages can then do everything that the user can.
    ///
    /// # Panics
    /// Panics unless `origin` names one origin, such as `https://shop.example`, or if there are more than 255 origins.
    #[must_use]
    #[track_caller]
    pub fn trust_origin(mut self, origin: &str) -> Self {
        assert_origin(origin);
        self.config.origins.push(origin.into());
        assert!(self.config.origins.len() < 256, "at most 255 other origins");
        self.trusted_origins.push(origin.into());
        self
    }

    /// Returns the request headers that the response to a preflight allows, or `None` if the origin is not allowed.
    pub(super) fn allowed_headers<'i>(&self, id: RequestId, head: &RequestHead<'i>) -> Option<&'i str> {
        let origin = &self.config.origins[usize::from(id.form.origin).checked_sub(1)?];
        let asked =
            head.fields.get("access-control-request-headers").and_then(|names| str::from_utf8(names).ok());
        Some(asked.filter(|_| self.trusted_origins.contains(origin)).unwrap_or(COMMON_HEADERS))
    }
}

/// Writes the additional headers of a response to a trusted origin.
pub(super) fn allow_credentials(head: &mut HeadWriter<'_>, response: &Response<'_>) {
    let names = || response.headers().map(|(name, _)| name);
    // Browsers refuse a response that has this header twice.
    if !names().any(|name| name.eq_ignore_ascii_case(ALLOW_CREDENTIALS)) {
        head.known(ALLOW_CREDENTIALS, "true");
    }
    // With credentials, `*` is not a wildcard. Browsers never expose `Set-Cookie`, even if it is listed.
    head.known("Access-Control-Expose-Headers", names().chain(["Date"]).collect::<Vec<_>>().join(", "));
}

/// Panics unless `text` is an origin as browsers send it. That excludes wildcards, and `null`, which any site can send.
#[track_caller]
pub fn assert_origin(text: &str) {
    let is_plain = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"+-._:[]".contains(&byte))
    };
    let is_origin = text.split_once("://").is_some_and(|(scheme, host)| {
        let port = host.rsplit_once(':').map(|(_, port)| port);
        is_plain(scheme)
            && is_plain(host)
            && !matches!((scheme, port), ("http", Some("80")) | ("https", Some("443")))
    });
    assert!(
        is_origin,
        "cannot trust `{text}`: name one origin, such as https://shop.example, in lower case and without a wildcard, a path or a default port"
    );
}
