//! Builds and serializes requests.

use super::config::ClientConfig;
use super::decoder::ResponseDecoder;
use super::error::{ClientError, ClientErrorKind};
use super::url::{Url, percent_encode};
use crate::response::JSON;
use core::fmt;
use core::time::Duration;
use machine::Address;
use serde::Serialize;
use wire::http::{Asked, Framing, HeadWriter, Method, Unsayable, has_token};

/// An outgoing HTTP request.
///
/// The builder methods do not fail. If an argument is invalid, such as a malformed URL or a header with a line break,
/// the error is returned when you try to send the request, and nothing is sent.
///
/// ```
/// # use web::client::ClientRequest;
/// let request = ClientRequest::post("https://example.com/hooks")
///     .query("attempt", 1)
///     .header("Authorization", "Bearer sesame")
///     .json(&["created", "abc"]);
/// ```
#[derive(Clone)]
#[must_use = "a request does nothing until it is sent"]
pub struct ClientRequest {
    method: Box<str>,
    pub(super) url: Url,
    headers: Vec<(String, Vec<u8>)>,
    body: Vec<u8>,
    is_json: bool,
    timeout: Option<Duration>,
    body_max: Option<usize>,
    mistake: Option<String>,
}

impl ClientRequest {
    /// Creates a request for an `http://` or `https://` URL.
    ///
    /// Spaces and non-ASCII characters in the path and query are percent-encoded, a fragment is dropped, and
    /// `user:password@` is sent as basic authentication. A URL that is only a path, such as `/jobs`, has the host
    /// `localhost`. Use such a URL with [`connect_to`](Self::connect_to), or to call the service in a simulated test.
    pub fn new(method: Method<'_>, url: impl AsRef<str>) -> Self {
        let url = Url::parse(url.as_ref());
        Self {
            method: method.as_str().into(),
            mistake: url.as_ref().err().map(ToString::to_string),
            url: url.unwrap_or_default(),
            headers: Vec::new(),
            body: Vec::new(),
            is_json: false,
            timeout: None,
            body_max: None,
        }
    }

    /// Creates a GET request.
    pub fn get(url: impl AsRef<str>) -> Self {
        Self::new(Method::Get, url)
    }

    /// Creates a POST request.
    pub fn post(url: impl AsRef<str>) -> Self {
        Self::new(Method::Post, url)
    }

    /// Creates a PUT request.
    pub fn put(url: impl AsRef<str>) -> Self {
        Self::new(Method::Put, url)
    }

    /// Creates a DELETE request.
    pub fn delete(url: impl AsRef<str>) -> Self {
        Self::new(Method::Delete, url)
    }

    /// Sets a header, and replaces any earlier or default value. White space around the value is removed.
    /// `Content-Length` and `Transfer-Encoding` are ignored, because the client frames the body itself.
    pub fn header(mut self, name: impl AsRef<str>, value: impl AsRef<[u8]>) -> Self {
        let name = name.as_ref();
        self.headers.retain(|(earlier, _)| !earlier.eq_ignore_ascii_case(name));
        self.headers.push((name.into(), value.as_ref().trim_ascii().into()));
        self
    }

    /// Appends a parameter to the query. The name and the value are percent-encoded.
    pub fn query(mut self, name: impl AsRef<str>, value: impl fmt::Display) -> Self {
        let separator = if self.url.target.contains('?') { "&" } else { "?" };
        let name = percent_encode(name.as_ref());
        self.url.target.extend([separator, &name, "=", &percent_encode(&value.to_string())]);
        self
    }

    /// Sets the body.
    pub fn body(self, body: impl Into<Vec<u8>>) -> Self {
        Self { body: body.into(), is_json: false, ..self }
    }

    /// Appends a percent-encoded field to the body, and sets the `Content-Type` of an HTML form.
    pub fn form(mut self, name: impl AsRef<str>, value: impl fmt::Display) -> Self {
        let separator = if self.body.is_empty() { "" } else { "&" };
        let name = percent_encode(name.as_ref());
        self.body.extend([separator, &name, "=", &percent_encode(&value.to_string())].concat().bytes());
        self.header("Content-Type", "application/x-www-form-urlencoded")
    }

