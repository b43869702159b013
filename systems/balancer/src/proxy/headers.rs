//! Writes the heads of forwarded requests and responses.
//!
//! A proxy forwards unknown fields and drops hop-by-hop fields (RFC 9110 section 7.6).
//! [`Fields::end_to_end`](wire::http::Fields::end_to_end) implements this rule. The `forwarded` module adds the headers
//! about the client and the proxies.

use super::forwarded::{self, ClientAddress, ProxyHeader, Received};
use super::private_upstreams::names_connection_login;
use crate::config::{ClientIpFrom, TrafficConfig};
use crate::rules::HeadEditor;
use wire::http::trailers::is_of_proxy;
use wire::http::{
    Framing, HeadWriter, Method, RequestHead, ResponseHead, Target, Unsayable, Version, has_token,
};

/// The request target that a replica receives.
#[derive(Clone, Copy, Debug)]
pub(super) struct ForwardedTarget<'a> {
    text: &'a str,
    /// The prefix that was removed from the path. It may be empty.
    prefix: &'a str,
}

impl<'a> ForwardedTarget<'a> {
    pub(super) fn rewritten(text: &'a str, prefix: &'a str) -> Self {
        Self { text, prefix }
    }

    /// Converts the target to origin form (only the path and the query) and removes `prefix`. If this changes the target, the new target is
    /// stored in `buffer`.
    pub(super) fn new(head: &RequestHead<'a>, prefix: &'a str, buffer: &'a mut String) -> Self {
        if prefix.is_empty()
            && (head.target.starts_with('/') || !matches!(head.form(), Target::Absolute { .. }))
        {
            return Self { text: head.target, prefix };
        }
        buffer.clear();
        buffer.push_str(head.path().strip_prefix(prefix).filter(|rest| !rest.is_empty()).unwrap_or("/"));
        if let Some(query) = head.query() {
            buffer.extend(["?", query]);
        }
        Self { text: buffer, prefix }
    }
}

/// Appends the head that goes to a replica. Returns whether it has credentials that log in the connection.
///
/// # Errors
/// Returns [`Unsayable`] for a value that cannot be written. This does not happen for a head that our parser accepted.
pub(super) fn write_request(
    into: &mut Vec<u8>,
    head: &RequestHead<'_>,
    target: ForwardedTarget<'_>,
    client: &ClientAddress,
    traffic: &TrafficConfig,
) -> Result<bool, Unsayable> {
    let mut writer = HeadWriter::request(into, head.method, target.text)?;
    // HTTP/1.0 requests may omit `Host`, but nginx and others reject HTTP/1.1 requests whose `Host` is empty.
    writer.field("Host", head.host.unwrap_or("localhost"))?;
    // A trusted proxy may already have removed a prefix from the path and reported it in `X-Forwarded-Prefix`. The prefix
    // that the balancer removes is then appended to that value.
    let mut outer_prefix = None;
    let mut received = Received::default();
    let source = &traffic.client_ip_from;
    let mut is_connection_login = false;
    for field in head.fields.end_to_end() {
        match ProxyHeader::of(&field) {
            Some(header) if client.is_trusted && !field.value().is_empty() && header.is_kept_with(source) => {
                received.note(header)
            }
            Some(_) => {}
            None if field.name().len() == 4 && field.is("host") => {}
            // A forwarding header whose name is spelled with `_` instead of `-` is dropped even if a trusted proxy sent
            // it. Proxies never write that spelling themselves, but some pass it through from their clients.
            None if is_of_proxy(field.name()) && (!client.is_trusted || field.name().contains(&b'_')) => {}
            None if !target.prefix.is_empty() && field.is("x-forwarded-prefix") => {
                outer_prefix = Some(field.value())
            }
            None => {
                is_connection_login |= field.is("authorization") && names_connection_login(field.value());
                writer.pass(field);
            }
        }
    }
    match outer_prefix {
        Some(outer) => writer.field(
            "X-Forwarded-Prefix",
            [outer.strip_suffix(b"/").unwrap_or(outer), target.prefix.as_bytes()].concat(),
        )?,
        None if target.prefix.is_empty() => {}
        None => writer.field("X-Forwarded-Prefix", target.prefix)?,
    }
    forwarded::write(&mut writer, head, client, traffic, &received)?;
    if let Some(upgrade) = head.upgrade {
        writer.field("Connection", "upgrade")?;
        writer.field("Upgrade", upgrade)?;
    } else if accepts_trailers(head) {
        writer.known("Connection", "te");
        writer.known("TE", "trailers");
    }
    match head.framing {
        Framing::None if has_length(head) => writer.framing(Framing::Length(0)),
        framing => writer.framing(framing),
    }
    writer.end();
    if !matches!(source, ClientIpFrom::XForwardedFor) {
        remove_forged_addresses(&mut HeadEditor::new(into), source, client.is_trusted);
    }
    Ok(is_connection_login)
}

