//! The formats of CLUSTER SLOTS, SHARDS, NODES, REPLICAS and INFO.

use core::fmt::Write as _;
use dht_data::commands::server_command::ClusterQuery;
use dht_data::protocol::errors::shown_up_to;
use dht_data::protocol::reply::write_field;
use state::Slot;
use state::hash::hash64;
use wire::resp::Writer;

/// The hash seeds for the three parts of an ID. They must never change, because clients remember IDs.
const ID_SEEDS: [u64; 3] = [11, 12, 13];
/// The length of an ID, in characters.
const ID_LENGTH: usize = 40;

/// Derives the hexadecimal ID of a node or a shard from a unique name.
pub(super) fn id_of(name: &[u8]) -> String {
    let mut digits: String = ID_SEEDS.iter().map(|seed| format!("{:016x}", hash64(name, *seed))).collect();
    digits.truncate(ID_LENGTH);
    digits
}

/// A node as cluster clients see it.
#[derive(Debug, Default)]
pub(super) struct ListedNode {
    pub(super) id: String,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) link_port: u16,
    /// The ID of the node's master, if the node is a replica.
    pub(super) master: Option<String>,
    /// The inclusive ranges of a master's slots.
    pub(super) ranges: Vec<(Slot, Slot)>,
    /// The replication offset. Some clients do not read from a replica whose offset is 0.
    pub(super) offset: u64,
    pub(super) has_failed: bool,
}

/// The cluster as one connection sees it.
#[derive(Debug)]
pub(crate) struct Listing {
    pub(super) nodes: Vec<ListedNode>,
    pub(super) own_id: String,
    pub(super) own_shard_id: String,
    pub(super) epoch: u64,
    pub(super) is_tls: bool,
}

impl Listing {
    pub(crate) fn write(&self, query: ClusterQuery<'_>, into: &mut Writer<'_>) {
        match query {
            ClusterQuery::Info => into.verbatim(*b"txt", self.info().as_bytes()),
            ClusterQuery::MyId => into.bulk(self.own_id.as_bytes()),
            ClusterQuery::MyShardId => into.bulk(self.own_shard_id.as_bytes()),
            ClusterQuery::Slots => self.write_slots(into),
            ClusterQuery::Shards => self.write_shards(into),
            ClusterQuery::Nodes => {
                let text: String = self.nodes.iter().map(|node| self.line(node) + "\n").collect();
                into.verbatim(*b"txt", text.as_bytes());
            }
            ClusterQuery::Replicas(id) => match self.nodes.iter().find(|node| node.id.as_bytes() == id) {
                None => into.error(format!("ERR Unknown node {}", shown_up_to(ID_LENGTH, id))),
                Some(node) if node.master.is_some() => into.error("ERR The specified node is not a master"),
                Some(master) => {
                    into.array(self.replicas_of(master).count());
                    self.replicas_of(master).for_each(|node| into.bulk(self.line(node).as_bytes()));
                }
            },
        }
    }

    fn masters(&self) -> impl Iterator<Item = &ListedNode> {
        self.nodes.iter().filter(|node| node.master.is_none())
    }

    fn replicas_of(&self, master: &ListedNode) -> impl Iterator<Item = &ListedNode> {
        self.nodes.iter().filter(|node| node.master.as_ref() == Some(&master.id))
    }

    /// Returns the text of CLUSTER INFO. As long as at least one slot is served, failed masters do not change the state from `ok`, because
    /// some clients refuse to connect to a cluster in any other state.
    fn info(&self) -> String {
        let slots = |node: &ListedNode| -> usize {
            node.ranges.iter().map(|(first, last)| last.index() - first.index() + 1).sum()
        };
        let assigned: usize = self.masters().map(slots).sum();
        let failed: usize = self.masters().filter(|node| node.has_failed).map(slots).sum();
        let served = assigned - failed;
        let state = if assigned == Slot::COUNT && served > 0 { "ok" } else { "fail" };
        let known = self.nodes.len();
        let size = self.masters().filter(|node| !node.ranges.is_empty()).count();
        let epoch = self.epoch;
        format!(
            "cluster_state:{state}\r\ncluster_slots_assigned:{assigned}\r\ncluster_slots_ok:{served}\r\n\
             cluster_slots_pfail:0\r\ncluster_slots_fail:{failed}\r\ncluster_known_nodes:{known}\r\ncluster_size:{size}\r\n\
             cluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\ncluster_stats_messages_sent:0\r\n\
             cluster_stats_messages_received:0\r\ntotal_cluster_links_buffer_limit_exceeded:0\r\n"
        )
    }

