//! The address of a request's visitor, who may be behind trusted proxies.
//!
//! If a trusted proxy does not report the address, the visitor must not pass for that proxy, which is usually in a privileged network. The
//! proxy's limits still apply to such a visitor.

use super::forwarded::{ClientAddress, Origin, is_one_of};
use crate::config::TrafficConfig;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use web::Network;
use wire::http::Fields;
use wire::http::trailers::is_of_proxy;

/// The address that applications get for an unknown visitor. It is valid, but belongs to nobody.
const NO_ADDRESS: &str = "0.0.0.0";

/// The headers in which CDNs report a visitor.
const CDN_HEADERS: [&str; 2] = ["cf-connecting-ip", "true-client-ip"];

#[derive(Clone, Copy, Debug)]
pub(super) struct Visitor<'a> {
    /// The visitor's address if it is known, and otherwise the peer's. It suits logs, balancing and rate limits, which grant nothing.
    pub(super) nearest: &'a str,
    /// The same address. It is `None` for a Unix socket.
    pub(super) nearest_ip: Option<IpAddr>,
    knowledge: Knowledge,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Knowledge {
    Known,
    /// A trusted proxy has sent the request without any forwarding header, as it does for its own health checks.
    Unreported,
    /// The request was forwarded for somebody, but without a valid address in the chosen place.
    Unknown,
}

impl<'a> Visitor<'a> {
    pub(super) fn of(peer: &'a ClientAddress, fields: &Fields<'a>, traffic: &TrafficConfig) -> Self {
        let at_peer = |knowledge| Self { nearest: &peer.text, nearest_ip: peer.ip, knowledge };
        let Some(header) = traffic.client_ip_from.header().filter(|_| peer.is_trusted) else {
            // The runtime reports an unspecified address if a header of the PROXY protocol names none.
            let is_unreported = peer.ip.is_some_and(|ip| ip.is_unspecified());
            return at_peer(if is_unreported { Knowledge::Unreported } else { Knowledge::Known });
        };
        if let Some((text, ip)) = Origin::find(fields, header, &traffic.trusted_proxies).address {
            return Self { nearest: text, nearest_ip: Some(ip), knowledge: Knowledge::Known };
        }
        let is_forwarded = fields.iter().any(|field| {
            is_of_proxy(field.name()) || field.is(header) || CDN_HEADERS.iter().any(|name| field.is(name))
        });
        at_peer(if is_forwarded { Knowledge::Unknown } else { Knowledge::Unreported })
    }

    pub(super) fn is_known(self) -> bool {
        self.knowledge == Knowledge::Known
    }

    /// Whether the visitor is certainly in one of the networks. Every right that depends on an address requires this.
    pub(super) fn is_in(self, networks: &[Network]) -> bool {
        match self.nearest_ip.filter(|_| self.is_known()) {
            Some(ip) => is_one_of(networks, ip),
            // The list `all` includes every visitor.
            None => [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)]
                .into_iter()
                .filter_map(|ip| Network::new(ip, 0))
                .all(|family| networks.contains(&family)),
        }
    }

    /// Whether the visitor passes a deny list. A proxy's health check does, because refusing it would take the whole site down.
    pub(super) fn is_outside(self, networks: &[Network]) -> bool {
        self.knowledge != Knowledge::Unknown && self.nearest_ip.is_some_and(|ip| !is_one_of(networks, ip))
    }

    /// Returns the address for `{client-ip}` and `REMOTE_ADDR`.
    pub(super) fn for_replica(self) -> &'a str {
        if self.knowledge == Knowledge::Unknown { NO_ADDRESS } else { self.nearest }
    }

    /// Returns the address for an authentication service, whose rules may admit whole networks.
    pub(super) fn for_service(self) -> &'a str {
        if self.is_known() { self.nearest } else { NO_ADDRESS }
    }
}
