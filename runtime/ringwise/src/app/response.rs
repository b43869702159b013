//! The response that a handler returns.

use crate::executor::parked::Parked;
use machine::Context;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde::Serialize;
use std::borrow::Cow;
use std::sync::Arc;
use web::{HttpServer, JSON, RequestId, TEXT, page_headers};

/// An HTTP response. The server adds the length, the date and the connection headers.
#[derive(Clone, Debug)]
#[must_use = "return the response from the handler"]
pub struct Response {
    pub(super) status: u16,
    media: Cow<'static, str>,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
    /// The closure that produces the body of a live response.
    pub(super) producer: Option<Arc<Parked>>,
}

impl Response {
    /// Creates a response with status 200 and a body of the given media type, such as `image/png`.
    pub fn bytes(media: impl Into<Cow<'static, str>>, body: impl Into<Vec<u8>>) -> Self {
        Self { status: 200, media: media.into(), headers: Vec::new(), body: body.into(), producer: None }
    }

    /// Creates a response without a body.
    pub fn empty(status: u16) -> Self {
        Self::bytes("", []).status(status)
    }

    /// Creates a plain text response with status 200.
    pub fn text(text: impl Into<String>) -> Self {
        Self::bytes(TEXT, text.into())
    }

    /// Creates an HTML page with status 200. The text is sent as it is, so escape any input that it contains.
    ///
    /// The page has a `Content-Security-Policy` that lets it load resources only from this server, and forbids inline scripts and styles.
    /// Set that [header](Self::header) to replace the policy.
    pub fn html(page: impl Into<String>) -> Self {
        Self::bytes("text/html; charset=utf-8", page.into())
    }

    /// Creates a JSON response with status 200.
    ///
    /// # Panics
    /// Panics if the value has no JSON form, such as a map whose keys are tuples. The client then gets status 500.
    pub fn json(value: &(impl Serialize + ?Sized)) -> Self {
        Self::bytes(JSON, serde_json::to_vec(value).expect("the response has no JSON form"))
    }

    /// Creates a redirect with status 303, which clients follow with a GET. Spaces, control characters and non-ASCII
    /// characters in `location` are percent-encoded.
    pub fn redirect(location: impl AsRef<str>) -> Self {
        const ESCAPED: &AsciiSet = &CONTROLS.add(b' ');
        Self::empty(303).header("Location", utf8_percent_encode(location.as_ref(), ESCAPED).to_string())
    }

    /// Sets the status.
    pub fn status(self, status: u16) -> Self {
        Self { status, ..self }
    }

    /// Returns the status.
    #[must_use]
    pub fn status_code(&self) -> u16 {
        self.status
    }

    /// Adds a header. If the header is `Content-Type`, or one of the security headers that HTML pages get by default, the given value
    /// replaces the default.
    ///
    /// If the name is not a valid header name or the value contains a control character, the client gets status 500.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        let name = name.into();
        if name.eq_ignore_ascii_case("content-type") {
            self.media = value.into().into();
        } else {
            self.headers.push((name, value.into()));
        }
        self
    }

    pub(super) fn send<R: Copy>(&self, server: &mut HttpServer<R>, id: RequestId, cx: &mut impl Context) {
        self.with_web_form(|response| server.respond(id, response, cx));
    }

    /// Passes the response to `send` in the form that the server needs.
    pub(super) fn with_web_form<T>(&self, send: impl FnOnce(web::Response<'_>) -> T) -> T {
        if self.headers.is_empty() {
            return send(web::Response::new(self.status, &self.media, &self.body));
        }
        // If the server is given a media type, it adds all default headers for that type, even those that the handler has replaced. So give
        // the server no media type, and pass `Content-Type` and the remaining defaults as ordinary headers.
        let own = self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let is_replaced = |default: &str| own.clone().any(|(name, _)| name.eq_ignore_ascii_case(default));
        let defaults = page_headers(&self.media).iter().copied().filter(|(name, _)| !is_replaced(name));
        let media = (!self.media.is_empty()).then_some(("Content-Type", &*self.media));
        let headers: Vec<_> = media.into_iter().chain(defaults).chain(own.clone()).collect();
        send(web::Response::new(self.status, "", &self.body).with(&headers))
    }
}
