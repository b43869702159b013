//! Detects requests that come from this machine. A server may exempt local requests from needing a token.
//!
//! A proxy on this machine makes every request look local, so proxies are detected by the headers that they add. A
//! client that forges those headers can only make its request look remote.

use crate::network::Network;
use std::net::{IpAddr, SocketAddr};
use wire::http::Fields;

/// The headers in which proxies report the original client.
const FORWARDING_HEADERS: [&str; 3] = ["x-forwarded-for", "x-real-ip", "forwarded"];

/// Returns whether a request originated on this machine. `from` is the peer's address, or `None` for a Unix socket.
///
/// A forwarded request is local only if it comes from a proxy in `trusted`, and every address in its forwarding headers
/// is a loopback address.
#[must_use]
pub fn is_local(from: Option<IpAddr>, fields: &Fields<'_>, trusted: &[Network]) -> bool {
    let from = from.map(|ip| ip.to_canonical());
    let forwarding_values = || FORWARDING_HEADERS.into_iter().flat_map(|name| fields.all(name));
    let is_forwarded = forwarding_values().next().is_some() || fields.get("via").is_some();
    if !is_forwarded {
        return from.is_none_or(|ip| ip.is_loopback());
    }
    let is_trusted = from.is_some_and(|from| trusted.iter().any(|network| network.contains(from)));
    let mut hops = forwarding_values().flat_map(|value| value.split(|byte| *byte == b',')).peekable();
    is_trusted && hops.peek().is_some() && hops.all(is_loopback_entry)
}

/// Returns whether one entry of a forwarding header is a loopback address, as in `127.0.0.1`, `"[::1]:80"` or
/// `for=127.0.0.1;proto=http` (RFC 7239, section 4).
fn is_loopback_entry(entry: &[u8]) -> bool {
    let Ok(entry) = str::from_utf8(entry) else { return false };
    let pairs = || entry.split(';').filter_map(|pair| pair.trim().split_once('='));
    let named = pairs().find(|(name, _)| name.eq_ignore_ascii_case("for")).map(|(_, value)| value);
    let address = named.unwrap_or(entry).trim().trim_matches('"');
    let bare = address.trim_start_matches('[').trim_end_matches(']');
    let ip = bare.parse::<IpAddr>().or_else(|_| address.parse::<SocketAddr>().map(|at| at.ip()));
    ip.is_ok_and(|ip| ip.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::Outcome;
    use wire::http::{Limits, RequestReader};

    #[test]
    fn forwarded_request_is_local_only_through_a_trusted_proxy() {
        #[track_caller]
        fn check(from: &str, fields: &str, expected: (bool, bool)) {
            let text = format!("GET / HTTP/1.1\r\nHost: here\r\n{fields}\r\n");
            let mut reader = RequestReader::new(Limits::default());
            let Outcome::Done { value: head, .. } = reader.next(text.as_bytes()) else { panic!("{fields}") };
            let from = from.parse().ok();
            let proxies = ["127.0.0.1", "10.0.0.9"];
            let proxies = proxies.map(|ip| Network::from(ip.parse::<IpAddr>().expect("an address")));
            let found = (is_local(from, &head.fields, &[]), is_local(from, &head.fields, &proxies));
            assert_eq!(found, expected, "{from:?} {fields}");
        }
        check("127.0.0.1", "", (true, true));
        check("::ffff:127.0.0.1", "", (true, true));
        check("a unix socket", "", (true, true));
        check("10.0.0.1", "", (false, false));
        check("10.0.0.9", "", (false, false));
        check("127.0.0.1", "Via: 1.1 nginx\r\n", (false, false));
        for other in ["X-Forwarded-For: 203.0.113.9", "X-Real-IP: 203.0.113.9", "Forwarded: for=203.0.113.9"]
        {
            check("127.0.0.1", &format!("{other}\r\n"), (false, false));
            check("127.0.0.1", &format!("{other}\r\nX-Forwarded-For: 127.0.0.1\r\n"), (false, false));
        }
        for here in [
            "X-Forwarded-For: 127.0.0.1, ::1",
            "X-Real-IP: 127.0.0.1",
            "Forwarded: proto=http;For=\"[::1]:4711\", for=127.0.0.1",
        ] {
            check("127.0.0.1", &format!("{here}\r\nVia: 1.1 nginx\r\n"), (false, true));
            check("10.0.0.9", &format!("{here}\r\n"), (false, true));
            check("10.0.0.1", &format!("{here}\r\n"), (false, false));
        }
        check("127.0.0.1", "X-Forwarded-For: 127.0.0.1, 203.0.113.9\r\n", (false, false));
        check("127.0.0.1", "X-Forwarded-For: unknown\r\n", (false, false));
        check("127.0.0.1", "X-Forwarded-For:\r\n", (false, false));
    }
}
