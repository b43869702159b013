//! Connects this node to the other shards of a sharded cluster. Here a shard is one Raft group, which owns some of the slots. This file
//! holds the node's state, and routes the messages from other shards.
//!
//! Event handlers only record what has been learned and mark the state as stale. [`Replica::refresh_shards`] then derives the rest: which
//! nodes to dial, which links connect two leaders, and the topology for the cores.

mod awareness;
mod coordinator;
mod founding;
mod maps;
mod mesh;
mod planning;
pub(crate) mod protocol;
mod requests;
mod states;

use super::Replica;
use crate::log::replicated::Placement;
use crate::message::DhtContext;
use crate::node_config::replication::Replication;
use crate::replication::joining::RESOLVE_TICKS;
use crate::shard_map::ShardMap;
use crate::shard_map::topology::Topology;
use awareness::Awareness;
use coordinator::Coordination;
use dht_data::commands::server_command::Query;
use dht_data::protocol::archive;
use dht_data::sharding::ShardId;
use founding::Search;
use machine::{ConnId, Input};
use mesh::Mesh;
use protocol::{Channel, LeaderMessage, NodeMessage};
use requests::Requests;
use states::States;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A follower normally learns about the other shards from its leader. After this many ticks (of 100 ms) without a leader, the follower
/// contacts the other shards itself.
const LEADERLESS_TICKS: u64 = 10;

/// An event that the service of core 0 must handle. The service takes all events in every turn.
#[derive(Debug)]
pub(crate) enum ShardEvent {
    /// The cores need this new topology.
    Topology(Arc<Topology>),
    /// This node, which leads its own shard, has a link to the leader of the given shard. Messages arrive in order and without gaps until
    /// `Down`.
    Up(ShardId),
    /// The link was lost, or one of the two leaders has changed.
    Down(ShardId),
    /// A link accepts more output.
    Writable,
    Message {
        from: ShardId,
        channel: Channel,
        bytes: Vec<u8>,
    },
    /// Either this node has just become the leader, or it is the leader and its Raft group has committed a newer shard map.
    MapStored,
    /// The service must send this query to all cores, and pass the total to [`Replica::report_count`].
    Count {
        number: u64,
        query: Query,
    },
}

#[derive(Debug)]
pub(super) struct Shards {
    /// This node's shard. A new member learns it from its leader.
    own: Option<ShardId>,
    /// The generation of this node's Raft group. It grows whenever `dht cluster recover` replaces the group.
    generation: u64,
    /// The newest shard map that this node knows. The coordinator, which is the shard that decides changes to the map, has committed this
    /// map, but this node's log may not have it yet.
    map: Option<Arc<ShardMap>>,
    /// The tick until which this node waits for a map that it has requested.
    awaits_map_until: u64,
    /// The log has committed a map that has not been reported to the service.
    has_stored_map: bool,
    /// The `--shard` of each member whose last status showed that it supports shards. The name is empty if the member has no `--shard`.
    member_names: BTreeMap<u16, String>,
    /// The term in which this node acts as its shard's leader towards other shards.
    leads_in: Option<u64>,
    /// If this node's shard has been removed, the tick at which the node stops, and the error message that it then reports.
    removal: Option<(u64, String)>,
    awareness: Awareness,
    mesh: Mesh,
    states: States,
    search: Search,
    coordination: Coordination,
    requests: Requests,
    events: VecDeque<ShardEvent>,
    ticks: u64,
    leaderless_ticks: u64,
    pub(super) is_stale: bool,
}

impl Shards {
    pub(super) fn new(config: &Replication) -> Self {
        Self {
            own: None,
            generation: 0,
            map: None,
            awaits_map_until: 0,
            has_stored_map: false,
            member_names: BTreeMap::new(),
            leads_in: None,
            removal: None,
            awareness: Awareness::default(),
            mesh: Mesh::new(config),
            states: States::default(),
            search: Search::default(),
            coordination: Coordination::default(),
            requests: Requests::default(),
            events: VecDeque::new(),
            ticks: 0,
            leaderless_ticks: 0,
            is_stale: true,
        }
    }

