//! One core's routing table for the shards. It determines the node to which a request goes, and the addresses that cluster clients receive.

use super::listing::{ListedNode, Listing, id_of, push_range};
use super::topology::Client;
use crate::shard_map::ShardMember;
use crate::shard_map::topology::{ShardState, Topology};
use dht_data::protocol::errors::Error;
use dht_data::sharding::ShardId;
use machine::Instant;
use state::Slot;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Routes {
    pub(crate) topology: Arc<Topology>,
    pub(crate) own: ShardId,
    /// This node's *disk ID*, a random number that identifies a node by its data directory.
    pub(crate) own_disk: u64,
    pub(crate) coordinator: ShardId,
    /// Different slots may belong to different shards.
    pub(crate) is_split: bool,
    /// The shards that are known to have no reachable leader, and since when.
    leaderless: BTreeMap<ShardId, Instant>,
    /// Whether this node's shard has a leader. A node learns the state of other shards from its leader, so without a leader it does not
    /// know their state.
    is_informed: bool,
}

impl Routes {
    pub(crate) fn new(topology: Arc<Topology>, own_disk: u64, previous: Option<&Self>, now: Instant) -> Self {
        let own = topology.own;
        let is_informed = topology.state(own).is_some_and(|state| state.leader.is_some());
        let leaderless = topology
            .shards()
            .filter(|(shard, state)| state.leader().is_none() && (is_informed || shard.id == own))
            .map(|(shard, _)| {
                (shard.id, previous.and_then(|old| old.leaderless_since(shard.id)).unwrap_or(now))
            })
            .collect();
        let coordinator = topology.map.coordinator;
        let is_split = topology.map.is_partitioned();
        Self { topology, own, own_disk, coordinator, is_split, leaderless, is_informed }
    }

    #[inline]
    pub(crate) fn has_several_shards(&self) -> bool {
        self.topology.has_several_shards()
    }

    pub(crate) fn has_shard(&self, shard: ShardId) -> bool {
        self.topology.state(shard).is_some()
    }

    /// Whether this node's shard owns all slots.
    pub(crate) fn is_sole_owner(&self) -> bool {
        !self.is_split && self.topology.owner(Slot::default()) == self.own
    }

    /// Returns the shards that have slots or are receiving some.
    pub(crate) fn possible_owners(&self) -> impl Iterator<Item = ShardId> {
        let map = &self.topology.map;
        let target = map.current_move().map(|current| current.target);
        map.shards
            .iter()
            .filter(move |shard| !shard.slots.is_empty() || Some(shard.id) == target)
            .map(|shard| shard.id)
    }

    pub(crate) fn leaderless_since(&self, shard: ShardId) -> Option<Instant> {
        self.leaderless.get(&shard).copied()
    }

    pub(crate) fn leader(&self, shard: ShardId) -> Option<&ShardMember> {
        self.topology.state(shard).filter(|_| self.is_informed)?.leader()
    }

    /// Whether the node with this disk ID is known to lead a shard.
    pub(crate) fn is_leader(&self, shard: ShardId, disk: u64) -> bool {
        self.leader(shard).is_some_and(|leader| leader.disk == disk)
    }

    /// Whether the node with this disk ID leads a shard, or the shard's leader is unknown.
    pub(crate) fn may_lead(&self, shard: ShardId, disk: u64) -> bool {
        self.leader(shard).is_none_or(|leader| leader.disk == disk)
    }

    /// Whether the node with this disk ID is a reachable member of any shard.
    pub(crate) fn is_reachable(&self, disk: u64) -> bool {
        let has_node = |state: &ShardState| {
            state.members.iter().any(|node| node.disk == disk && state.is_reachable(node))
        };
        self.topology.shards().any(|(_, state)| has_node(state))
    }

    /// Returns the node to dial in an attempt to reach a shard. If this node cannot learn the leader, the members are tried in turn.
    pub(crate) fn candidate(&self, shard: ShardId, attempt: usize) -> Option<&ShardMember> {
        if self.is_informed || shard == self.own {
            return self.leader(shard);
        }
        let members = &self.topology.state(shard)?.members;
        members.get(attempt.checked_rem(members.len())?)
    }

    pub(crate) fn unavailable(&self, id: ShardId) -> Error {
        let name =
            self.topology.map.shards.iter().find(|shard| shard.id == id).map_or("", |shard| &shard.name);
        format!("CLUSTERDOWN this node cannot reach a leader of the shard '{name}', and has not executed the command").into()
    }

    /// Returns the error that redirects a client to a shard.
    pub(crate) fn moved(&self, slot: Slot, shard: ShardId, client: Client<'_>) -> Error {
        match self.topology.state(shard).and_then(master_of).filter(|node| node.disk != self.own_disk) {
            Some(node) => {
                let (host, port) = address(node, client);
                format!("MOVED {} {host}:{port}", slot.number()).into()
            }
            None => self.unavailable(shard),
        }
    }

    /// Describes the cluster. `owner` returns the shard of a slot.
    pub(crate) fn listing(&self, client: Client<'_>, owner: impl Fn(Slot) -> ShardId) -> Listing {
        let mut ranges: BTreeMap<ShardId, Vec<(Slot, Slot)>> = BTreeMap::new();
        Slot::all().for_each(|slot| push_range(ranges.entry(owner(slot)).or_default(), slot, slot));
        let mut nodes = Vec::new();
        for (shard, state) in self.topology.shards() {
            let Some(master) = master_of(state) else { continue };
            let listed = |node: &ShardMember| {
                let (host, port) = address(node, client);
                ListedNode {
                    id: node_id(node.disk),
                    host,
                    port,
                    link_port: node.endpoint.link_port,
                    master: Some(node_id(master.disk)),
                    ranges: Vec::new(),
                    offset: state.term,
                    has_failed: (self.is_informed || shard.id == self.own) && !state.is_reachable(node),
                }
            };
            nodes.push(ListedNode {
                master: None,
                ranges: ranges.remove(&shard.id).unwrap_or_default(),
                has_failed: self.leaderless.contains_key(&shard.id),
                ..listed(master)
            });
            nodes.extend(state.members.iter().filter(|node| node.disk != master.disk).map(listed));
        }
        Listing {
            nodes,
            own_id: node_id(self.own_disk),
            own_shard_id: id_of(&self.own.0.to_le_bytes()),
            epoch: self.topology.map.epoch,
            is_tls: client.tls.is_some(),
        }
    }
}

fn node_id(disk: u64) -> String {
    id_of(&disk.to_le_bytes())
}

/// Returns the node that clients are given as a shard's master. Clients need a master even while the shard has no leader, so in that case
/// another member is returned, preferably a reachable one.
fn master_of(state: &ShardState) -> Option<&ShardMember> {
    state.leader().or_else(|| state.members.iter().min_by_key(|node| !state.is_reachable(node)))
}

/// Returns the host and the port at which a cluster client reaches a node. If the node has a port for cluster clients, TLS clients get that
/// port too, because it accepts TLS whenever the node has TLS enabled.
fn address(node: &ShardMember, client: Client<'_>) -> (String, u16) {
    let tls = client.tls.map(|_| &node.tls_address);
    let host = tls.and_then(|tls| tls.host.clone());
    let port = node.cluster_client_port.or(tls.and_then(|tls| tls.port)).unwrap_or(node.endpoint.port);
    (host.unwrap_or_else(|| node.endpoint.host_for(client.host.map(|ip| (ip, port).into()))), port)
}
