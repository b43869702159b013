//! The HTTP/1.0 client of earlier releases. New code uses `web::client`.

use std::io::{self, BufRead, BufReader, Read, Write};

/// The maximum size of a response head, in bytes.
const HEAD_MAX: u64 = 64 * 1024;

/// Sends a request and reads the response head. `head` holds the request line and headers, each ending in CRLF. Returns
/// the status and a reader for the body.
pub fn ask<S: Read + Write>(mut to: S, head: &str, body: &str) -> io::Result<(u16, BufReader<S>)> {
    to.write_all(format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()).as_bytes())?;
    let mut response = BufReader::new(to);
    Ok((read_status(&mut response)?, response))
}

fn read_status(from: &mut impl BufRead) -> io::Result<u16> {
    let (mut from, mut head) = (from.take(HEAD_MAX), String::new());
    while !head.ends_with("\r\n\r\n") && from.read_line(&mut head)? > 0 {}
    let status = head.strip_suffix("\r\n\r\n").and_then(|head| head.strip_prefix("HTTP/1.")?.get(2..5));
    let status = status.and_then(|status| status.parse().ok());
    status.ok_or_else(|| io::Error::other("the server does not speak HTTP"))
}

/// Percent-encodes text for use as a path segment or a query value (RFC 3986, section 2.1).
#[must_use]
pub fn escaped(text: &str) -> String {
    web::client::percent_encode(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_complete_head_and_rejects_a_truncated_one() {
        let whole = b"HTTP/1.0 404 Not Found\r\nServer: x\r\n\r\n{\"message\":\"no\"}";
        let mut response = &whole[..];
        assert_eq!(read_status(&mut response).ok(), Some(404));
        assert_eq!(response, b"{\"message\":\"no\"}");
        for cut in 0..whole.len() - response.len() {
            assert!(read_status(&mut &whole[..cut]).is_err(), "cut at {cut}");
        }
        assert!(read_status(&mut &b"ICY 200 OK\r\n\r\n"[..]).is_err());
    }

    #[test]
    fn reserved_characters_are_escaped() {
        assert_eq!(escaped("0123456789abcdef-._~"), "0123456789abcdef-._~");
        assert_eq!(escaped("dead&limit=x"), "dead%26limit%3Dx");
        assert_eq!(escaped("a b/\r\n?%ü"), "a%20b%2F%0D%0A%3F%25%C3%BC");
        assert_eq!(escaped("{\"a\":[\"b=c\"]}"), "%7B%22a%22%3A%5B%22b%3Dc%22%5D%7D");
    }
}