    pub(super) fn owns(&self, conn: ConnId) -> bool {
        self.mesh.peers.owns(conn)
    }

    /// Whether another turn must follow at once.
    pub(super) fn has_work(&self) -> bool {
        self.is_stale || !self.events.is_empty()
    }

    /// Whether the cluster has ever had a second shard.
    pub(super) fn has_grown(&self) -> bool {
        self.map.as_ref().is_some_and(|map| map.has_grown())
    }

    /// Whether this node has a shard map, or another shard expects a member at this node's address.
    pub(super) fn knows_a_cluster(&self) -> bool {
        self.map.is_some() || self.mesh.links.values().any(|link| link.greeting.expected.is_some())
    }

    /// Returns this node's shard with the newest map, unless the cluster has never stored a map.
    fn placement(&self) -> Option<Placement> {
        let map = self.map.clone().filter(|map| map.epoch > 0)?;
        Some(Placement { shard: self.own?, generation: self.generation, map })
    }
}

impl Replica {
    pub(crate) fn own_shard(&self) -> Option<ShardId> {
        self.shards.own
    }

    pub(crate) fn shard_generation(&self) -> u64 {
        self.shards.generation
    }

    #[inline]
    pub(crate) fn next_shard_event(&mut self) -> Option<ShardEvent> {
        let event = self.shards.events.pop_front()?;
        // A link becomes usable only after the service has taken its `Up` event. This keeps a message that was meant for an earlier link
        // from being sent on the new one.
        if let ShardEvent::Up(shard) = event
            && !self.shards.events.iter().any(|later| matches!(later, ShardEvent::Down(id) if *id == shard))
        {
            self.shards.mesh.announced.insert(shard);
        }
        Some(event)
    }

    /// Whether this node gets the states of other shards directly from those shards, instead of from its own leader.
    fn contacts_shards(&self) -> bool {
        self.shards.leads_in.is_some() || self.member_list().is_empty() || self.is_leaderless()
    }

    fn is_leaderless(&self) -> bool {
        self.shards.leaderless_ticks >= LEADERLESS_TICKS
    }

    /// Marks the derived state as stale, so that `refresh_shards` updates it at the end of this turn.
    fn wake_shards(&mut self) {
        self.has_work = true;
        self.shards.is_stale = true;
    }

    pub(super) fn tick_shards(&mut self, cx: &mut impl DhtContext) {
        // Use `reachable_leader` instead of `self.group.leader()`, because Raft never forgets the leader on a node that has not received
        // its first snapshot.
        let is_leaderless = self.published.reachable_leader().is_none() && !self.member_list().is_empty();
        self.shards.leaderless_ticks = if is_leaderless { self.shards.leaderless_ticks + 1 } else { 0 };
        self.shards.ticks += 1;
        self.shards.is_stale = true;
        for silent in self.shards.mesh.peers.tick(cx) {
            self.close_shard_link(silent, cx);
        }
        if self.shards.ticks.is_multiple_of(RESOLVE_TICKS) {
            self.close_misdirected_shard_links(cx);
        }
        self.repeat_map_version(cx);
        self.warn_of_unfinished_recovery();
        if let Some((_, why)) = self.shards.removal.take_if(|(at, _)| *at <= self.shards.ticks) {
            self.fail(&why, cx);
        }
    }

    #[inline]
    pub(super) fn refresh_shards(&mut self, cx: &mut impl DhtContext) {
        let leads_in = self.leadership.as_ref().and_then(|leadership| {
            let has_begun =
                self.shards.leads_in == Some(leadership.term) || leadership.is_settled(self.cores);
            (has_begun && !self.has_ended).then_some(leadership.term)
        });
        if core::mem::take(&mut self.shards.is_stale) || leads_in != self.shards.leads_in {
            self.derive_shard_state(leads_in, cx);
        }
    }

