//! CLUSTER SLOTS, SHARDS, NODES and INFO: each core is shown as a node of its own with its own port, so that cluster
//! clients ask the owner of a key directly and no request crosses cores.
//!
//! At the shared port every key is served and no client is redirected. It owns no slots; but tools look for the line of
//! the node that they are connected to. So there, and only there, CLUSTER NODES lists it too. It appears as a
//! replica of the first core, because its keys are those of the cores, and tools add up the keys of all masters.
//!
//! Static nodes know only each other's shared ports. There CLUSTER NODES lists whole nodes, so that all of them agree.
//!
//! A client is told the address by which it has reached this node, which may have several; so it can reach all cores.
//!
//! With several cores there are some 8,000 ranges of slots, and clients ask for them whenever they connect. So these
//! replies are made once for each epoch of the placement and each such address.

use crate::commands::server_command::ClusterQuery;
use crate::config::{Announce, Config};
use crate::protocol::reply::write_field;
use core::fmt::Write as _;
use machine::{Blob, ShardInfo};
use state::hash::hash64;
use state::{Member, Placement, Slot};
use std::net::{IpAddr, SocketAddr};
use wire::resp::{Version, Writer};

/// Seeds the three parts of an id. Clients remember ids, so these never change.
const ID_SEEDS: [u64; 3] = [11, 12, 13];

/// Characters of an id.
const ID_LENGTH: usize = 40;

/// Added to a port for that of the cluster bus, as in Redis.
const LINK_PORT_OFFSET: u16 = 10_000;

/// The number of the shared port, where a core would have its own.
const SHARED: u16 = u16::MAX;

/// The cluster as one connection sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct View<'a> {
    pub(super) placement: &'a Placement,
    pub(super) config: &'a Config,
    pub(super) shard: ShardInfo,
    pub(super) is_at_core_port: bool,
    /// The address of this node that the client has connected to, where it is known.
    pub(super) host: Option<IpAddr>,
}

/// What a reply depends on besides the placement: the query, the version of RESP, whether it came to a core's own port,
/// and to which address.
type ReplyKey = (ClusterQuery<'static>, Version, bool, Option<IpAddr>);

/// Replies that are kept, of up to 1 MiB each: all that one address has. The oldest gives way.
const REPLIES_MAX: usize = 12;

/// Replies that were made in this epoch.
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
        let key = (query, version, view.is_at_core_port, view.host);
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
    ip: String,
    port: u16,
    ranges: Vec<(Slot, Slot)>,
    is_self: bool,
}

/// The id of a core, or with [`SHARED`] of a whole node: 40 hexadecimal digits, always the same.
fn id(node: u16, core: u16) -> String {
    let name = [node.to_le_bytes(), core.to_le_bytes()].concat();
    let mut digits: String = ID_SEEDS.iter().map(|seed| format!("{:016x}", hash64(&name, *seed))).collect();
    digits.truncate(ID_LENGTH);
    digits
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
        let core = if self.names_cores() && self.is_at_core_port { self.shard.core.0 } else { SHARED };
        id(self.shard.node.0, core)
    }

    /// The address of a core, and its number in ids; None for a node whose port is not known.
    fn address(&self, (node, core): Member, names_cores: bool) -> Option<(SocketAddr, u16)> {
        if node != self.shard.node {
            let node = self.config.nodes.get(usize::from(node.0))?;
            return node.resp.map(|at| (at, SHARED));
        }
        match self.config.core_ports.get(core.index()) {
            Some(at) if names_cores => Some((*at, core.0)),
            Some(_) | None => self.config.resp.map(|at| (at, SHARED)),
        }
    }

    /// The IP address of a node for clients; an empty one means the host that they are connected to.
    fn ip(&self, node: u16, at: SocketAddr) -> String {
        let own = if node == self.shard.node.0 { self.config.announce_ip.or(self.host) } else { None };
        match own.unwrap_or(at.ip()) {
            ip if ip.is_unspecified() => String::new(),
            ip => ip.to_string(),
        }
    }

    fn owners(&self) -> Vec<Owner> {
        self.owners_as(self.names_cores())
    }

    /// Returns the lines of CLUSTER NODES: each node, and the id of its master if it is listed as a replica.
    fn listed(&self) -> Vec<(Owner, Option<String>)> {
        let lists_cores = self.names_cores() && (self.is_at_core_port || self.config.nodes.len() <= 1);
        let owners = self.owners_as(lists_cores);
        let shared = self.config.resp.filter(|_| !owners.iter().any(|owner| owner.is_self)).map(|at| {
            let node = self.shard.node.0;
            let ip = self.ip(node, at);
            let shared = Owner { id: self.own_id(), ip, port: at.port(), ranges: Vec::new(), is_self: true };
            (shared, Some(id(node, 0)))
        });
        shared.into_iter().chain(owners.into_iter().map(|owner| (owner, None))).collect()
    }

    /// Returns the owners of slots. This node is one owner, or with `names_cores` one for each core.
    fn owners_as(&self, names_cores: bool) -> Vec<Owner> {
        let own_id = self.own_id();
        let mut owners: Vec<Owner> = Vec::new();
        // By node and core, so that the owner of a range is found without comparing ids.
        let mut places: Vec<(Member, Option<usize>)> = Vec::new();
        for member in self.placement.members() {
            let place = self.address(*member, names_cores).map(|(at, core)| {
                let id = id(member.0.0, core);
                owners.iter().position(|owner| owner.id == id).unwrap_or_else(|| {
                    let (ip, is_self) = (self.ip(member.0.0, at), id == own_id);
                    owners.push(Owner { id, ip, port: at.port(), ranges: Vec::new(), is_self });
                    owners.len() - 1
                })
            });
            places.push((*member, place));
        }
        for (first, last, member) in self.placement.ranges() {
            let place = places.binary_search_by_key(&member, |(member, _)| *member);
            let Some(owner) = place.ok().and_then(|place| places[place].1) else { continue };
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
            into.bulk(owner.ip.as_bytes());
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
            into.map(7);
            write_field(into, "id", &owner.id);
            into.bulk(b"port");
            into.integer(i64::from(owner.port));
            write_field(into, "ip", &owner.ip);
            write_field(into, "endpoint", &owner.ip);
            write_field(into, "role", "master");
            into.bulk(b"replication-offset");
            into.integer(0);
            write_field(into, "health", "online");
        }
    }

    fn nodes(&self) -> String {
        let epoch = self.placement.epoch();
        let mut text = String::new();
        for (Owner { id, ip, port, ranges, is_self }, master) in self.listed() {
            let myself = if is_self { "myself," } else { "" };
            let role = master.map_or_else(|| "master -".to_owned(), |master| format!("slave {master}"));
            let link = port.checked_add(LINK_PORT_OFFSET).unwrap_or(0);
            let _ = write!(text, "{id} {ip}:{port}@{link} {myself}{role} 0 0 {epoch} connected");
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
