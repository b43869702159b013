//! The forwarding headers: `X-Forwarded-*`, `Forwarded` and `Via`.
//!
//! Any client can send these headers, so their values are kept and extended only if they come from a trusted proxy.
//! Otherwise they are replaced. A trusted proxy's values must be kept, because applications read the URL scheme and the
//! public host name from them. A TLS-terminating proxy knows the scheme and the host name, but the balancer behind that
//! proxy does not.

use crate::config::{ClientIpFrom, TrafficConfig};
use crate::routing::host_name;
use machine::Address;
use std::net::{IpAddr, SocketAddr};
use web::Network;
use wire::http::{Field, Fields, HeadWriter, RequestHead, Unsayable, tokens};

/// Returns the balancer's entry in `Via` (RFC 9110 section 7.6.3). The entry consists of the protocol version in which the
/// message was received, and a pseudonym that reveals nothing about the machine.
pub(super) const fn via(is_http2: bool) -> &'static str {
    if is_http2 { "2.0 ringwise" } else { "1.1 ringwise" }
}

/// A client's address, as it is reported to replicas.
#[derive(Debug, Clone)]
pub(super) struct ClientAddress {
    pub(super) text: Box<str>,
    /// `None` for a unix socket of this machine.
    pub(super) ip: Option<IpAddr>,
    pub(super) port: Option<u16>,
    /// Whether the client is a proxy whose headers are trusted.
    pub(super) is_trusted: bool,
    pub(super) is_tls: bool,
    pub(super) is_http2: bool,
    /// For an HTTP/2 stream, the peer's address and port, which identify the connection that carries the stream.
    pub(super) session: Option<SocketAddr>,
}

impl ClientAddress {
    pub(super) fn new(from: &Address, traffic: &TrafficConfig) -> Self {
        let (ip, port) = match from {
            Address::Ip(address) => (Some(address.ip().to_canonical()), Some(address.port())),
            Address::Unix(_) | Address::Name(..) => (None, None),
        };
        let text = ip.map_or_else(|| "unknown".into(), |ip| ip.to_string().into());
        let mut address =
            Self { text, ip, port, is_trusted: false, is_tls: false, is_http2: false, session: None };
        address.set_trust(traffic);
        address
    }

    pub(super) fn set_trust(&mut self, traffic: &TrafficConfig) {
        self.is_trusted = self.ip.is_some_and(|ip| is_one_of(&traffic.trusted_proxies, ip))
            && traffic.client_ip_from != ClientIpFrom::ProxyProtocol;
    }

    /// Whether the original client uses HTTPS.
    pub(super) fn is_https(&self, fields: &Fields<'_>) -> bool {
        let reported = if self.is_trusted { reported_scheme(fields) } else { None };
        reported.map_or(self.is_tls, |scheme| scheme.eq_ignore_ascii_case(b"https"))
    }
}

/// Where a request came from before it reached the first trusted proxy.
#[derive(Debug, Default)]
pub(super) struct Origin<'a> {
    pub(super) address: Option<(&'a str, IpAddr)>,
    /// The header entry that describes the original client: an address, or an element of `Forwarded`.
    entry: &'a [u8],
}

impl<'a> Origin<'a> {
    /// Finds the original client in `header`, which lists the forwarded addresses. This is the last entry that is not a trusted proxy. If
    /// all entries are trusted proxies, it is the first entry. That entry may have no valid address.
    ///
    /// Proxies do not extend a header such as `X-Real-IP`, so only its last entry counts. If that is a trusted proxy behind other entries,
    /// the address is unknown, because the visitor may have written those entries.
    pub(super) fn find(fields: &Fields<'a>, header: &str, trusted: &[Network]) -> Self {
        let is_chain = matches!(header, "x-forwarded-for" | "forwarded");
        let mut origin = Self::default();
        for entry in fields.all(header).flat_map(tokens) {
            let address = address_in(entry);
            if origin.entry.is_empty() || !address.is_some_and(|(_, ip)| is_one_of(trusted, ip)) {
                origin = Self { address, entry };
            } else if !is_chain {
                origin.address = None;
            }
        }
        origin
    }