    fn derive_shard_state(&mut self, leads_in: Option<u64>, cx: &mut impl DhtContext) {
        let has_new_role = core::mem::replace(&mut self.shards.leads_in, leads_in) != leads_in;
        if has_new_role {
            self.close_leader_links(cx);
            self.shards.states.forget_followers();
            self.shards.coordination = Coordination::new(self.shards.ticks);
            self.refuse_requests(cx);
        }
        self.continue_search(cx);
        if self.has_ended {
            return;
        }
        let own_state = self.own_state();
        self.derive_first_map(&own_state);
        let contacts = self.best_contacts();
        self.update_states(own_state, &contacts);
        self.send_hellos(cx);
        self.link_leaders(&contacts, cx);
        self.dial_shards(&contacts, cx);
        self.request_newer_map(cx);
        if leads_in.is_some() {
            self.announce_stored_map(has_new_role);
            self.inform_followers(cx);
            self.store_newest_map(cx);
            self.send_progress(cx);
            self.serve_requests(cx);
            self.coordinate(cx);
        }
    }

    pub(super) fn on_shard_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        while let Some(event) = self.shards.mesh.peers.read(conn, input, cx) {
            match event {
                _ if self.has_ended => {}
                peers::Event::Up { .. } => self.on_shard_link_up(conn, cx),
                peers::Event::Message([kind, bytes @ ..]) => {
                    let outcome = self.on_shard_message(conn, *kind, bytes, cx);
                    if outcome.is_none() {
                        self.close_shard_link(conn, cx);
                    }
                }
                peers::Event::Refused { peer, why } => {
                    self.on_refused(&peer, &why, cx);
                    self.close_shard_link(conn, cx);
                }
                _ => {}
            }
        }
    }

    /// Returns `None` if the message is malformed.
    fn on_shard_message(
        &mut self,
        conn: ConnId,
        kind: u8,
        bytes: &[u8],
        cx: &mut impl DhtContext,
    ) -> Option<()> {
        if kind == protocol::NODE {
            self.on_node_message(conn, archive::decode(bytes)?, cx);
        } else if let Some(from) = self.sending_leader(conn, cx) {
            if kind == protocol::LEADER {
                self.on_leader_message(archive::decode(bytes)?);
            } else {
                let channel = Channel::of(kind)?;
                self.shards.events.push_back(ShardEvent::Message { from, channel, bytes: bytes.to_vec() });
            }
        }
        Some(())
    }

    fn on_node_message(&mut self, conn: ConnId, message: NodeMessage, cx: &mut impl DhtContext) {
        let Some(link) = self.shards.mesh.links.get_mut(&conn) else { return };
        match message {
            NodeMessage::Greeting(greeting) => self.on_greeting(conn, greeting, cx),
            NodeMessage::Hello(hello) => link.hello = *hello,
            NodeMessage::Version(version) => {
                link.version = Some(version);
                // Every leader sends the version of its map to every other leader. A refresh for each of these messages would be costly, so
                // the refresh is left to the next tick.
                if link.leader_of.is_some() {
                    return;
                }
            }
            NodeMessage::WantMap => return self.send_map(&[conn], cx),
            NodeMessage::Map(map) => self.on_map(conn, map, cx),
            NodeMessage::Refusal(why) => self.shards.search.refusal = Some(why),
        }
        self.wake_shards();
    }

    fn on_leader_message(&mut self, message: LeaderMessage) {
        match message {
            LeaderMessage::Progress(progress) => self.on_move_progress(progress),
            LeaderMessage::CountKeys { number, slots } => {
                self.shards.events.push_back(ShardEvent::Count { number, query: Query::CountKeys(slots) })
            }
            LeaderMessage::CountBytes { number, slots } => {
                self.shards.events.push_back(ShardEvent::Count { number, query: Query::CountBytes(slots) })
            }
            LeaderMessage::Count { number, count } => self.shards.requests.on_count(number, count),
        }
        self.wake_shards();
    }
}
