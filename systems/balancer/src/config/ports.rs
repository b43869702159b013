//! The settings of the traffic port and the admin port.

use machine::Address;
use web::{Network, Tokens};
use wire::http;

/// The port for clients, and the requests that arrive there.
#[derive(Clone, Debug)]
pub struct TrafficConfig {
    /// The listen address. Server-wide.
    pub address: Address,
    /// Whether plain connections may use HTTP/2. Server-wide.
    pub accepts_http2: bool,
    /// Limits of request heads and bodies. Server-wide.
    pub limits: http::Limits,
    /// The proxies that may report a visitor's address, protocol and host.
    pub trusted_proxies: Vec<Network>,
    /// Where those proxies report the address.
    pub client_ip_from: ClientIpFrom,
    /// The forwarding headers that the balancer adds.
    pub forwarded_headers: ForwardedHeaders,
    /// The status with which plain requests are redirected to HTTPS, if they are.
    pub https_redirect: Option<u16>,
    /// Whether the operator has chosen to serve plain HTTP, so that a host needs no certificate.
    pub allows_plain_hosts: bool,
}

impl TrafficConfig {
    pub(crate) fn new(address: Address) -> Self {
        Self {
            address,
            accepts_http2: true,
            limits: http::Limits::default(),
            trusted_proxies: Vec::new(),
            client_ip_from: ClientIpFrom::XForwardedFor,
            forwarded_headers: ForwardedHeaders { x_forwarded: true, forwarded: false, via: true },
            https_redirect: None,
            allows_plain_hosts: false,
        }
    }
}

/// The only source of a visitor's address behind a trusted proxy. A proxy passes on the other headers as the visitor has written them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientIpFrom {
    /// `X-Forwarded-For`.
    XForwardedFor,
    /// `Forwarded` (RFC 7239).
    Forwarded,
    /// Another header, such as `X-Real-IP` or `CF-Connecting-IP`.
    Header(Box<str>),
    /// The PROXY protocol. The runtime then reports the visitor as the connection's peer, and no header is trusted.
    ProxyProtocol,
}

impl ClientIpFrom {
    /// Returns the name of the header, unless the source is the PROXY protocol.
    pub(crate) fn header(&self) -> Option<&str> {
        match self {
            Self::XForwardedFor => Some("x-forwarded-for"),
            Self::Forwarded => Some("forwarded"),
            Self::Header(_) | Self::ProxyProtocol => self.other_header(),
        }
    }

    /// Returns the name of a header that the balancer does not write itself.
    pub(crate) fn other_header(&self) -> Option<&str> {
        if let Self::Header(name) = self { Some(name) } else { None }
    }
}

/// Selects the headers that the balancer adds to describe the client and the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForwardedHeaders {
    /// `X-Forwarded-For`, `-Proto` and `-Host`.
    pub x_forwarded: bool,
    /// `Forwarded` (RFC 7239).
    pub forwarded: bool,
    /// `Via` (RFC 9110 section 7.6.3), in requests and responses.
    pub via: bool,
}

/// The admin port, and the access to the balancer's own pages.
#[derive(Clone, Debug)]
pub struct AdminConfig {
    /// The listen address.
    pub address: Address,
    /// Whether the runtime refuses plain connections to this port. A reload does not change this setting.
    pub requires_tls: bool,
    /// Whether `/rep`, `/add` and `/rm`, which list, add and remove replicas, are served on the traffic port too.
    pub control_on_traffic_port: bool,
    /// Additional host names under which browsers may reach the balancer's own pages.
    pub host_names: Vec<Box<str>>,
    /// The accepted tokens, and the limit on failed logins.
    pub tokens: Tokens,
    /// The text of the `tokens` that grant full access. The log of changes takes a token's name from it, and the first token
    /// authorizes the requests that are forwarded after a hot upgrade.
    pub operator_tokens: Vec<Box<str>>,
}

impl AdminConfig {
    pub(super) fn new(address: Address) -> Self {
        Self {
            address,
            requires_tls: false,
            control_on_traffic_port: true,
            host_names: Vec::new(),
            tokens: Tokens::default(),
            operator_tokens: Vec::new(),
        }
    }
}