/// Removes the headers with an address that the visitor may have written: the chosen header unless a trusted proxy has sent it, and
/// `X-Real-IP` if another one was chosen.
fn remove_forged_addresses(head: &mut HeadEditor<'_>, source: &ClientIpFrom, is_trusted: bool) {
    let chosen = source.other_header();
    if let Some(name) = chosen.filter(|_| !is_trusted) {
        head.remove(name);
    }
    if is_trusted && !chosen.is_some_and(|name| name.eq_ignore_ascii_case("x-real-ip")) {
        head.remove("x-real-ip");
    }
}

/// Whether the client accepts trailers. `TE` is hop-by-hop, so `Connection` must list it (RFC 9110 section 10.1.4).
fn accepts_trailers(head: &RequestHead<'_>) -> bool {
    let has = |name: &str, token: &str| head.fields.all(name).any(|value| has_token(value, token));
    head.fields.connection().names_others && has("connection", "te") && has("te", "trailers")
}

/// Whether a request without a body had `Content-Length: 0`. That header must be forwarded, because some servers require it
/// even if there is no body (RFC 9110 section 8.6).
fn has_length(head: &RequestHead<'_>) -> bool {
    !matches!(head.method, Method::Get | Method::Head) && head.fields.get("content-length").is_some()
}

