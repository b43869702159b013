//! The list of a cluster's members, which is replicated through the log.
//!
//! The member list defines which nodes belong to the cluster, and where they are. The leader changes the voters and learners of the Raft
//! group until they match the list. The types in this file are stored on disk and sent to other nodes, so their layout must never change.

use core::fmt;
use dht_data::config::tls::TlsAddress;
use machine::Address;
use rkyv::{Archive, Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

/// The number of a cluster's first member. Numbers are never reused.
pub(crate) const FOUNDER: u16 = 1;

/// The address of a node.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// A host name or an IP address. A node that listens on a wildcard address does not know its own host until its first link to another
    /// node. Until then, this field is empty.
    pub host: String,
    /// The port for clients.
    pub port: u16,
    pub link_port: u16,
}

impl Endpoint {
    pub(crate) fn client_address(&self) -> Address {
        self.address(self.port)
    }

    /// Returns the host to report to a client that has connected to `listener`. If the host is unknown, the IP address of `listener` is
    /// used. That is correct because only this node's own host can be unknown.
    pub(crate) fn host_for(&self, listener: Option<SocketAddr>) -> String {
        listener
            .filter(|_| self.host.is_empty())
            .map_or_else(|| self.host.clone(), |at| at.ip().to_canonical().to_string())
    }

    /// Returns the node's address for TLS clients.
    pub(crate) fn for_tls(&self, tls: &TlsAddress) -> Self {
        Self {
            host: tls.host.as_ref().unwrap_or(&self.host).clone(),
            port: tls.port.unwrap_or(self.port),
            link_port: self.link_port,
        }
    }

    pub(crate) fn link_address(&self) -> Address {
        self.address(self.link_port)
    }

    fn address(&self, port: u16) -> Address {
        match self.host.parse::<IpAddr>() {
            Ok(ip) => Address::Ip(SocketAddr::new(ip, port)),
            Err(_) => Address::Name(self.host.as_str().into(), port),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.client_address().fmt(f)
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) node: u16,
    /// A random number that identifies the member's data directory. A node that has lost its data gets a new value here, and so becomes a
    /// new member.
    pub(crate) disk: u64,
    pub(crate) endpoint: Endpoint,
    /// The member is being removed. It stays in the member list until it has left the Raft group, because committing its removal from the
    /// group may need its vote.
    pub(crate) is_leaving: bool,
}

/// The members of a cluster. A node that has no cluster has the default value, which is an empty list.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberList {
    /// A random number that identifies the cluster.
    pub(crate) cluster: u64,
    /// If this cluster has replaced an earlier cluster that lost its majority, the ID of that earlier cluster.
    pub(crate) predecessor: Option<u64>,
    /// This is 1 in a new cluster, and grows with every change.
    pub(crate) version: u64,
    /// The number of the most recently added member.
    pub(crate) last_node: u16,
    pub(crate) members: Vec<Member>,
}

impl MemberList {
    pub(crate) fn of_new_cluster(
        cluster: u64,
        predecessor: Option<u64>,
        disk: u64,
        endpoint: Endpoint,
    ) -> Self {
        let members = vec![Member { node: FOUNDER, disk, endpoint, is_leaving: false }];
        Self { cluster, predecessor, version: 1, last_node: FOUNDER, members }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn member(&self, node: u16) -> Option<&Member> {
        self.members.iter().find(|member| member.node == node)
    }

    pub(crate) fn member_with_disk(&self, disk: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.disk == disk)
    }
}
