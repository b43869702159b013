//! Translates heads and trailers between HTTP/2 and HTTP/1.1 (RFC 9113 section 8).
//!
//! The types of the `http` crate cannot hold a line break, a space in a method or path, or a colon in a header name. A peer
//! therefore cannot inject extra lines: each HTTP/2 field becomes exactly one HTTP/1.1 line. The headers that determine the
//! framing (`Content-Length` and `Transfer-Encoding`) are never copied into an HTTP/1.1 head: this module chooses the framing,
//! and the `incoming` module checks that the body matches it.

use core::fmt::NumBuffer;
use h2::Reason;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, TE, TRAILER, TRANSFER_ENCODING};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, request};
use wire::http::{Asked, Fields, Framing, RequestHead, ResponseHead};

/// A message that cannot be translated.
#[derive(Debug)]
pub(super) struct Malformed;

impl<E: std::error::Error> From<E> for Malformed {
    fn from(_: E) -> Self {
        Self
    }
}

impl From<Malformed> for h2::Error {
    fn from(_: Malformed) -> Self {
        Reason::PROTOCOL_ERROR.into()
    }
}

/// Returns whether this value of `Content-Type` belongs to gRPC. gRPC-Web is excluded, because it is ordinary HTTP.
pub(crate) fn is_grpc(content_type: &[u8]) -> bool {
    matches!(content_type.strip_prefix(b"application/grpc"), Some([] | [b'+' | b';', ..]))
}

fn has_grpc_type(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| is_grpc(value.as_bytes()))
}

/// Appends a client's request head as HTTP/1.1, and returns the framing of its body.
pub(super) fn write_request(
    into: &mut Vec<u8>,
    head: &request::Parts,
    has_body: bool,
) -> Result<Framing, Malformed> {
    let authority = head.uri.authority().map(Authority::as_str);
    let target = match head.uri.path_and_query() {
        _ if head.method == Method::CONNECT => authority.ok_or(Malformed)?,
        Some(target) if !head.uri.path().is_empty() => target.as_str(),
        _ => return Err(Malformed),
    };
    append(into, [head.method.as_str().as_bytes(), b" ", target.as_bytes(), b" HTTP/1.1\r\n"]);
    if let Some(authority) = authority {
        append(into, [b"host: ", authority.as_bytes(), b"\r\n"]);
    }
    let framing = match write_fields(into, &head.headers, authority)? {
        length if has_body => body_framing(&head.headers, length),
        // Some servers require a length for these methods, even if there is no body.
        None if !matches!(head.method, Method::POST | Method::PUT | Method::PATCH) => Framing::None,
        _ => Framing::Length(0),
    };
    end_head(into, framing);
    Ok(framing)
}

/// Appends a replica's response head as HTTP/1.1, and returns the framing of its body.
pub(super) fn write_response<T>(
    into: &mut Vec<u8>,
    response: &Response<T>,
    asked: Asked,
    has_body: bool,
) -> Result<Framing, Malformed> {
    append(into, [b"HTTP/1.1 ", response.status().as_str().as_bytes(), b" \r\n"]);
    let length = write_fields(into, response.headers(), None)?;
    let framing = match (response.status().as_u16(), asked) {
        (100..=199 | 204, _) => Framing::None,
        (304, _) | (_, Asked::Head) => {
            end_head(into, length.map_or(Framing::None, Framing::Length));
            return Ok(Framing::None);
        }
        _ if has_body => body_framing(response.headers(), length),
        _ => Framing::Length(0),
    };
    end_head(into, framing);
    Ok(framing)
}

/// Chooses the HTTP/1.1 framing of a body. The declared length is used if there is one, unless trailers are expected. HTTP/1.1
/// can carry trailers only after a chunked body.
fn body_framing(headers: &HeaderMap, length: Option<u64>) -> Framing {
    match length {
        Some(length) if !headers.contains_key(TRAILER) && !has_grpc_type(headers) => Framing::Length(length),
        _ => Framing::Chunked,
    }
}

/// Appends all fields except `Content-Length`, and returns the value of `Content-Length`.
fn write_fields(
    into: &mut Vec<u8>,
    headers: &HeaderMap,
    authority: Option<&str>,
) -> Result<Option<u64>, Malformed> {
    let mut length = None;
    let mut follows_cookie = false;
    // The iterator yields all values of one name consecutively.
    for (name, value) in headers {
        if name == CONTENT_LENGTH {
            length = Some(value.to_str()?.parse()?);
        } else if name == TRANSFER_ENCODING {
            return Err(Malformed);
        } else if name == HOST
            && let Some(authority) = authority
        {
            if !value.as_bytes().eq_ignore_ascii_case(authority.as_bytes()) {
                return Err(Malformed);
            }
        } else if name == TE {
            into.extend_from_slice(b"connection: te\r\nte: trailers\r\n");
        } else if name == COOKIE && follows_cookie {
            into.truncate(into.len() - b"\r\n".len());
            append(into, [b"; ", value.as_bytes(), b"\r\n"]);
        } else {
            write_field(into, name, value);
        }
        follows_cookie = name == COOKIE;
    }
    Ok(length)
}

