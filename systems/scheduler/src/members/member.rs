//! A member as the rest of the scheduler sees it.

use machine::{Address, NodeId};
use std::borrow::Cow;

/// The role that a node is configured for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeKind {
    /// A node that can be the leader and can run jobs.
    Server,
    /// A node that votes and stores all jobs and every node's log lines, but runs no programs.
    Log,
}

impl NodeKind {
    /// Returns the usual name of a node of this kind, such as `node-2` or `log-5`.
    #[must_use]
    pub fn node_name(self, id: u16) -> String {
        match self {
            Self::Server => format!("node-{id}"),
            Self::Log => format!("log-{id}"),
        }
    }
}

/// One node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node's ID.
    pub node: NodeId,
    /// The node's display name.
    pub name: Box<str>,
    /// The node's role.
    pub kind: NodeKind,
    /// The address at which the node serves its page and the JSON API.
    pub http: Address,
}

/// The current members of a cluster, with the addresses at which this node reaches them.
#[derive(Debug)]
pub(crate) struct Members(Vec<Member>);

impl Members {
    pub(crate) fn new(members: Vec<Member>) -> Self {
        Self(members)
    }

    pub(crate) fn iter(&self) -> core::slice::Iter<'_, Member> {
        self.0.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<&Member> {
        self.iter().find(|member| member.node == node)
    }

    /// Returns the name of the node with this ID, which may have been removed.
    pub(crate) fn name(&self, node: u16) -> Cow<'_, str> {
        self.get(NodeId(node))
            .map_or_else(|| format!("node-{node}").into(), |member| Cow::from(&*member.name))
    }
}

/// Returns the port of an address. For a Unix socket, the file name is parsed as the port, because a node names its socket after its port.
/// Returns 0 if the name is not a port number.
pub(crate) fn port(address: &Address) -> u16 {
    match address {
        Address::Ip(at) => at.port(),
        Address::Name(_, port) => *port,
        Address::Unix(path) => path.rsplit('/').next().and_then(|name| name.parse().ok()).unwrap_or(0),
    }
}
