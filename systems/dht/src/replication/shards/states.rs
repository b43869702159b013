//! Tracks the leaders and the reachable members of all shards. A leader collects this information from its links to the other shards, and
//! relays each change to its followers.

use super::ShardEvent;
use super::mesh::Contacts;
use super::protocol::{Identity, Relay};
use crate::membership::view::{MemberView, Standing};
use crate::message::DhtContext;
use crate::replication::Replica;
use crate::replication::protocol::RELAY;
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
pub(super) struct States {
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
    followers: BTreeMap<ConnId, Arc<Topology>>,
}

impl States {
    pub(super) fn forget_followers(&mut self) {
        self.followers.clear();
    }
}

impl Replica {
    pub(super) fn identity(&self) -> Option<Identity> {
        let shard = self.shards.own?;
        Some(Identity {
            shard,
            name: self.shards.map.as_ref()?.name_of(shard).to_owned(),
            is_leader: self.shards.leads_in.is_some(),
            state: self.shards.states.current.get(&shard)?.clone(),
            options: self
                .effective_options
                .iter()
                .filter(|(name, _)| SHARED_OPTIONS.contains(&name.as_str()))
                .cloned()
                .collect(),
        })
    }

    pub(super) fn own_state(&self) -> ShardState {
        let view = &self.published;
        ShardState {
            generation: self.shards.generation,
            group: view.cluster,
            term: view.term,
            leader: view.reachable_leader().map(|leader| leader.node),
            members: view.members.iter().map(|member| self.describe_member(member)).collect(),
            unreachable: view
                .members
                .iter()
                .filter(|member| !member.is_reachable)
                .map(|member| member.node)
                .collect(),
        }
    }

    fn describe_member(&self, member: &MemberView) -> ShardMember {
        let MemberView { node, disk, .. } = *member;
        let endpoint = member.endpoint.clone();
        let is_voter = member.standing == Standing::Voter;
        let cluster_client_port = if node == self.me() {
            self.config.cluster_client_port.map(|at| at.port())
        } else if let Some(status) = self.links.status_of(node) {
            status.cluster_client_port()
        } else if let Some(known) = self.last_description(disk) {
            return ShardMember { node, endpoint, is_voter, ..known.clone() };
        } else {
            None
        };
        let tls_address = member.tls_address.clone();
        ShardMember {
            node,
            disk,
            endpoint,
            tls_address,
            cluster_client_port,
            is_plain: member.is_plain,
            is_voter,
        }
    }

    fn last_description(&self, disk: u64) -> Option<&ShardMember> {
        let shard = self.shards.map.as_ref()?.shard(self.shards.own?)?;
        shard.members.iter().find(|member| member.disk == disk)
    }

    /// Returns the number of ticks for which this node has been looking for the leader of a shard.
    pub(super) fn ticks_without_leader(&self, shard: ShardId) -> u64 {
        self.shards.states.missing_since.get(&shard).map_or(0, |since| self.shards.ticks - since)
    }

    pub(super) fn update_states(&mut self, own_state: ShardState, contacts: &Contacts) {
        let Some(map) = self.shards.map.clone() else { return };
        let mut current = ShardStates::new();
        let mut missing_since = BTreeMap::new();
        for shard in map.shards.iter().filter(|shard| Some(shard.id) != self.shards.own) {
            let contact =
                contacts.get(&shard.id).and_then(|conn| self.shards.mesh.links[conn].identity(&map));
            if self.contacts_shards() && contact.is_none_or(|contact| !contact.is_leader) {
                missing_since.insert(shard.id, self.shards.ticks - self.ticks_without_leader(shard.id));
            }
            current.insert(shard.id, self.state_of(shard, contact));
        }
        current.extend(self.shards.own.map(|own| (own, Arc::new(own_state))));
        let states = &mut self.shards.states;
        states.relayed.retain(|id, _| *id > map.last_shard || current.contains_key(id));
        states.missing_since = missing_since;
        states.current = current;
        let published = states.published.as_deref();
        if let Some(own) = self.shards.own
            && published.is_none_or(|old| old.map != map || old.states != states.current)
        {
            let topology = Arc::new(Topology::new(own, map, states.current.clone(), published));
            states.published = Some(topology.clone());
            self.shards.events.push_back(ShardEvent::Topology(topology));
        }
    }

    fn state_of(&self, shard: &Shard, contact: Option<&Identity>) -> Arc<ShardState> {
        let states = &self.shards.states;
        let reported = match contact {
            _ if !self.contacts_shards() => {
                states.relayed.get(&shard.id).filter(|_| states.relayed_in == self.group.term())
            }
            contact => contact.map(|contact| &contact.state),
        };
        match (reported, states.current.get(&shard.id)) {
            (Some(state), _) => state.clone(),
            (None, Some(last)) if self.ticks_without_leader(shard.id) < GRACE_TICKS => last.clone(),
            (None, Some(last)) => Arc::new(ShardState::clone(last).disconnected()),
            (None, None) => Arc::new(ShardState::unknown(shard)),
        }
    }

    pub(super) fn inform_followers(&mut self, cx: &mut impl DhtContext) {
        let (Some(placement), Some(topology)) =
            (self.shards.placement(), self.shards.states.published.clone())
        else {
            return;
        };
        let informed = core::mem::take(&mut self.shards.states.followers);
        for node in self.shards.member_names.keys() {
            let Some(conn) = self.links.to(*node) else { continue };
            self.shards.states.followers.insert(conn, topology.clone());
            let known = informed.get(&conn);
            if known.is_some_and(|known| Arc::ptr_eq(known, &topology)) {
                continue;
            }
            let needs_map = known.is_none_or(|known| {
                known.map.epoch < placement.map.epoch
                    && self.group.needing_snapshots().contains(&NodeId(*node))
            });
            let changed = topology.states.iter().filter(|(id, state)| {
                **id != topology.own && known.is_none_or(|known| known.states.get(id) != Some(state))
            });
            let relay = Relay {
                term: self.group.term(),
                placement: needs_map.then(|| placement.clone()),
                states: changed.map(|(id, state)| (*id, state.clone())).collect(),
            };
            if needs_map || !relay.states.is_empty() {
                self.links.peers.send(conn, &[&[RELAY], &archive::encode(&relay)], cx);
            }
        }
    }

    pub(in crate::replication) fn on_relay(&mut self, conn: ConnId, bytes: &[u8], cx: &mut impl DhtContext) {
        let Some(relay) = self.links.node_of(conn).and_then(|_| archive::decode::<Relay>(bytes)) else {
            return self.close_link(conn, cx);
        };
        if relay.term >= self.shards.states.relayed_in {
            self.shards.states.relayed_in = relay.term;
            self.shards.states.relayed.extend(relay.states);
            relay.placement.into_iter().for_each(|placement| self.adopt_placement(placement, cx));
            self.wake_shards();
        }
    }
}
