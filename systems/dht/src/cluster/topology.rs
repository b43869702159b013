//! CLUSTER SLOTS, SHARDS, NODES and INFO. Each core is presented as a separate node with its own port, so that cluster
//! clients connect directly to a key's owner and no request crosses cores.
//!
//! The shared port serves all of the node's keys without redirecting to a core. It owns no slots, but tools expect to
//! find the node that they are connected to in CLUSTER NODES, so that command lists the shared port to the clients that
//! use it. It appears as a replica of the first core, because tools add up the keys of all masters and would otherwise
//! count keys twice.
//!
//! Static nodes know only each other's shared ports. On those ports CLUSTER NODES lists whole nodes, so that all nodes
//! give the same answer.
//!
//! A node may have several addresses. Replies use the one that the client connected to, so that it can reach all cores.
//! A TLS client gets TLS ports, and host names where they are known, because it checks the certificate against the host.
//!
//! With several cores there are about 8,000 slot ranges, and clients request them whenever they connect. These replies
//! are therefore cached per placement epoch and address.

use crate::commands::server_command::ClusterQuery;
use crate::config::nodes::Node;
use crate::config::tls::TlsSetup;
use crate::config::{Announce, Config};
use crate::protocol::reply::write_field;
use core::fmt::Write as _;
use machine::{Blob, NodeId, ShardInfo};
use state::hash::hash64;
use state::{Member, Placement, Slot};
use std::net::{IpAddr, SocketAddr};
use wire::resp::{Version, Writer};

/// The hash seeds for the three parts of a node ID. They must never change, because clients remember IDs.
const ID_SEEDS: [u64; 3] = [11, 12, 13];

/// The length of a node ID, in characters.
const ID_LENGTH: usize = 40;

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
    pub(crate) is_at_core_port: bool,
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
    is_at_core_port: bool,
    is_tls: bool,
    own_host: Option<String>,
}