    /// Returns the scheme or the host that the original client used. `own_header` is the received `X-Forwarded-Proto` or
    /// `X-Forwarded-Host`, and its first value is used. If that header is absent, the value comes from the parameter `name`
    /// in this origin's `Forwarded` element. Returns `None` if the value has characters that could break out of the header
    /// into which it is written.
    fn value_of(&self, own_header: Option<&'a [u8]>, name: &str) -> Option<&'a str> {
        let value = match own_header {
            Some(list) => tokens(list).next(),
            None => parameter(self.entry, name),
        };
        let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b"\"\\,;".contains(byte);
        let value = value.filter(|value| !value.is_empty() && value.iter().all(is_plain))?;
        str::from_utf8(value).ok()
    }
}

/// Returns the original client's URL scheme, as reported by the first proxy.
pub(super) fn reported_scheme<'a>(fields: &Fields<'a>) -> Option<&'a [u8]> {
    let first = |name| tokens(fields.get(name)?).next();
    first("x-forwarded-proto").or_else(|| parameter(first("forwarded")?, "proto"))
}

/// Returns the port to which the original client has connected, according to its `Host`.
pub(super) fn host_port(host: &str, is_https: bool) -> &str {
    let port = host[host_name(host).len()..].rsplit_once(':').map(|(_, port)| port);
    port.filter(|port| !port.is_empty()).unwrap_or(if is_https { "443" } else { "80" })
}

pub(super) fn is_one_of(networks: &[Network], ip: IpAddr) -> bool {
    networks.iter().any(|network| network.contains(ip))
}

/// Returns the value of the parameter `name` in an element of `Forwarded` (RFC 7239 section 4).
fn parameter<'a>(element: &'a [u8], name: &str) -> Option<&'a [u8]> {
    // The header was split into elements at commas. An unbalanced quote therefore means that a client put a comma into
    // a quoted value, such as the host. This element is then only a fragment and cannot be trusted.
    if element.iter().filter(|byte| **byte == b'"').count() % 2 == 1 {
        return None;
    }
    let mut is_quoted = false;
    let mut pairs = element.split(|byte| {
        is_quoted ^= *byte == b'"';
        *byte == b';' && !is_quoted
    });
    pairs.find_map(|pair| {
        let equals = pair.iter().position(|byte| *byte == b'=')?;
        let value = pair[equals + 1..].trim_ascii();
        let unquoted = value.strip_prefix(b"\"").and_then(|value| value.strip_suffix(b"\""));
        pair[..equals].trim_ascii().eq_ignore_ascii_case(name.as_bytes()).then_some(unquoted.unwrap_or(value))
    })
}

/// Returns the address in an entry of `X-Forwarded-For` or `Forwarded`, without the port that some proxies add.
fn address_in(entry: &[u8]) -> Option<(&str, IpAddr)> {
    let entry = str::from_utf8(parameter(entry, "for").unwrap_or(entry)).ok()?;
    let text = match entry.strip_prefix('[') {
        Some(rest) => rest.split(']').next()?,
        None if entry.parse::<SocketAddr>().is_ok() => entry.split(':').next()?,
        None => entry,
    };
    let ip = text.parse::<IpAddr>().ok()?.to_canonical();
    (!ip.is_unspecified()).then_some((text, ip))
}

/// A forwarding header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProxyHeader {
    Via,
    Forwarded,
    For,
    Host,
    Proto,
}

impl ProxyHeader {
    /// Identifies `field` by its name. Returns `None` if it is not a forwarding header.
    #[inline]
    pub(super) fn of(field: &Field<'_>) -> Option<Self> {
        // The length is compared first, because it rules out most names.
        let header = match field.name().len() {
            3 => Self::Via,
            9 => Self::Forwarded,
            15 => Self::For,
            16 => Self::Host,
            17 => Self::Proto,
            _ => return None,
        };
        field.is(header.name()).then_some(header)
    }

    /// Whether a trusted proxy's value of this header is kept. A list of addresses that is not the chosen source may be the visitor's own.
    /// By default, `Forwarded` is kept too, because it may be the only report of the scheme.
    pub(super) fn is_kept_with(self, source: &ClientIpFrom) -> bool {
        match self {
            Self::For => *source == ClientIpFrom::XForwardedFor,
            Self::Forwarded => source.other_header().is_none(),
            Self::Via | Self::Host | Self::Proto => true,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Via => "Via",
            Self::Forwarded => "Forwarded",
            Self::For => "X-Forwarded-For",
            Self::Host => "X-Forwarded-Host",
            Self::Proto => "X-Forwarded-Proto",
        }
    }
}

/// Records which forwarding headers a trusted proxy has sent.
#[derive(Debug, Default)]
pub(super) struct Received([bool; 5]);

