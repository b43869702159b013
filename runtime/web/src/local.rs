//! Detects requests that come from this machine. A server may exempt local requests from needing a token.
//!
//! A proxy on this machine makes every request look local, so proxies are detected by the headers that they add. A
//! client that forges those headers can only make its request look remote.

use std::net::IpAddr;
use wire::http::Fields;

const FORWARDING_HEADERS: [&str; 4] = ["x-forwarded-for", "x-real-ip", "forwarded", "via"];

/// Returns whether a request originated on this machine. `from` is the peer's address, or `None` for a Unix socket.
#[must_use]
pub fn is_local(from: Option<IpAddr>, fields: &Fields<'_>) -> bool {
    let is_forwarded = FORWARDING_HEADERS.into_iter().any(|name| fields.get(name).is_some());
    !is_forwarded && from.is_none_or(|ip| ip.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::Outcome;
    use wire::http::{Limits, RequestReader};

    #[test]
    fn forwarded_request_is_never_local() {
        #[track_caller]
        fn check(from: &str, fields: &str, expected: bool) {
            let text = format!("GET / HTTP/1.1\r\nHost: here\r\n{fields}\r\n");
            let mut reader = RequestReader::new(Limits::default());
            let Outcome::Done { value: head, .. } = reader.next(text.as_bytes()) else { panic!("{fields}") };
            assert_eq!(is_local(from.parse().ok(), &head.fields), expected, "{from} {fields}");
        }
        check("127.0.0.1", "", true);
        check("::ffff:127.0.0.1", "", true);
        check("a unix socket", "", true);
        check("10.0.0.1", "", false);
        check("127.0.0.1", "Via: 1.1 nginx\r\n", false);
        check("127.0.0.1", "X-Forwarded-For: 127.0.0.1\r\n", false);
        check("127.0.0.1", "X-Forwarded-For:\r\n", false);
        check("127.0.0.1", "X-Real-IP: 203.0.113.9\r\n", false);
        check("127.0.0.1", "Forwarded: for=203.0.113.9\r\n", false);
    }
}