/// Appends the head that goes to a client. Returns the framing of its body, and the replica's choice in `X-Accel-Buffering`.
pub(super) fn write_response(
    into: &mut Vec<u8>,
    head: &ResponseHead<'_>,
    client: Version,
    address: &ClientAddress,
    keep_alive: bool,
    via: Option<&str>,
) -> (Framing, Option<bool>) {
    let framing = match (head.framing, client) {
        (Framing::None, _) => match head.length {
            Some(length) if head.status >= 200 && head.status != 204 => Framing::Length(length),
            Some(_) | None => Framing::None,
        },
        (Framing::Chunked | Framing::UntilClose, Version::Http11) => Framing::Chunked,
        (Framing::Chunked | Framing::UntilClose, Version::Http10) => Framing::UntilClose,
        (Framing::Length(length), _) => Framing::Length(length),
        (Framing::Tunnel, _) => Framing::Tunnel,
    };
    let mut writer = HeadWriter::response(into, Version::Http11, head.status, head.reason);
    let mut wants_buffering = None;
    for field in head.fields.end_to_end() {
        if field.is("x-accel-buffering") {
            let is_yes = field.value().eq_ignore_ascii_case(b"yes");
            wants_buffering = (is_yes || field.value().eq_ignore_ascii_case(b"no")).then_some(is_yes);
            // An nginx in front of the balancer needs the header too, or it would hold back an event stream.
            if !address.is_trusted {
                continue;
            }
        }
        writer.pass(field);
    }
    if let Some(via) = via
        && !head.is_interim()
    {
        writer.known("Via", via);
    }
    if framing == Framing::Tunnel {
        writer.known("Connection", "upgrade");
        if let Some(upgrade) = head.fields.get("upgrade") {
            // This cannot fail, because any value that our parser accepted can also be written.
            let _ = writer.field("Upgrade", upgrade);
        }
    } else if !head.is_interim() {
        writer.framing(framing);
        writer.persistence(client, keep_alive && framing != Framing::UntilClose);
    }
    writer.end();
    (framing, wants_buffering)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ForwardedHeaders;
    use crate::proxy::visitor::Visitor;
    use machine::Address;
    use std::net::SocketAddr;
    use web::Network;
    use wire::Outcome;
    use wire::http::{Limits, RequestReader};

    const ROOT: ForwardedTarget<'_> = ForwardedTarget { text: "/", prefix: "" };
    const ALL: ForwardedHeaders = ForwardedHeaders { x_forwarded: true, forwarded: true, via: true };
    const NONE: ForwardedHeaders = ForwardedHeaders { x_forwarded: false, forwarded: false, via: false };

    fn traffic(forwarded_headers: ForwardedHeaders) -> TrafficConfig {
        let trusted_proxies = Network::new([10, 0, 0, 0].into(), 8).into_iter().collect();
        TrafficConfig { trusted_proxies, forwarded_headers, ..TrafficConfig::new(Address::Unix("".into())) }
    }

    /// Parses a request with these fields from the address `from`, and passes it to `look`.
    fn with_head<T>(from: &str, fields: &str, look: impl FnOnce(&RequestHead<'_>, &ClientAddress) -> T) -> T {
        let text = format!("GET / HTTP/1.1\r\nHost: inner\r\n{fields}\r\n");
        let Outcome::Done { value: head, .. } = RequestReader::new(Limits::default()).next(text.as_bytes())
        else {
            panic!("{text}")
        };
        let from = Address::Ip(SocketAddr::new(from.parse().expect("invalid address"), 80));
        look(&head, &ClientAddress::new(&from, &traffic(ALL)))
    }

    /// Checks the headers that a replica receives for a request with these fields.
    #[track_caller]
    fn check_request(from: &str, fields: &str, added: ForwardedHeaders, expected: &str) {
        let mut out = Vec::new();
        with_head(from, fields, |head, client| {
            write_request(&mut out, head, ROOT, client, &traffic(added))
                .expect("a parsed head can be written");
        });
        let expected = format!("GET / HTTP/1.1\r\nHost: inner\r\n{expected}\r\n");
        assert_eq!(String::from_utf8_lossy(&out), expected);
    }

    #[test]
    fn only_trusted_proxy_headers_are_kept() {
        let check = check_request;
        let received = "X-Forwarded-For: 1.1.1.1\r\nx-forwarded-for: 2.2.2.2, 10.0.0.2\r\nX-Forwarded-Proto: https\r\n\
            X-Forwarded-Host: shop\r\nForwarded: for=1.1.1.1\r\nVia: 1.1 a\r\nVia: 1.1 b\r\n";
        let ours = "X-Forwarded-For: 9.9.9.9\r\nX-Forwarded-Proto: http\r\nX-Forwarded-Host: inner\r\n\
            Forwarded: for=9.9.9.9;host=\"inner\";proto=http\r\nVia: 1.1 ringwise\r\n";
        check("9.9.9.9", "", ALL, ours);
        check("9.9.9.9", received, ALL, ours);
        check("9.9.9.9", received, NONE, "");
        check("9.9.9.9", "Connection: TE\r\nTE: trailers\r\n", NONE, "Connection: te\r\nTE: trailers\r\n");
        check("9.9.9.9", "Connection: x\r\nTE: trailers\r\n", NONE, "");
        check("10.0.0.1", "", ALL, &ours.replace("9.9.9.9", "10.0.0.1"));
        check(
            "10.0.0.1",
            received,
            ALL,
            "X-Forwarded-For: 1.1.1.1, 2.2.2.2, 10.0.0.2, 10.0.0.1\r\nX-Forwarded-Proto: https\r\n\
            X-Forwarded-Host: shop\r\nForwarded: for=1.1.1.1, for=10.0.0.1;host=\"shop\";proto=https\r\n\
            Via: 1.1 a, 1.1 b, 1.1 ringwise\r\n",
        );
        check(
            "10.0.0.1",
            received,
            NONE,
            "X-Forwarded-For: 1.1.1.1, 2.2.2.2, 10.0.0.2\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: shop\r\n\
            Forwarded: for=1.1.1.1\r\nVia: 1.1 a, 1.1 b\r\n",
        );
    }

    #[test]
    fn alternative_spellings_of_proxy_headers_are_dropped() {
        for (from, fields, expected) in [
            (
                "9.9.9.9",
                "X_Forwarded_For: a\r\nx-forwarded_proto: a\r\nX-Forwarded-Port: 1\r\nX-Real-IP: a\r\n",
                "",
            ),
            ("9.9.9.9", "X-Forward: a\r\nFor: a\r\nVia-A: a\r\n", "X-Forward: a\r\nFor: a\r\nVia-A: a\r\n"),
            ("10.0.0.1", "X_Forwarded_For: a\r\nX-Forwarded-Port: 1\r\n", "X-Forwarded-Port: 1\r\n"),
        ] {
            check_request(from, fields, NONE, expected);
        }
    }

    #[test]
    fn forwarded_and_x_forwarded_agree() {
        let both = ForwardedHeaders { via: false, ..ALL };
        let edge = "Forwarded: for=1.1.1.1;proto=https";
        check_request(
            "10.0.0.1",
            &format!("{edge}\r\n"),
            both,
            &format!(
                "X-Forwarded-For: 1.1.1.1, 10.0.0.1\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: inner\r\n\
                 {edge}, for=10.0.0.1;host=\"inner\";proto=https\r\n"
            ),
        );
        let edge = "X-Forwarded-For: 2001:db8::1\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: shop\r\n";
        check_request(
            "10.0.0.1",
            edge,
            both,
            "X-Forwarded-For: 2001:db8::1, 10.0.0.1\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: shop\r\n\
             Forwarded: for=\"[2001:db8::1]\";host=\"shop\";proto=https, for=10.0.0.1;host=\"shop\";proto=https\r\n",
        );
        // In each case, the trusted proxy has passed through values that an untrusted client forged.
        for spoofed in [
            "X-Forwarded-For: 1.1.1.1\r\nForwarded: for=2.2.2.2;proto=https\r\n",
            "Forwarded: for=2.2.2.2;proto=https, for=1.1.1.1\r\n",
            "Forwarded: for=1.1.1.1;host=\"a;proto=https\"\r\n",
            "Forwarded: for=1.1.1.1;host=\"a,for=2.2.2.2;proto=https\"\r\n",
        ] {
            with_head("10.0.0.1", spoofed, |head, client| {
                let mut out = Vec::new();
                write_request(&mut out, head, ROOT, client, &traffic(ALL))
                    .expect("a parsed head can be written");
                let text = String::from_utf8_lossy(&out);
                assert!(text.contains("X-Forwarded-Proto: http\r\n"), "{text}");
                assert_ne!(Visitor::of(client, &head.fields, &traffic(ALL)).nearest, "2.2.2.2");
            });
        }
    }

    #[test]
    fn origin_is_the_last_untrusted_address() {
        #[track_caller]
        fn check(from: &str, lines: &[&str], expected: &str) {
            let fields: String = lines.iter().map(|line| format!("X-Forwarded-For: {line}\r\n")).collect();
            with_head(from, &fields, |head, client| {
                assert_eq!(Visitor::of(client, &head.fields, &traffic(ALL)).for_replica(), expected);
            });
        }
        check("9.9.9.9", &["1.1.1.1"], "9.9.9.9");
        check("10.0.0.1", &[], "10.0.0.1");
        check("10.0.0.1", &["1.1.1.1, 2.2.2.2"], "2.2.2.2");
        check("10.0.0.1", &["1.1.1.1, 2.2.2.2", "10.0.0.3", "10.0.0.2"], "2.2.2.2");
        check("10.0.0.1", &["10.0.0.3, 10.0.0.2"], "10.0.0.3");
        check("10.0.0.1", &["1.1.1.1:1234"], "1.1.1.1");
        check("10.0.0.1", &["[2001:db8::1]:80"], "2001:db8::1");
        check("10.0.0.1", &["2001:db8::1"], "2001:db8::1");
        check("10.0.0.1", &["1.1.1.1, unknown"], "0.0.0.0");
        check("10.0.0.1", &["1.1.1.1, unknown, 10.0.0.2"], "0.0.0.0");
        let forwarded = "Forwarded: for=1.1.1.1, For=\"[2001:db8::1]:80\";proto=http, for=10.0.0.2\r\n";
        with_head("10.0.0.1", forwarded, |head, client| {
            let chosen = TrafficConfig { client_ip_from: ClientIpFrom::Forwarded, ..traffic(ALL) };
            assert_eq!(Visitor::of(client, &head.fields, &chosen).for_replica(), "2001:db8::1");
            assert!(!Visitor::of(client, &head.fields, &traffic(ALL)).is_known());
        });
    }
}