    /// Writes the reply to CLUSTER SLOTS. As in Redis, failed replicas are left out.
    fn write_slots(&self, into: &mut Writer<'_>) {
        let healthy_replicas = |master| self.replicas_of(master).filter(|node| !node.has_failed);
        let shards: Vec<Vec<&ListedNode>> = self
            .masters()
            .map(|master| [master].into_iter().chain(healthy_replicas(master)).collect())
            .collect();
        let mut ranges: Vec<_> = shards
            .iter()
            .flat_map(|nodes| nodes[0].ranges.iter().map(move |range| (*range, nodes)))
            .collect();
        ranges.sort_unstable_by_key(|(range, _)| *range);
        into.array(ranges.len());
        for (range, nodes) in ranges {
            into.array(2 + nodes.len());
            write_range(range, into);
            for node in nodes {
                into.array(4);
                into.bulk(node.host.as_bytes());
                into.integer(i64::from(node.port));
                into.bulk(node.id.as_bytes());
                into.map(0);
            }
        }
    }

    fn write_shards(&self, into: &mut Writer<'_>) {
        into.array(self.masters().count());
        for master in self.masters() {
            into.map(2);
            into.bulk(b"slots");
            into.array(master.ranges.len() * 2);
            master.ranges.iter().for_each(|range| write_range(*range, into));
            into.bulk(b"nodes");
            into.array(1 + self.replicas_of(master).count());
            self.write_node(master, into);
            self.replicas_of(master).for_each(|node| self.write_node(node, into));
        }
    }

    fn write_node(&self, node: &ListedNode, into: &mut Writer<'_>) {
        let port_fields: &[&[u8]] = if self.is_tls { &[b"port", b"tls-port"] } else { &[b"port"] };
        into.map(6 + port_fields.len());
        write_field(into, "id", &node.id);
        for field in port_fields {
            into.bulk(field);
            into.integer(i64::from(node.port));
        }
        write_field(into, "ip", &node.host);
        write_field(into, "endpoint", &node.host);
        write_field(into, "role", if node.master.is_some() { "replica" } else { "master" });
        into.bulk(b"replication-offset");
        into.integer(node.offset as i64);
        write_field(into, "health", if node.has_failed { "fail" } else { "online" });
    }

    /// Returns a node's line of CLUSTER NODES.
    fn line(&self, node: &ListedNode) -> String {
        let ListedNode { id, host, port, link_port, .. } = node;
        let myself = if *id == self.own_id { "myself," } else { "" };
        let (role, master) = node.master.as_deref().map_or(("master", "-"), |master| ("slave", master));
        let (failure, link) = if node.has_failed { (",fail", "disconnected") } else { ("", "connected") };
        let epoch = self.epoch;
        let mut line =
            format!("{id} {host}:{port}@{link_port} {myself}{role}{failure} {master} 0 0 {epoch} {link}");
        for (first, last) in &node.ranges {
            let _ = match first == last {
                true => write!(line, " {}", first.number()),
                false => write!(line, " {}-{}", first.number(), last.number()),
            };
        }
        line
    }
}

fn write_range((first, last): (Slot, Slot), into: &mut Writer<'_>) {
    into.integer(i64::from(first.number()));
    into.integer(i64::from(last.number()));
}

/// Appends a range to a sorted list of ranges. If the new range directly follows the last range in the list, the two are merged.
pub(super) fn push_range(ranges: &mut Vec<(Slot, Slot)>, first: Slot, last: Slot) {
    match ranges.last_mut() {
        Some((_, before)) if before.number() + 1 == first.number() => *before = last,
        _ => ranges.push((first, last)),
    }
}
