//! The addresses of a member, and their form in JSON.

use super::member::{Member, port};
use machine::{Address, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The maximum length of a host name (RFC 1035).
const HOST_MAX: usize = 253;

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) http: NodeAddress,
    /// The address on which the member accepts connections from other nodes. It is `None` if only the runtime's configuration has the
    /// address, as in a simulation.
    pub(crate) link: Option<NodeAddress>,
}

/// An address that is serialized as text.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(from = "String", into = "String")]
pub(crate) struct NodeAddress(pub(crate) Address);

impl Location {
    pub(crate) fn configured(member: &Member, links: &BTreeMap<NodeId, Address>) -> Self {
        let link = links.get(&member.node).cloned().map(NodeAddress);
        Self { http: NodeAddress(member.http.clone()), link }
    }

    /// Replaces a wildcard such as 0.0.0.0, which other machines cannot dial, with the host of `known`.
    pub(crate) fn or_host_of(&self, known: &NodeAddress) -> Self {
        let complete = |address: &NodeAddress| match address.is_wildcard() {
            true => known.with_port(port(&address.0)),
            false => address.clone(),
        };
        Self { http: complete(&self.http), link: self.link.as_ref().map(complete) }
    }

    pub(super) fn uses(&self, address: &NodeAddress) -> bool {
        self.http == *address || self.link.as_ref() == Some(address)
    }
}

impl NodeAddress {
    pub(super) fn with_port(&self, port: u16) -> Self {
        Self(match &self.0 {
            Address::Ip(at) => SocketAddr::new(at.ip(), port).into(),
            Address::Name(host, _) => Address::Name(host.clone(), port),
            Address::Unix(_) => self.0.clone(),
        })
    }

    fn is_wildcard(&self) -> bool {
        matches!(self.0, Address::Ip(at) if at.ip().is_unspecified())
    }

    /// Whether this is a well-formed TCP address that other nodes can dial.
    pub(crate) fn is_dialable(&self) -> bool {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        let has_host = match &self.0 {
            Address::Ip(_) => !self.is_wildcard(),
            Address::Name(host, _) => (1..=HOST_MAX).contains(&host.len()) && host.bytes().all(is_allowed),
            Address::Unix(_) => false,
        };
        has_host && port(&self.0) != 0
    }
}

/// The conversion never fails, so that every stored address can be read. Check input with [`NodeAddress::is_dialable`].
impl From<String> for NodeAddress {
    fn from(text: String) -> Self {
        let named = || {
            let (host, port) = text.rsplit_once(':')?;
            Some(Address::Name(host.into(), port.parse().ok()?))
        };
        let tcp = text.parse().ok().map(Address::Ip).or_else(named);
        Self(tcp.unwrap_or_else(|| Address::Unix(text.trim_start_matches("unix:").into())))
    }
}

impl From<NodeAddress> for String {
    fn from(address: NodeAddress) -> Self {
        address.0.to_string()
    }
}
