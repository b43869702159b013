//! The request that a handler receives. It owns its data, because a handler may still be running after the connection's input buffer has
//! been reused.

use super::error::HttpError;
use super::live::Inbox;
use serde::Deserialize;
use std::borrow::Cow;
use std::fmt::{self, Display};
use std::net::IpAddr;
use std::str::FromStr;
use web::Query;
use wire::http::multipart;

/// An HTTP request. It has its complete body, unless its route is an [upload](super::App::upload).
///
/// The methods that parse input return an [`HttpError`] with status 400 and a message that describes the mistake. A handler can simply pass
/// that error on with `?`.
pub struct Request {
    /// The method, the path, the query and each `name:value` header, on one line each. None of them can contain a line break, because the
    /// HTTP parser refuses such requests.
    head: String,
    parameters: Vec<(&'static str, String)>,
    body: Vec<u8>,
    /// The body of an upload, as it arrives.
    pub(super) parts: Option<Inbox<Vec<u8>>>,
    client_ip: Option<IpAddr>,
}

/// A field or a file of a [multipart form](Request::multipart).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FormPart<'a> {
    /// The name of the form's field.
    pub name: &'a str,
    /// The name of the file, if the part is a file. The client chooses it freely, so do not use it as a path. It is empty if
    /// the user has chosen no file.
    pub file_name: Option<&'a str>,
    /// The media type that the client has declared.
    pub media: Option<&'a str>,
    /// The content.
    pub bytes: &'a [u8],
}

impl<'a> FormPart<'a> {
    /// Returns `name` with its quotes, which clients send as `%22` or `\"`.
    #[must_use]
    pub fn decoded_name(&self) -> Cow<'a, str> {
        multipart::decode_name(self.name)
    }

    /// Like [`decoded_name`](Self::decoded_name), for `file_name`.
    #[must_use]
    pub fn decoded_file_name(&self) -> Option<Cow<'a, str>> {
        self.file_name.map(multipart::decode_name)
    }
}

const FIRST_HEADER_LINE: usize = 3;