    /// Sets the body to `value` as JSON. The default `Content-Type` becomes `application/json`.
    pub fn json(self, value: &(impl Serialize + ?Sized)) -> Self {
        match serde_json::to_vec(value) {
            Ok(body) => Self { body, is_json: true, ..self },
            Err(error) => Self { mistake: Some(format!("the body cannot be serialized: {error}")), ..self },
        }
    }

    /// Overrides [`ClientConfig::timeout`] for this request.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Overrides [`ClientConfig::body_max`], the size limit of the response's body, for this request.
    pub fn body_max(self, bytes: usize) -> Self {
        Self { body_max: Some(bytes), ..self }
    }

    /// Connects to this address, which may be a Unix socket, instead of the URL's host. The URL still determines the
    /// Host header and the name in the certificate.
    pub fn connect_to(mut self, address: impl Into<Address>) -> Self {
        self.url.address = Some(address.into());
        self
    }

    /// Returns the address to which the client would connect, or `None` if the URL is invalid or is only a path.
    #[must_use]
    pub fn address(&self) -> Option<&Address> {
        self.url.address.as_ref()
    }

    /// Returns the name that the server's certificate must contain, or `None` unless the scheme is `https`.
    #[must_use]
    pub fn tls_name(&self) -> Option<&str> {
        self.url.tls_name.as_deref()
    }

    /// Serializes the request, for a connection that the caller manages.
    ///
    /// # Errors
    /// Fails if the URL, the method, a header or the JSON body is invalid.
    pub fn to_bytes(&self) -> Result<Vec<u8>, ClientError> {
        self.serialize().map_err(|mistake| self.error(ClientErrorKind::InvalidRequest(mistake)))
    }

    /// Returns a decoder for the response to this request, for a connection that the caller manages.
    #[must_use]
    pub fn decoder(&self, config: &ClientConfig) -> ResponseDecoder {
        let mut decoder = ResponseDecoder::new(self.body_max.unwrap_or(config.body_max));
        decoder.asked = Asked::of(self.method(), false);
        decoder.response.server = self.url.address.clone();
        decoder
    }

    /// Returns the request's own timeout, or else the configured timeout.
    #[must_use]
    pub fn effective_timeout(&self, config: &ClientConfig) -> Duration {
        self.timeout.unwrap_or(config.timeout)
    }

    pub(super) fn method(&self) -> Method<'_> {
        Method::of(&self.method)
    }

    pub(super) fn error(&self, kind: ClientErrorKind) -> ClientError {
        ClientError::new(kind, self.address())
    }

    pub(super) fn header_value(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| &**value)
    }

    pub(super) fn is_persistent(&self) -> bool {
        !self.header_value("connection").is_some_and(|value| has_token(value, "close"))
    }

    fn serialize(&self) -> Result<Vec<u8>, String> {
        if let Some(mistake) = &self.mistake {
            return Err(mistake.clone());
        }
        if self.method() == Method::Connect {
            return Err("the method CONNECT is not supported".into());
        }
        let mut bytes = Vec::new();
        let mut head = HeadWriter::request(&mut bytes, self.method(), &self.url.target)
            .map_err(|_| "the method is empty or contains an invalid character")?;
        let defaults = [
            ("Host", Some(self.url.host.as_str())),
            ("Authorization", self.url.authorization.as_deref()),
            ("Content-Type", self.is_json.then_some(JSON)),
        ];
        for (name, default) in defaults {
            if let (Some(value), None) = (default, self.header_value(name)) {
                head.known(name, value);
            }
        }
        for (name, value) in &self.headers {
            match head.field(name, value) {
                Ok(()) | Err(Unsayable::Framing) => {}
                // The error omits the name, because the caller may have passed a whole header line, including a secret,
                // as the name.
                Err(Unsayable::Name) => {
                    return Err("a header name is empty or contains an invalid character".into());
                }
                Err(Unsayable::Value) => {
                    return Err(format!("the header {name} contains a control character"));
                }
            }
        }
        if !self.body.is_empty() || !self.method().is_safe() {
            head.framing(Framing::Length(self.body.len() as u64));
        }
        head.end();
        bytes.extend_from_slice(&self.body);
        Ok(bytes)
    }
}

/// Omits the path, the headers and the body, which may contain secrets.
impl fmt::Debug for ClientRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientRequest")
            .field("method", &self.method)
            .field("host", &self.url.host)
            .finish_non_exhaustive()
    }
}
