//! Tracks the leaders and the reachable members of all shards. A leader collects this information from its links to the other shards, and
//! relays each change to its followers.

use super::mesh::Contacts;
use super::protocol::{Identity, Relay};
use super::{Awareness, Maps, Mesh, Role};
use crate::config::replication::Replication;
use crate::membership::view::{MemberView, Standing, View};
use crate::message::DhtContext;
use crate::replication::protocol::RELAY;
use crate::replication::{Links, Raft};
use crate::shard_map::topology::{ShardState, ShardStates, Topology};
use crate::shard_map::{Shard, ShardMember};
use dht_data::protocol::archive;
use dht_data::sharding::ShardId;
use machine::{ConnId, NodeId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// When this node has no link to a shard, it keeps using the shard's last known state for this many ticks (of 100 ms), which is long enough
/// to dial the shard's members. After that, the shard counts as disconnected.
const GRACE_TICKS: u64 = 8;
/// The options that affect which keys a shard accepts, or how it treats them.
const SHARED_OPTIONS: [&str; 7] = [
    "databases",
    "max-value",
    "maxmemory",
    "maxmemory-policy",
    "job-queues",
    "notify-keyspace-events",
    "authentication",
];

#[derive(Debug, Default)]
pub(in crate::replication) struct States {
    /// This node's values of the `SHARED_OPTIONS`.
    options: Vec<(String, String)>,
    /// The state of each shard in the map.
    pub(super) current: ShardStates,
    /// The states that this node's leader has relayed, and that leader's term.
    relayed: ShardStates,
    relayed_in: u64,
    /// For each shard whose leader this node is looking for, the tick at which the search began.
    missing_since: BTreeMap<ShardId, u64>,
    /// The topology that was last sent to the cores.
    published: Option<Arc<Topology>>,
    /// The topology that was last relayed over each link to a follower.
    pub(super) followers: BTreeMap<ConnId, Arc<Topology>>,
}

impl States {
    pub(crate) fn set_options(&mut self, effective: &[(String, String)]) {
        self.options =
            effective.iter().filter(|(name, _)| SHARED_OPTIONS.contains(&name.as_str())).cloned().collect();
    }

    pub(super) fn identity(&self, is_leader: bool, maps: &Maps) -> Option<Identity> {
        let shard = maps.own()?;
        Some(Identity {
            shard,
            name: maps.newest()?.name_of(shard).to_owned(),
            is_leader,
            state: self.current.get(&shard)?.clone(),
            options: self.options.clone(),
        })
    }

    /// Returns the number of ticks for which this node has been looking for the leader of a shard.
    pub(super) fn ticks_without_leader(&self, shard: ShardId, role: &Role) -> u64 {
        self.missing_since.get(&shard).map_or(0, |since| role.now() - since)
    }

    /// Updates the states of all shards, and returns the topology if it has changed.
    pub(super) fn update(
        &mut self,
        own_state: ShardState,
        contacts: &Contacts,
        maps: &Maps,
        mesh: &Mesh,
        role: &Role,
        raft: &Raft,
    ) -> Option<Arc<Topology>> {
        let map = maps.newest()?.clone();
        let mut current = ShardStates::new();
        let mut missing_since = BTreeMap::new();
        for shard in map.shards.iter().filter(|shard| Some(shard.id) != maps.own()) {
            let contact = contacts.get(&shard.id).and_then(|conn| mesh.identity_on(*conn, &map));
            if role.contacts_shards(raft) && contact.is_none_or(|contact| !contact.is_leader) {
                missing_since.insert(shard.id, role.now() - self.ticks_without_leader(shard.id, role));
            }
            current.insert(shard.id, self.state_of(shard, contact, role, raft));
        }
        current.extend(maps.own().map(|own| (own, Arc::new(own_state))));
        self.relayed.retain(|id, _| *id > map.last_shard || current.contains_key(id));
        self.missing_since = missing_since;
        self.current = current;
        let published = self.published.as_deref();
        if let Some(own) = maps.own()
            && published.is_none_or(|old| old.map != map || old.states != self.current)
        {
            let topology = Arc::new(Topology::new(own, map, self.current.clone(), published));
            self.published = Some(topology.clone());
            return Some(topology);
        }
        None
    }

    fn state_of(
        &self,
        shard: &Shard,
        contact: Option<&Identity>,
        role: &Role,
        raft: &Raft,
    ) -> Arc<ShardState> {
        let reported = match contact {
            _ if !role.contacts_shards(raft) => {
                self.relayed.get(&shard.id).filter(|_| self.relayed_in == raft.group.term())
            }
            contact => contact.map(|contact| &contact.state),
        };
        match (reported, self.current.get(&shard.id)) {
            (Some(state), _) => state.clone(),
            (None, Some(last)) if self.ticks_without_leader(shard.id, role) < GRACE_TICKS => last.clone(),
            (None, Some(last)) => Arc::new(ShardState::clone(last).disconnected()),
            (None, None) => Arc::new(ShardState::unknown(shard)),
        }
    }

    pub(super) fn inform_followers(
        &mut self,
        maps: &Maps,
        awareness: &Awareness,
        raft: &Raft,
        links: &mut Links,
        cx: &mut impl DhtContext,
    ) {
        let (Some(placement), Some(topology)) = (maps.placement(), self.published.clone()) else {
            return;
        };
        let informed = core::mem::take(&mut self.followers);
        for node in awareness.names.keys() {
            let Some(conn) = links.to(*node) else { continue };
            self.followers.insert(conn, topology.clone());
            let known = informed.get(&conn);
            if known.is_some_and(|known| Arc::ptr_eq(known, &topology)) {
                continue;
            }
            let needs_map = known.is_none_or(|known| {
                known.map.epoch < placement.map.epoch
                    && raft.group.needing_snapshots().contains(&NodeId(*node))
            });
            let changed = topology.states.iter().filter(|(id, state)| {
                **id != topology.own && known.is_none_or(|known| known.states.get(id) != Some(state))
            });
            let relay = Relay {
                term: raft.group.term(),
                placement: needs_map.then(|| placement.clone()),
                states: changed.map(|(id, state)| (*id, state.clone())).collect(),
            };
            if needs_map || !relay.states.is_empty() {
                links.peers.send(conn, &[&[RELAY], &archive::encode(&relay)], cx);
            }
        }
    }

    /// Records the states that a leader has relayed. Returns false if a later leader has already relayed states.
    pub(crate) fn on_relay(&mut self, term: u64, states: Vec<(ShardId, Arc<ShardState>)>) -> bool {
        let is_current = term >= self.relayed_in;
        if is_current {
            self.relayed_in = term;
            self.relayed.extend(states);
        }
        is_current
    }
}

/// Describes this node's shard to the other shards.
pub(super) fn own_state(view: &View, config: &Replication, maps: &Maps, links: &Links) -> ShardState {
    let describe = |member| describe_member(member, view.node, config, maps, links);
    let unreachable = view.members.iter().filter(|member| !member.is_reachable);
    ShardState {
        generation: maps.generation(),
        group: view.cluster,
        term: view.term,
        leader: view.reachable_leader().map(|leader| leader.node),
        members: view.members.iter().map(describe).collect(),
        unreachable: unreachable.map(|member| member.node).collect(),
    }
}

fn describe_member(
    member: &MemberView,
    me: u16,
    config: &Replication,
    maps: &Maps,
    links: &Links,
) -> ShardMember {
    let MemberView { node, disk, is_plain, .. } = *member;
    let endpoint = member.endpoint.clone();
    let is_voter = member.standing == Standing::Voter;
    let cluster_client_port = if node == me {
        config.cluster_client_port.map(|at| at.port())
    } else if let Some(status) = links.status_of(node) {
        status.cluster_client_port()
    } else if let Some(known) = last_description(disk, maps) {
        return ShardMember { node, endpoint, is_voter, ..known.clone() };
    } else {
        None
    };
    let tls_address = member.tls_address.clone();
    ShardMember { node, disk, endpoint, tls_address, cluster_client_port, is_plain, is_voter }
}

fn last_description(disk: u64, maps: &Maps) -> Option<&ShardMember> {
    let shard = maps.newest()?.shard(maps.own()?)?;
    shard.members.iter().find(|member| member.disk == disk)
}