impl Received {
    pub(super) fn note(&mut self, header: ProxyHeader) {
        self.0[header as usize] = true;
    }

    fn has(&self, header: ProxyHeader) -> bool {
        self.0[header as usize]
    }
}

/// Writes the forwarding headers, combining the values from a trusted proxy with the balancer's own values. Applications
/// read either `X-Forwarded-*` or `Forwarded`, so both kinds of header must carry the same information.
pub(super) fn write(
    writer: &mut HeadWriter<'_>,
    head: &RequestHead<'_>,
    client: &ClientAddress,
    traffic: &TrafficConfig,
    received: &Received,
) -> Result<(), Unsayable> {
    let (has_for, has_forwarded) = (received.has(ProxyHeader::For), received.has(ProxyHeader::Forwarded));
    let added = traffic.forwarded_headers;
    // The lists of addresses that the proxy has not sent are derived from the header that it has sent.
    let source = match (has_for, has_forwarded) {
        (true, _) => (added.forwarded && !has_forwarded).then_some("x-forwarded-for"),
        (false, true) => Some("forwarded"),
        (false, false) => traffic.client_ip_from.other_header().filter(|_| client.is_trusted),
    };
    let origin =
        source.map(|name| Origin::find(&head.fields, name, &traffic.trusted_proxies)).unwrap_or_default();
    let address = origin.address.map(|(text, _)| text);
    let value =
        |header: ProxyHeader| if received.has(header) { head.fields.get(header.name()) } else { None };
    let (proto_before, host_before) = (value(ProxyHeader::Proto), value(ProxyHeader::Host));
    let proto =
        origin.value_of(proto_before, "proto").unwrap_or(if client.is_tls { "https" } else { "http" });
    let host = origin.value_of(host_before, "host").unwrap_or(head.host.unwrap_or_default());
    let chain: String;
    let addresses = match address {
        Some(address) if !has_for => {
            chain = format!("{address}, {}", client.text);
            chain.as_str()
        }
        Some(_) | None => &*client.text,
    };
    let element = |address: &str| format!("for={};host=\"{host}\";proto={proto}", node(address));
    let elements = match address {
        _ if !added.forwarded => String::new(),
        Some(address) if !has_forwarded => format!("{}, {}", element(address), element(&client.text)),
        Some(_) | None => element(&client.text),
    };
    write_list(writer, head, ProxyHeader::For, received, if_on(added.x_forwarded, addresses))?;
    write_single(writer, ProxyHeader::Proto, proto_before, if_on(added.x_forwarded, proto))?;
    write_single(writer, ProxyHeader::Host, host_before, if_on(added.x_forwarded, host))?;
    write_list(writer, head, ProxyHeader::Forwarded, received, &elements)?;
    write_list(writer, head, ProxyHeader::Via, received, if_on(added.via, via(client.is_http2)))
}

/// Formats an address according to RFC 7239 section 6, which puts IPv6 addresses in brackets and quotes.
fn node(address: &str) -> String {
    if address.contains(':') { format!("\"[{address}]\"") } else { address.to_owned() }
}

/// Returns `own` if the header is enabled, and otherwise an empty string.
fn if_on(is_on: bool, own: &str) -> &str {
    if is_on { own } else { "" }
}

/// Writes a list header with all received values followed by ours. All values go on one line, because many applications
/// read only one line of a repeated header.
fn write_list(
    writer: &mut HeadWriter<'_>,
    head: &RequestHead<'_>,
    header: ProxyHeader,
    received: &Received,
    own: &str,
) -> Result<(), Unsayable> {
    let name = header.name();
    if received.has(header) {
        let lines = head.fields.all(name).chain([own.as_bytes()]).filter(|line| !line.is_empty());
        writer.field(name, lines.collect::<Vec<_>>().join(&b", "[..]))
    } else if own.is_empty() {
        Ok(())
    } else {
        writer.field(name, own)
    }
}

/// Writes a header that has a single value, such as the scheme. Only the first proxy knows the true value, so a
/// received value takes precedence over the balancer's own.
fn write_single(
    writer: &mut HeadWriter<'_>,
    header: ProxyHeader,
    before: Option<&[u8]>,
    own: &str,
) -> Result<(), Unsayable> {
    match before {
        Some(value) => writer.field(header.name(), value),
        None if own.is_empty() => Ok(()),
        None => writer.field(header.name(), own),
    }
}
