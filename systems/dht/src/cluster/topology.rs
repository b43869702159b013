//! Determines the nodes that the CLUSTER commands list on a server without replication. Each core is presented as a separate node with its
//! own port, so that cluster clients connect directly to a key's owner and no request crosses cores.
//!
//! The cores also share one port. This shared port serves all of the node's keys, without redirecting to a core, and owns no slots. Tools
//! expect CLUSTER NODES to list the node that they are connected to, so clients of the shared port also see an entry for that port. The
//! entry appears as a replica of the first core. If it were a master, tools that add up the keys of all masters would count every key
//! twice.
//!
//! The keys may also be divided among a fixed list of *static nodes*, which know only each other's shared ports. With static nodes, CLUSTER
//! NODES on a shared port therefore lists whole nodes instead of cores, so that all nodes give the same answer.
//!
//! A node may have several addresses. Replies use the address that the client connected to, because the client is known to be able to reach
//! that address. A TLS client gets TLS ports, and host names where they are known, because it checks the certificate against the host.
//!
//! Slots are scattered over the cores, so even two cores have about 8,000 ranges of consecutive slots. Clients request these ranges
//! whenever they connect. The replies are therefore cached for each address, until the epoch (version) of the slot map changes.

use super::listing::{ListedNode, Listing, id_of, push_range};
use crate::config::Config;
use dht_data::commands::server_command::ClusterQuery;
use dht_data::config::network::Announce;
use dht_data::config::nodes::Node;
use dht_data::config::tls::TlsSetup;
use dht_data::keyspace::store::StoreId;
use machine::{Blob, NodeId, ShardInfo};
use state::{Member, Placement};
use std::net::{IpAddr, SocketAddr};
use wire::resp::{Version, Writer};

/// The cluster bus port is the client port plus this offset, as in Redis.
const LINK_PORT_OFFSET: u16 = 10_000;

/// The pseudo core number that stands for the shared port in node IDs.
const SHARED: u16 = u16::MAX;

/// The cluster as one connection sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct View<'a> {
    pub(super) placement: &'a Placement,
    pub(super) config: &'a Config,
    pub(super) shard: ShardInfo,
    pub(super) client: Client<'a>,
}

/// The properties of a client's connection that determine the addresses in a reply.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Client<'a> {
    /// The store at whose port the client is connected, if any.
    pub(crate) port: Option<StoreId>,
    /// The local address to which the client has connected, if it is known.
    pub(crate) host: Option<IpAddr>,
    /// Present if the client uses TLS.
    pub(crate) tls: Option<&'a TlsSetup>,
    /// The host name that the client has requested in its TLS handshake.
    pub(crate) server_name: Option<&'a str>,
}

#[derive(Debug, PartialEq, Eq)]
struct ReplyKey {
    query: ClusterQuery<'static>,
    version: Version,
    port: Option<StoreId>,
    is_tls: bool,
    own_host: Option<String>,
}

/// The cache holds at most this many replies, and evicts the oldest first. That is enough for every variant of the replies for one address.
/// A reply has about 1 MiB, or 3 MiB with the longest possible host name.
const REPLIES_MAX: usize = 12;

/// The cached replies of the current placement epoch.
#[derive(Debug, Default)]
pub(super) struct ReplyCache {
    epoch: u64,
    replies: Vec<(ReplyKey, Blob)>,
}

impl ReplyCache {
    pub(super) fn reply(&mut self, view: View<'_>, query: ClusterQuery<'_>, version: Version) -> Blob {
        let make = || {
            let mut bytes = Vec::new();
            view.write(query, &mut Writer::new(&mut bytes, version));
            Blob::from(bytes)
        };
        let query = match query {
            ClusterQuery::Slots => ClusterQuery::Slots,
            ClusterQuery::Shards => ClusterQuery::Shards,
            ClusterQuery::Nodes => ClusterQuery::Nodes,
            ClusterQuery::Info | ClusterQuery::MyId | ClusterQuery::MyShardId | ClusterQuery::Replicas(_) => {
                return make();
            }
        };
        if self.epoch != view.placement.epoch() {
            *self = Self { epoch: view.placement.epoch(), replies: Vec::new() };
        }
        let key = ReplyKey {
            query,
            version,
            port: view.client.port,
            is_tls: view.client.tls.is_some(),
            own_host: view.own_host(),
        };
        if let Some((_, reply)) = self.replies.iter().find(|(known, _)| *known == key) {
            return reply.clone();
        }
        if self.replies.len() == REPLIES_MAX {
            self.replies.remove(0);
        }
        let reply = make();
        self.replies.push((key, reply.clone()));
        reply
    }
}

fn listed_node(id: String, (host, port): (String, u16)) -> ListedNode {
    let link_port = port.checked_add(LINK_PORT_OFFSET).unwrap_or(0);
    ListedNode { id, host, port, link_port, ..ListedNode::default() }
}

/// Returns the stable 40-digit hexadecimal ID of a core, or of a whole node if `core` is [`SHARED`].
fn id(node: u16, core: u16) -> String {
    id_of(&[node.to_le_bytes(), core.to_le_bytes()].concat())
}

