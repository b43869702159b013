//! Converts requests to HTTP/2. Both versions share the templates and the rules for redirects, so each request is first written as
//! HTTP/1.1 text.

use super::http_url::Site;
use bytes::Bytes;

/// HTTP/2 forbids these headers (RFC 9113, section 8.2.2), so they are left out.
const CONNECTION_HEADERS: [&str; 4] = ["Connection", "Keep-Alive", "Proxy-Connection", "Upgrade"];

/// Returns the head and the body of `text`, which is a complete request that loadgen has written.
pub(super) fn convert(site: &Site, text: &[u8]) -> Result<(http::Request<()>, Bytes), String> {
    let incomplete = "the request is incomplete";
    let end = text.windows(4).position(|window| window == b"\r\n\r\n").ok_or(incomplete)?;
    let mut lines = std::str::from_utf8(&text[..end]).map_err(|error| error.to_string())?.split("\r\n");
    let mut words = lines.next().ok_or(incomplete)?.split(' ');
    let (method, path) = words.next().zip(words.next()).ok_or(incomplete)?;
    let mut request = http::Request::builder().version(http::Version::HTTP_2).method(method);
    let mut authority = site.default_host();
    for (name, value) in lines.filter_map(|line| line.split_once(':')) {
        let value = value.trim_ascii();
        let is = |other: &str| name.eq_ignore_ascii_case(other);
        if is("Host") {
            authority = value;
        } else if is("Transfer-Encoding") || is("TE") && value != "trailers" {
            return Err(format!("HTTP/2 does not allow this {name} header"));
        } else if !CONNECTION_HEADERS.into_iter().any(is) {
            request = request.header(name, value.as_bytes());
        }
    }
    let uri = http::Uri::builder().scheme(site.scheme()).authority(authority).path_and_query(path).build();
    let head = uri.and_then(|uri| request.uri(uri).body(())).map_err(|error| error.to_string())?;
    Ok((head, Bytes::copy_from_slice(&text[end + 4..])))
}
