//! Parses the nodes of `--cluster`, such as `1=10.0.0.1:3002` or `5=10.0.0.2:3003/log`. Nodes connect to each other on their
//! link ports. A node's link port is its HTTP port plus 10,000, unless the entry names the link port after a slash, as in
//! `1=10.0.0.1:3002/13002`.

use crate::values;
use machine::Address;
use reactor::ExitError;
use scheduler::{Member, NodeKind};
use std::net::SocketAddr;

/// The default distance from a node's HTTP port to its link port.
const LINK_OFFSET: u16 = 10_000;

/// One entry of `--cluster`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterNode {
    pub(super) id: u16,
    pub(super) kind: NodeKind,
    pub(super) http: SocketAddr,
    /// The host name in the entry, unless the entry has an IP address.
    pub(super) host: Option<Box<str>>,
    pub(super) link: SocketAddr,
    /// Alternatives to `link`, one for each further IP address that the host name resolves to. The node may be listening on any
    /// of them, because it resolves its own name and may get the addresses in a different order.
    pub(super) other_links: Vec<SocketAddr>,
}

/// Reads one node.
pub(super) fn parse_node(text: &str) -> Result<ClusterNode, String> {
    let wrong = || {
        format!(
            "{text:?} is not a node such as 1=127.0.0.1:3002, 1=127.0.0.1:3002/13002 or 5=127.0.0.1:3003/log"
        )
    };
    let (id, rest) = text.split_once('=').ok_or_else(wrong)?;
    let mut parts = rest.split('/');
    let address = parts.next().ok_or_else(wrong)?;
    let all = values::sockets(address).map_err(|why| format!("{}: {why}", wrong()))?;
    let http = all[0];
    let (mut kind, mut link) = (NodeKind::Server, None);
    for part in parts {
        match part {
            "log" => kind = NodeKind::Log,
            port => link = Some(port.parse::<u16>().map_err(|_| wrong())?),
        }
    }
    let link = link.or_else(|| http.port().checked_add(LINK_OFFSET)).ok_or_else(wrong)?;
    let id = id.trim().parse().ok().filter(|id| *id > 0 && *id < u16::MAX).ok_or_else(wrong)?;
    let other_links = all[1..].iter().map(|at| SocketAddr::new(at.ip(), link)).collect();
    let host = if let Address::Name(host, _) = values::address(address)? { Some(host) } else { None };
    Ok(ClusterNode { id, kind, http, host, link: SocketAddr::new(http.ip(), link), other_links })
}

/// Returns the `HOST:PORT` of an address that may be written as a URL, and whether its scheme is `https`.
pub(super) fn split_url(text: &str) -> (String, bool) {
    let is_https = text.starts_with("https://");
    let address = text.trim_start_matches("https://").trim_start_matches("http://").trim_end_matches('/');
    let has_port = address.contains(':') && !address.ends_with(']');
    (if is_https && !has_port { format!("{address}:443") } else { address.to_owned() }, is_https)
}

impl ClusterNode {
    /// Returns the name that logs and pages show.
    pub(super) fn name(&self) -> String {
        match self.kind {
            NodeKind::Server => format!("node-{}", self.id),
            NodeKind::Log => format!("log-{}", self.id),
        }
    }

    /// Formats the node as an entry of `--cluster`.
    pub(super) fn to_argument(&self) -> String {
        let log = if self.kind == NodeKind::Log { "/log" } else { "" };
        format!("{}={}/{}{log}", self.id, self.http, self.link.port())
    }

    /// Returns every address that other nodes try when they connect to this node's link port.
    pub(super) fn links(&self) -> impl Iterator<Item = (machine::NodeId, SocketAddr)> {
        std::iter::once(&self.link).chain(&self.other_links).map(|at| (machine::NodeId(self.id), *at))
    }

    /// Returns the member, which is announced to clients under `host` if one is given.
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