/// Returns the host and the port of another static node, or `None` if its RESP port is unknown. `tls` is present for a TLS client.
pub(super) fn static_address(nodes: &[Node], node: NodeId, tls: Option<&TlsSetup>) -> Option<(String, u16)> {
    let index = usize::from(node.0);
    let Node { frame, resp, .. } = nodes.get(index)?;
    let port = tls.and_then(|tls| tls.nodes.get(index)?.port).or(resp.map(|at| at.port()))?;
    let name = tls.and_then(|tls| tls.node_host(index));
    Some((name.map_or_else(|| host_text(resp.unwrap_or(*frame).ip()), str::to_owned), port))
}

/// Formats an address for clients. A wildcard becomes an empty string, which clients interpret as the host that they are connected to.
fn host_text(ip: IpAddr) -> String {
    if ip.is_unspecified() { String::new() } else { ip.to_string() }
}

impl View<'_> {
    fn write(self, query: ClusterQuery<'_>, into: &mut Writer<'_>) {
        let nodes = match query {
            ClusterQuery::MyId | ClusterQuery::MyShardId => Vec::new(),
            ClusterQuery::Info | ClusterQuery::Nodes => self.listed(),
            ClusterQuery::Slots | ClusterQuery::Shards | ClusterQuery::Replicas(_) => {
                self.owners(self.names_cores())
            }
        };
        let listing = Listing {
            nodes,
            own_id: self.own_id(),
            own_shard_id: self.own_id(),
            epoch: self.placement.epoch(),
            is_tls: self.client.tls.is_some(),
        };
        listing.write(query, into);
    }

    fn names_cores(&self) -> bool {
        self.config.network.announce == Announce::Cores && !self.config.network.core_ports.is_empty()
    }

    /// The id of the node that this connection is connected to.
    fn own_id(&self) -> String {
        let core = self.client.port.filter(|_| self.names_cores()).map_or(SHARED, |store| store.0);
        id(self.shard.node.0, core)
    }

    /// Returns the address at which clients reach a core of any node, and the core number to pass to `id`. Returns `None` if the node's
    /// RESP port is unknown.
    fn address(&self, (node, core): Member, names_cores: bool) -> Option<((String, u16), u16)> {
        if node != self.shard.node {
            return static_address(&self.config.nodes, node, self.client.tls).map(|at| (at, SHARED));
        }
        match self.config.network.core_ports.get(core.index()) {
            // A core's port accepts TLS whenever the node does.
            Some(at) if names_cores => Some((self.own_address(*at), core.0)),
            Some(_) | None => self.shared_address().map(|at| (at, SHARED)),
        }
    }

    fn shared_address(&self) -> Option<(String, u16)> {
        let (host, port) = self.own_address(self.config.network.resp?);
        Some((host, self.client.tls.and_then(|tls| tls.announced.port).unwrap_or(port)))
    }

    fn own_address(&self, listener: SocketAddr) -> (String, u16) {
        (self.own_host().unwrap_or_else(|| host_text(listener.ip())), listener.port())
    }

    /// Returns the host name or IP address that replaces the listener's address when a reply describes this node.
    fn own_host(&self) -> Option<String> {
        // The host name from the TLS handshake is used only if there is a single node. With several nodes, that name may resolve to any of
        // them.
        let requested = self.client.server_name.filter(|_| self.config.nodes.len() <= 1);
        let announced = self.client.tls.and_then(|tls| tls.announced.host.clone());
        announced
            .or_else(|| self.config.network.announce_ip.map(host_text))
            .or_else(|| requested.map(str::to_owned))
            .or_else(|| self.client.host.map(host_text))
    }

    /// Returns the nodes of CLUSTER NODES, which always include the node that the client is connected to.
    fn listed(&self) -> Vec<ListedNode> {
        let lists_cores = self.names_cores() && (self.client.port.is_some() || self.config.nodes.len() <= 1);
        let owners = self.owners(lists_cores);
        let own_id = self.own_id();
        let shared = self.shared_address().filter(|_| owners.iter().all(|owner| owner.id != own_id));
        let shared =
            shared.map(|at| ListedNode { master: Some(id(self.shard.node.0, 0)), ..listed_node(own_id, at) });
        shared.into_iter().chain(owners).collect()
    }

    /// Returns the owners of slots. If `names_cores` is true, each core of this node is a separate owner. Otherwise the whole node is one
    /// owner.
    fn owners(&self, names_cores: bool) -> Vec<ListedNode> {
        let mut owners: Vec<ListedNode> = Vec::new();
        // The index in `owners` of each node and core, so that the owner of a range is found without comparing ids.
        let mut positions: Vec<(Member, Option<usize>)> = Vec::new();
        for member in self.placement.members() {
            let position = self.address(*member, names_cores).map(|(at, core)| {
                let id = id(member.0.0, core);
                owners.iter().position(|owner| owner.id == id).unwrap_or_else(|| {
                    owners.push(listed_node(id, at));
                    owners.len() - 1
                })
            });
            positions.push((*member, position));
        }
        for (first, last, member) in self.placement.ranges() {
            let position = positions.binary_search_by_key(&member, |(member, _)| *member);
            let Some(owner) = position.ok().and_then(|position| positions[position].1) else { continue };
            push_range(&mut owners[owner].ranges, first, last);
        }
        owners
    }
}

#[cfg(test)]
mod tests;
