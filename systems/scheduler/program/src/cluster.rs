//! Parses the nodes of `--cluster`, such as `1=10.0.0.1:3002` or `5=10.0.0.2:3003/log`. The suffix `/log` marks a node that collects the
//! logs of all nodes and runs no jobs. Nodes connect to each other on their link ports. A node's link port is its HTTP port plus 10,000,
//! unless the entry gives the link port after a slash, as in `1=10.0.0.1:3002/13002`.

use cli::options::values;
use machine::Address;
use reactor::ExitError;
use scheduler::{LINK_OFFSET, Member, NodeKind};
use std::net::SocketAddr;

/// One entry of `--cluster`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterNode {
    pub(super) id: u16,
    pub(super) kind: NodeKind,
    pub(super) http: SocketAddr,
    /// The host name in the entry, or `None` if the entry has an IP address.
    pub(super) host: Option<Box<str>>,
    pub(super) link: SocketAddr,
    /// The error if the host name could not be resolved. The IP address in `http` and `link` is then 0.0.0.0.
    pub(super) unresolved: Option<String>,
}

/// A node as the operator writes it, before its host name is resolved.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) id: Option<u16>,
    pub(super) kind: NodeKind,
    pub(super) address: Address,
    pub(super) link_port: Option<u16>,
}

fn not_a_node(text: &str) -> String {
    format!("{text:?} is not a node such as 1=127.0.0.1:3002, 1=127.0.0.1:3002/13002 or 5=127.0.0.1:3003/log")
}

/// Parses an entry such as `1=10.0.0.1:3002`. The ID and its `=` may be omitted.
pub(super) fn parse_entry(text: &str) -> Result<Entry, String> {
    let wrong = || not_a_node(text);
    let (id, rest) = text.split_once('=').map_or((None, text), |(id, rest)| (Some(id), rest));
    let id = id.map(|id| id.trim().parse().ok().filter(|id| (1..u16::MAX).contains(id)).ok_or_else(wrong));
    let mut parts = rest.split('/');
    let address =
        values::address(parts.next().unwrap_or_default()).map_err(|why| format!("{}: {why}", wrong()))?;
    let mut entry = Entry { id: id.transpose()?, kind: NodeKind::Server, address, link_port: None };
    for part in parts {
        match part {
            "log" => entry.kind = NodeKind::Log,
            port => entry.link_port = Some(port.parse().map_err(|_| wrong())?),
        }
    }
    Ok(entry)
}

/// Reads one node of `--cluster`. A host name that cannot be resolved is not an error here, because the option may still list a node
/// that was removed long ago.
pub(super) fn parse_node(text: &str) -> Result<ClusterNode, String> {
    let wrong = || not_a_node(text);
    let Entry { id, kind, address, link_port } = parse_entry(text)?;
    let resolved = values::socket(&address.to_string());
    let (host, port) = match address {
        Address::Ip(at) => (None, at.port()),
        Address::Name(host, port) => (Some(host), port),
        Address::Unix(_) => return Err(wrong()),
    };
    let http = resolved.clone().unwrap_or_else(|_| SocketAddr::from(([0; 4], port)));
    let link = SocketAddr::new(http.ip(), link_port.or(port.checked_add(LINK_OFFSET)).ok_or_else(wrong)?);
    Ok(ClusterNode { id: id.ok_or_else(wrong)?, kind, http, host, link, unresolved: resolved.err() })
}

/// Returns the `HOST:PORT` of an address that may be written as a URL, and whether its scheme is `https`.
pub(super) fn split_url(text: &str) -> (String, bool) {
    let is_https = text.starts_with("https://");
    let address = text.trim_start_matches("https://").trim_start_matches("http://").trim_end_matches('/');
    let has_port = address.contains(':') && !address.ends_with(']');
    (if is_https && !has_port { format!("{address}:443") } else { address.to_owned() }, is_https)
}

impl ClusterNode {
    /// Returns the node's name, as shown in logs and on web pages.
    pub(super) fn name(&self) -> String {
        self.kind.node_name(self.id)
    }

    /// Formats the node as an entry of `--cluster`.
    pub(super) fn to_argument(&self) -> String {
        let log = if self.kind == NodeKind::Log { "/log" } else { "" };
        format!("{}={}/{}{log}", self.id, self.http, self.link.port())
    }

    /// Returns the address at which other nodes dial this node's link port.
    pub(super) fn link_address(&self) -> Address {
        self.host.clone().map_or(self.link.into(), |host| Address::Name(host, self.link.port()))
    }

    /// Converts this node into a `Member`. If `host` is given, clients get that host name instead of the node's IP address.
    pub(super) fn member(&self, host: Option<&str>) -> Member {
        Member {
            node: machine::NodeId(self.id),
            name: self.name().into(),
            kind: self.kind,
            http: host.map_or(self.http.into(), |host| Address::Name(host.into(), self.http.port())),
        }
    }
}

/// Checks that the IDs are unique and that at least one node can run jobs.
pub(super) fn validate(nodes: &[ClusterNode]) -> Result<(), ExitError> {
    for (at, node) in nodes.iter().enumerate() {
        if nodes[..at].iter().any(|other| other.id == node.id) {
            return Err(ExitError::misuse(format!("--cluster names node {} twice", node.id)));
        }
    }
    match nodes.iter().any(|node| node.kind == NodeKind::Server) {
        true => Ok(()),
        false => Err(ExitError::misuse("--cluster names no node that can run jobs")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_nodes_and_refuses_others() {
        let check = |text: &str, expected: &str| {
            assert_eq!(parse_node(text).unwrap().to_argument(), expected, "{text}")
        };
        check("1=127.0.0.1:3002", "1=127.0.0.1:3002/13002");
        check("5=[::1]:3003/7/log", "5=[::1]:3003/7/log");
        check("5=127.0.0.1:3003/log", "5=127.0.0.1:3003/13003/log");
        check("1=localhost:3002", "1=127.0.0.1:3002/13002");
        for wrong in
            ["", "1", "0=127.0.0.1:1", "x=127.0.0.1:1", "1=127.0.0.1", "1=127.0.0.1:60000", "1=127.0.0.1:1/x"]
        {
            assert!(parse_node(wrong).is_err(), "{wrong}");
        }
    }
}