fn end_head(into: &mut Vec<u8>, framing: Framing) {
    match framing {
        Framing::Length(length) => {
            append(
                into,
                [b"content-length: ", length.format_into(&mut NumBuffer::new()).as_bytes(), b"\r\n"],
            );
        }
        Framing::Chunked => into.extend_from_slice(b"transfer-encoding: chunked\r\n"),
        Framing::None | Framing::UntilClose | Framing::Tunnel => {}
    }
    into.extend_from_slice(b"\r\n");
}

/// Appends the end of a chunked body.
pub(super) fn write_last_chunk(into: &mut Vec<u8>, trailers: Option<&HeaderMap>) {
    into.extend_from_slice(b"0\r\n");
    for (name, value) in trailers.into_iter().flatten() {
        write_field(into, name, value);
    }
    into.extend_from_slice(b"\r\n");
}

fn write_field(into: &mut Vec<u8>, name: &HeaderName, value: &HeaderValue) {
    append(into, [name.as_ref(), b": ", value.as_bytes(), b"\r\n"]);
}

#[inline]
fn append<const N: usize>(into: &mut Vec<u8>, parts: [&[u8]; N]) {
    for part in parts {
        into.extend_from_slice(part);
    }
}

/// Converts an HTTP/1.1 request head to HTTP/2, for sending to a replica.
pub(super) fn to_request(head: &RequestHead<'_>, is_tls: bool) -> Result<Request<()>, Malformed> {
    let mut headers = to_headers(&head.fields)?;
    for name in [TE, CONTENT_LENGTH] {
        if let Some(value) = head.fields.get(name.as_str()) {
            headers.insert(name, HeaderValue::from_bytes(value)?);
        }
    }
    let uri = Uri::builder()
        .scheme(if is_tls { Scheme::HTTPS } else { Scheme::HTTP })
        .authority(head.host.filter(|host| !host.is_empty()).unwrap_or("localhost"))
        .path_and_query(to_path(head.target)?)
        .build()?;
    let mut request = Request::builder().method(head.method.as_str()).uri(uri).body(())?;
    *request.headers_mut() = headers;
    Ok(request)
}

/// Converts a request target. The `http` crate rejects a few characters that HTTP/1.1 clients send unencoded, so those are
/// percent-encoded if parsing fails.
fn to_path(target: &str) -> Result<PathAndQuery, Malformed> {
    let encoded = || target.replace('"', "%22").replace('<', "%3C").replace('>', "%3E").replace('`', "%60");
    Ok(target.parse().or_else(|_| encoded().parse())?)
}

/// Converts an HTTP/1.1 response head to HTTP/2, for sending to a client.
pub(super) fn to_response(head: &ResponseHead<'_>) -> Result<Response<()>, Malformed> {
    let mut headers = to_headers(&head.fields)?;
    // `Content-Length: 0` is omitted from a gRPC response. A response without a body is a trailers-only response in gRPC, and
    // the client would report the header as metadata of the call.
    if let Some(length) = head.length.filter(|length| *length > 0 || !has_grpc_type(&headers)) {
        headers.insert(CONTENT_LENGTH, HeaderValue::from_str(length.format_into(&mut NumBuffer::new()))?);
    }
    let mut response = Response::new(());
    *response.status_mut() = StatusCode::from_u16(head.status)?;
    *response.headers_mut() = headers;
    Ok(response)
}

fn to_headers(fields: &Fields<'_>) -> Result<HeaderMap, Malformed> {
    let mut headers = HeaderMap::try_with_capacity(fields.len())?;
    for field in fields.end_to_end().filter(|field| !field.is("host")) {
        headers.try_append(HeaderName::from_bytes(field.name())?, HeaderValue::from_bytes(field.value())?)?;
    }
    Ok(headers)
}

/// Converts the trailer lines of a chunked body.
pub(super) fn to_trailers(lines: &[u8]) -> Result<HeaderMap, Malformed> {
    let mut trailers = HeaderMap::new();
    for line in lines.split_inclusive(|byte| *byte == b'\n') {
        let colon = line.iter().position(|byte| *byte == b':').ok_or(Malformed)?;
        let value = HeaderValue::from_bytes(line[colon + 1..].trim_ascii())?;
        trailers.try_append(HeaderName::from_bytes(&line[..colon])?, value)?;
    }
    Ok(trailers)
}
