//! The cookies that a response sets (RFC 6265).

use super::response::Response;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::fmt;
use std::time::Duration;

/// The ASCII characters that a value cannot contain (RFC 6265, section 4.1.1), and the escape character.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b',').add(b';').add(b'\\').add(b'%');

/// A cookie for [`Response::set_cookie`]. It always has the attributes `Path=/`, `HttpOnly` and `SameSite=Lax`. For other attributes, set
/// the header `Set-Cookie` yourself.
#[derive(Clone)]
#[must_use = "pass the cookie to `Response::set_cookie`"]
pub struct Cookie {
    /// The name, `=` and the encoded value.
    pair: String,
    max_age: Option<Duration>,
    is_secure: bool,
}

impl Cookie {
    /// Creates a cookie that lasts until the browser closes.
    ///
    /// In the value, `%` and the characters that a cookie cannot contain are percent-encoded, so the value cannot add attributes.
    /// [`Request::decoded_cookie`](super::Request::decoded_cookie) reverses that. Tokens and base64 need no encoding.
    ///
    /// # Panics
    /// Panics if the name is not an HTTP token, such as `session` or `__Host-id`. The client then gets status 500.
    #[track_caller]
    pub fn new(name: &str, value: impl AsRef<str>) -> Self {
        let is_valid = wire::http::check_field(name.as_bytes(), b"") != Err(wire::http::Unsayable::Name);
        assert!(is_valid, "{name:?} is not a valid cookie name");
        let pair = format!("{name}={}", utf8_percent_encode(value.as_ref(), ESCAPED));
        // Browsers ignore a cookie with one of these prefixes unless it is secure.
        let is_secure = name.starts_with("__Host-") || name.starts_with("__Secure-");
        Self { pair, max_age: None, is_secure }
    }

    /// Makes the browser keep the cookie for this long, rounded down to seconds.
    pub fn max_age(self, max_age: Duration) -> Self {
        Self { max_age: Some(max_age), ..self }
    }

    /// Makes the browser send the cookie only over HTTPS. A name that begins with `__Host-` or `__Secure-` implies this.
    pub fn secure(self) -> Self {
        Self { is_secure: true, ..self }
    }
}

/// Omits the value, which may be a credential.
impl fmt::Debug for Cookie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Cookie").field(&self.pair.split('=').next().unwrap_or_default()).finish()
    }
}

impl Response {
    /// Sets a cookie with the defaults of [`Cookie::new`].
    #[track_caller]
    pub fn cookie(self, name: &str, value: impl AsRef<str>) -> Self {
        self.set_cookie(Cookie::new(name, value))
    }

    /// Sets a cookie, such as one with a lifetime.
    pub fn set_cookie(self, cookie: Cookie) -> Self {
        let max_age = cookie.max_age.map(|age| format!("; Max-Age={}", age.as_secs())).unwrap_or_default();
        let secure = if cookie.is_secure { "; Secure" } else { "" };
        self.header("Set-Cookie", format!("{}; Path=/; HttpOnly; SameSite=Lax{max_age}{secure}", cookie.pair))
    }

    /// Makes the browser delete a cookie.
    #[track_caller]
    pub fn remove_cookie(self, name: &str) -> Self {
        self.set_cookie(Cookie::new(name, "").max_age(Duration::ZERO))
    }
}