/// The number of cached replies, each of about 1 MiB, or 3 MiB with the longest host name. This covers all variants for one
/// address. The oldest is evicted first.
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
            ClusterQuery::Info | ClusterQuery::MyId | ClusterQuery::Replicas(_) => return make(),
        };
        if self.epoch != view.placement.epoch() {
            *self = Self { epoch: view.placement.epoch(), replies: Vec::new() };
        }
        let key = ReplyKey {
            query,
            version,
            is_at_core_port: view.client.is_at_core_port,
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

/// A node of the cluster as clients see it.
struct Owner {
    id: String,
    host: String,
    port: u16,
    ranges: Vec<(Slot, Slot)>,
    is_self: bool,
}

/// Returns the stable 40-digit hexadecimal ID of a core, or of a whole node if `core` is [`SHARED`].
fn id(node: u16, core: u16) -> String {
    let name = [node.to_le_bytes(), core.to_le_bytes()].concat();
    let mut digits: String = ID_SEEDS.iter().map(|seed| format!("{:016x}", hash64(&name, *seed))).collect();
    digits.truncate(ID_LENGTH);
    digits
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
        match query {
            ClusterQuery::Info => into.verbatim(*b"txt", self.info().as_bytes()),
            ClusterQuery::MyId => into.bulk(self.own_id().as_bytes()),
            ClusterQuery::Slots => self.slots(into),
            ClusterQuery::Shards => self.shards(into),
            ClusterQuery::Nodes => into.verbatim(*b"txt", self.nodes().as_bytes()),
            ClusterQuery::Replicas(id) => {
                let is_known = self.owners().iter().any(|owner| owner.id.as_bytes() == id);
                if is_known {
                    return into.array(0);
                }
                let shown = String::from_utf8_lossy(&id[..id.len().min(ID_LENGTH)]);
                into.error(format!("ERR Unknown node {shown}"));
            }
        }
    }

    fn names_cores(&self) -> bool {
        self.config.announce == Announce::Cores && !self.config.core_ports.is_empty()
    }

    /// The id of the node that this connection is connected to.
    fn own_id(&self) -> String {
        let core = if self.names_cores() && self.client.is_at_core_port { self.shard.core.0 } else { SHARED };
        id(self.shard.node.0, core)
    }

    /// Returns a member's address and the core number for its ID, or `None` if the node's RESP port is unknown.
    fn address(&self, (node, core): Member, names_cores: bool) -> Option<((String, u16), u16)> {
        if node != self.shard.node {
            return static_address(&self.config.nodes, node, self.client.tls).map(|at| (at, SHARED));
        }
        match self.config.core_ports.get(core.index()) {
            // A core's port accepts TLS whenever the node does.
            Some(at) if names_cores => Some((self.own_address(*at), core.0)),
            Some(_) | None => self.shared_address().map(|at| (at, SHARED)),
        }
    }

    fn shared_address(&self) -> Option<(String, u16)> {
        let (host, port) = self.own_address(self.config.resp?);
        Some((host, self.client.tls.and_then(|tls| tls.announced.port).unwrap_or(port)))
    }

    fn own_address(&self, listener: SocketAddr) -> (String, u16) {
        (self.own_host().unwrap_or_else(|| host_text(listener.ip())), listener.port())
    }

    /// Returns the host name or IP address that replaces the listener's address when a reply describes this node.
    fn own_host(&self) -> Option<String> {
        // With several nodes, the requested name may resolve to any of them.
        let requested = self.client.server_name.filter(|_| self.config.nodes.len() <= 1);
        let announced = self.client.tls.and_then(|tls| tls.announced.host.clone());
        announced
            .or_else(|| self.config.announce_ip.map(host_text))
            .or_else(|| requested.map(str::to_owned))
            .or_else(|| self.client.host.map(host_text))
    }

    fn owners(&self) -> Vec<Owner> {
        self.owners_as(self.names_cores())
    }

    /// Returns the lines of CLUSTER NODES: each node, and the id of its master if it is listed as a replica.
    fn listed(&self) -> Vec<(Owner, Option<String>)> {
        let lists_cores = self.names_cores() && (self.client.is_at_core_port || self.config.nodes.len() <= 1);
        let owners = self.owners_as(lists_cores);
        let shared = self.shared_address().filter(|_| !owners.iter().any(|owner| owner.is_self)).map(
            |(host, port)| {
                let node = self.shard.node.0;
                let shared = Owner { id: self.own_id(), host, port, ranges: Vec::new(), is_self: true };
                (shared, Some(id(node, 0)))
            },
        );
        shared.into_iter().chain(owners.into_iter().map(|owner| (owner, None))).collect()
    }

    /// Returns the owners of slots. If `names_cores` is true, each core of this node is a separate owner. Otherwise the whole node is one
    /// owner.
    fn owners_as(&self, names_cores: bool) -> Vec<Owner> {
        let own_id = self.own_id();
        let mut owners: Vec<Owner> = Vec::new();
        // The index in `owners` of each node and core, so that the owner of a range is found without comparing ids.
        let mut positions: Vec<(Member, Option<usize>)> = Vec::new();
        for member in self.placement.members() {
            let position = self.address(*member, names_cores).map(|((host, port), core)| {
                let id = id(member.0.0, core);
                owners.iter().position(|owner| owner.id == id).unwrap_or_else(|| {
                    let is_self = id == own_id;
                    owners.push(Owner { id, host, port, ranges: Vec::new(), is_self });
                    owners.len() - 1
                })
            });
            positions.push((*member, position));
        }
        for (first, last, member) in self.placement.ranges() {
            let position = positions.binary_search_by_key(&member, |(member, _)| *member);
            let Some(owner) = position.ok().and_then(|position| positions[position].1) else { continue };
            match owners[owner].ranges.last_mut() {
                Some((_, before)) if before.number() + 1 == first.number() => *before = last,
                _ => owners[owner].ranges.push((first, last)),
            }
        }
        owners
    }

    fn info(&self) -> String {
        let listed = self.listed();
        let slots = |(owner, _): &(Owner, _)| {
            owner.ranges.iter().map(|(first, last)| last.index() - first.index() + 1).sum::<usize>()
        };
        let assigned: usize = listed.iter().map(slots).sum();
        let state = if assigned == Slot::COUNT { "ok" } else { "fail" };
        let known = listed.len();
        let size = listed.iter().filter(|(owner, _)| !owner.ranges.is_empty()).count();
        let epoch = self.placement.epoch();
        format!(
            "cluster_state:{state}\r\ncluster_slots_assigned:{assigned}\r\ncluster_slots_ok:{assigned}\r\n\
             cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:{known}\r\ncluster_size:{size}\r\n\
             cluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\ncluster_stats_messages_sent:0\r\n\
             cluster_stats_messages_received:0\r\ntotal_cluster_links_buffer_limit_exceeded:0\r\n"
        )
    }

    fn slots(&self, into: &mut Writer<'_>) {
        let owners = self.owners();
        let mut ranges: Vec<(Slot, Slot, &Owner)> = owners
            .iter()
            .flat_map(|owner| owner.ranges.iter().map(move |(first, last)| (*first, *last, owner)))
            .collect();
        ranges.sort_unstable_by_key(|(first, ..)| *first);
        into.array(ranges.len());
        for (first, last, owner) in ranges {
            into.array(3);
            into.integer(i64::from(first.number()));
            into.integer(i64::from(last.number()));
            into.array(4);
            into.bulk(owner.host.as_bytes());
            into.integer(i64::from(owner.port));
            into.bulk(owner.id.as_bytes());
            into.map(0);
        }
    }

    fn shards(&self, into: &mut Writer<'_>) {
        let owners = self.owners();
        into.array(owners.len());
        for owner in &owners {
            into.map(2);
            into.bulk(b"slots");
            into.array(owner.ranges.len() * 2);
            for (first, last) in &owner.ranges {
                into.integer(i64::from(first.number()));
                into.integer(i64::from(last.number()));
            }
            into.bulk(b"nodes");
            into.array(1);
            let port_fields: &[&[u8]] =
                if self.client.tls.is_some() { &[b"port", b"tls-port"] } else { &[b"port"] };
            into.map(6 + port_fields.len());
            write_field(into, "id", &owner.id);
            for field in port_fields {
                into.bulk(field);
                into.integer(i64::from(owner.port));
            }
            write_field(into, "ip", &owner.host);
            write_field(into, "endpoint", &owner.host);
            write_field(into, "role", "master");
            into.bulk(b"replication-offset");
            into.integer(0);
            write_field(into, "health", "online");
        }
    }

    fn nodes(&self) -> String {
        let epoch = self.placement.epoch();
        let mut text = String::new();
        for (Owner { id, host, port, ranges, is_self }, master) in self.listed() {
            let myself = if is_self { "myself," } else { "" };
            let role = master.map_or_else(|| "master -".to_owned(), |master| format!("slave {master}"));
            let link = port.checked_add(LINK_PORT_OFFSET).unwrap_or(0);
            let _ = write!(text, "{id} {host}:{port}@{link} {myself}{role} 0 0 {epoch} connected");
            for (first, last) in ranges {
                let _ = match first == last {
                    true => write!(text, " {}", first.number()),
                    false => write!(text, " {}-{}", first.number(), last.number()),
                };
            }
            text.push('\n');
        }
        text
    }
}

#[cfg(test)]
mod tests;