impl Request {
    pub(super) fn new<R>(request: web::Request<'_, R>, client_ip: Option<IpAddr>) -> Self {
        let web::Request { head, parameters, body, .. } = request;
        let mut lines = Vec::with_capacity(256);
        let mut push = |bytes: &[u8], end: u8| {
            lines.extend_from_slice(bytes);
            lines.push(end);
        };
        for line in [head.method.as_str(), head.path(), head.query().unwrap_or_default()] {
            push(line.as_bytes(), b'\n');
        }
        for field in head.fields.iter() {
            push(field.name(), b':');
            push(field.value(), b'\n');
        }
        Self {
            head: String::from_utf8(lines)
                .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into()),
            parameters: parameters.iter().map(|(name, value)| (name, value.into_owned())).collect(),
            body: body.into_owned(),
            parts: None,
            client_ip,
        }
    }

    /// Returns the method, such as `GET`.
    #[must_use]
    pub fn method(&self) -> &str {
        self.line(0)
    }

    /// Returns the path without the query. It is not percent-decoded.
    #[must_use]
    pub fn path(&self) -> &str {
        self.line(1)
    }

    /// Returns the undecoded text after the `?`. [`Query::pairs`] lists its parameters, including repeated ones.
    #[must_use]
    pub fn query_string(&self) -> &str {
        self.line(2)
    }

    /// Decodes and parses the path segment that matched `{name}` in the route.
    ///
    /// # Errors
    /// Fails with status 400 if the segment is not a `T`, and with 500 if the route has no such parameter.
    pub fn parameter<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, HttpError> {
        let found = self.parameters.iter().find(|(known, _)| *known == name);
        let (_, text) = found.ok_or_else(|| format!("the route has no parameter {{{name}}}"))?;
        parse("path parameter", name, text)
    }

    /// Decodes and parses the first query parameter with this name, if there is one.
    ///
    /// # Errors
    /// Fails if the value is not a `T`.
    pub fn query<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, HttpError> {
        Query::new(self.query_string())
            .get(name)
            .map(|text| parse("query parameter", name, &text))
            .transpose()
    }

    /// Like [`query`](Self::query), for a field of an `application/x-www-form-urlencoded` body.
    ///
    /// # Errors
    /// Fails if the body is not UTF-8 or the value is not a `T`.
    pub fn form<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, HttpError> {
        Query::new(self.text()?).get(name).map(|text| parse("form field", name, &text)).transpose()
    }

    /// Returns the first header with this name, ignoring case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// Returns the name and value of every header. Bytes that are not UTF-8 are replaced by U+FFFD.
    pub fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.head.lines().skip(FIRST_HEADER_LINE).filter_map(|line| line.split_once(':'))
    }

    /// Returns the undecoded value of a cookie.
    #[must_use]
    pub fn cookie(&self, name: &str) -> Option<&str> {
        let headers = self.headers().filter(|(header, _)| header.eq_ignore_ascii_case("cookie"));
        let mut cookies = headers.flat_map(|(_, value)| value.split(';'));
        cookies.find_map(|cookie| cookie.trim().strip_prefix(name)?.strip_prefix('='))
    }

    /// Like [`cookie`](Self::cookie), but reverses the percent-encoding of [`Response::cookie`](super::Response::cookie). Returns `None`
    /// if the value is not encoded UTF-8 text.
    #[must_use]
    pub fn decoded_cookie(&self, name: &str) -> Option<String> {
        String::from_utf8(wire::http::decode(self.cookie(name)?).ok()?.into()).ok()
    }

    /// Waits for the next part of an [upload](super::App::upload), and returns `None` at the end of the body. A part is never empty. On
    /// other routes, the only part is the whole body, which this method takes out of the request.
    ///
    /// # Errors
    /// Fails if the client disconnects or is too slow, if the body is malformed or too long, or if the response is already complete.
    pub async fn next_part(&mut self) -> Result<Option<Vec<u8>>, HttpError> {
        match &self.parts {
            Some(parts) => parts.next().await.map_err(|_| HttpError::new(400, "the body is incomplete")),
            None => Ok((!self.body.is_empty()).then(|| std::mem::take(&mut self.body))),
        }
    }

    /// Returns the fields and files of a `multipart/form-data` body, in their order. [`App::body_max`](super::App::body_max) limits their
    /// total size.
    ///
    /// # Errors
    /// Fails if the body is not such a form, or has more than 1,024 parts.
    pub fn multipart(&self) -> Result<Vec<FormPart<'_>>, HttpError> {
        let parts = multipart::parse(self.header("content-type").unwrap_or_default(), self.whole_body()?)
            .map_err(|error| HttpError::new(400, format!("the multipart form is invalid: {error}")))?;
        let convert =
            |multipart::Part { name, file_name, media, bytes }| FormPart { name, file_name, media, bytes };
        Ok(parts.into_iter().map(convert).collect())
    }

    /// Returns the body. It is empty for an [upload](super::App::upload).
    #[must_use]
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    /// Returns the body as text.
    ///
    /// # Errors
    /// Fails if the body is not UTF-8.
    pub fn text(&self) -> Result<&str, HttpError> {
        str::from_utf8(self.whole_body()?).map_err(|_| HttpError::new(400, "the body is not UTF-8 text"))
    }

    /// Deserializes the body from JSON, whatever its `Content-Type`. A byte order mark is ignored.
    ///
    /// # Errors
    /// Fails if the body is not the JSON of a `T`. The error message gives the line and column of the mistake.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, HttpError> {
        let text = self.text()?.trim_start_matches('\u{feff}');
        serde_json::from_str(text)
            .map_err(|error| HttpError::new(400, format!("the JSON body is invalid: {error}")))
    }

    /// Returns the address of the connection's peer, which may be a proxy. It is `None` on a Unix socket.
    #[must_use]
    pub fn client_ip(&self) -> Option<IpAddr> {
        self.client_ip
    }

    fn whole_body(&self) -> Result<&[u8], HttpError> {
        match self.parts {
            Some(_) => Err("the body of an upload must be read with `Request::next_part`".into()),
            None => Ok(&self.body),
        }
    }

    fn line(&self, index: usize) -> &str {
        self.head.lines().nth(index).unwrap_or_default()
    }
}

/// Shows only the method and the path, because the rest may contain credentials.
impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method(), self.path())
    }
}

fn parse<T: FromStr<Err: Display>>(kind: &str, name: &str, text: &str) -> Result<T, HttpError> {
    text.parse().map_err(|error| HttpError::new(400, format!("the {kind} `{name}` is invalid: {error}")))
}
