//! Connects this node to the other shards of a sharded cluster. Here a shard is one Raft group, which owns some of the slots. This file
//! holds the node's state, and routes the messages from other shards.
//!
//! Event handlers only record what has been learned and mark the state as stale. A [refresh] then derives the rest: which nodes to dial,
//! which links connect two leaders, and the topology for the cores.

mod awareness;
mod coordinator;
mod events;
pub(super) mod founding;
mod leaders;
mod maps;
mod mesh;
mod planning;
pub(crate) mod protocol;
mod refresh;
mod requests;
mod role;
mod states;

pub(crate) use events::ShardEvent;

use super::{Exit, RESOLVE_TICKS, Raft, Reporter, Seeds, Status};
use crate::config::replication::Replication;
use crate::log::replicated::Placement;
use crate::membership::view::View;
use crate::message::DhtContext;
use crate::shard_map::operation::MoveProgress;
use awareness::Awareness;
use coordinator::Coordination;
use dht_data::commands::server_command::Query;
use dht_data::protocol::archive;
use dht_data::sharding::ShardId;
use dht_data::sharding::request::ShardRequest;
use events::Events;
use founding::Search;
use leaders::Leaders;
use machine::{Address, ConnId, CoreId};
use maps::Maps;
use mesh::Mesh;
use protocol::{Channel, LeaderMessage, NodeMessage};
use requests::Requests;
use role::Role;
use states::States;

/// At this interval, in ticks of 100 ms, a leader checks whether the version of its map has changed, and if so sends the version to the
/// other leaders.
const VERSION_TICKS: u64 = 20;

#[derive(Debug)]
pub(crate) struct Shards {
    pub(super) role: Role,
    pub(crate) maps: Maps,
    pub(super) awareness: Awareness,
    pub(super) mesh: Mesh,
    pub(super) states: States,
    pub(super) search: Search,
    coordination: Coordination,
    requests: Requests,
    pub(super) events: Events,
}

/// The consequence of a message from another shard for the rest of this node.
pub(super) enum Received {
    Nothing,
    /// A node has answered on a new link. `host` is this node's address, as another node sees it.
    Answer {
        dialled: Option<Address>,
        is_this_node: bool,
        host: Option<String>,
    },
    Fatal(Exit),
}

impl Shards {
    /// `has_data` is true if the node has started with data.
    pub(super) fn new(config: &Replication, has_data: bool) -> Self {
        Self {
            role: Role::new(config.election_timeout),
            maps: Maps::new(config.shard.clone()),
            awareness: Awareness::new(config.shard.clone()),
            mesh: Mesh::new(config),
            states: States::default(),
            search: Search::new(has_data),
            coordination: Coordination::default(),
            requests: Requests::default(),
            events: Events::new(),
        }
    }

    #[inline]
    pub(crate) fn next_event(&mut self) -> Option<ShardEvent> {
        let event = self.events.queue.pop_front()?;
        // A link becomes usable only after the service has taken its `Up` event. This keeps a message that was meant for an earlier link
        // from being sent on the new one.
        if let ShardEvent::Up(shard) = event
            && !self.events.queue.iter().any(|later| matches!(later, ShardEvent::Down(id) if *id == shard))
        {
            self.mesh.announced.insert(shard);
        }
        Some(event)
    }

    /// Whether this node has a shard map, or another shard expects a member at this node's address.
    pub(super) fn knows_a_cluster(&self) -> bool {
        self.maps.newest().is_some() || self.mesh.expected_name().is_some()
    }

    /// Whether this node may join the group of the node that sent `status`, although that node is not in `--join`. That is allowed if this
    /// node has waited in vain for the nodes in `--join`, and has either no `--shard` or the same as the sender.
    pub(super) fn may_join_without_seeds(&self, status: &Status) -> bool {
        self.maps.newest().is_none()
            && self.role.now() >= peers::REDIAL_TICKS
            && self.maps.given_name().is_none_or(|name| status.shard_name() == name)
    }

    /// See [`Search::replace_lost_shard`].
    pub(super) fn replace_lost_shard(&self, raft: &Raft) -> Option<Result<(Placement, u64), String>> {
        self.search.replace_lost_shard(&self.maps, &self.mesh, &self.states, &self.role, raft)
    }

    /// Counts a tick, and returns the silent links, which the caller must close before `end_tick`.
    pub(super) fn begin_tick(&mut self, view: &View, raft: &Raft, cx: &mut impl DhtContext) -> Vec<ConnId> {
        // Use `reachable_leader` instead of the group's leader, because Raft never forgets the leader on a node that has not received its
        // first snapshot.
        self.role.tick(view.reachable_leader().is_none() && !raft.member_list().is_empty());
        self.events.is_stale = true;
        self.mesh.peers.tick(cx)
    }

    pub(super) fn end_tick(&mut self, reporter: &mut Reporter, cx: &mut impl DhtContext) -> Result<(), Exit> {
        let now = self.role.now();
        if now.is_multiple_of(RESOLVE_TICKS) {
            self.mesh.close_misdirected(&self.maps, &mut self.events, cx);
        }
        if now.is_multiple_of(VERSION_TICKS) {
            self.mesh.send_map_version(|_| true, &self.maps, cx);
        }
        if self.role.has_led_for(peers::REDIAL_TICKS) {
            let Self { maps, mesh, states, role, awareness, .. } = &*self;
            Leaders { maps, mesh, states, role, awareness }.warn_of_unfinished_recovery(reporter);
        }
        self.maps.check_removal(now)
    }

    /// Whether this node is the leader of the coordinator shard.
    pub(super) fn is_coordinating(&self) -> bool {
        self.role.is_leader() && self.maps.is_coordinator()
    }

    /// Handles a map that the log has delivered, after `Maps::adopt_placement`. The coordinator that has decided on the map distributes it.
    pub(super) fn on_map_stored(&mut self, was_coordinating: bool, raft: &Raft, cx: &mut impl DhtContext) {
        self.awareness.on_map_stored(raft);
        if was_coordinating {
            self.mesh.send_map(&self.mesh.leader_links(), &self.maps, cx);
        }
        self.maps.has_stored_map = true;
    }

    pub(crate) fn on_writable(&mut self, conn: ConnId) {
        if self.mesh.links.get(&conn).is_some_and(|link| link.leader_of.is_some()) {
            self.events.push(ShardEvent::Writable);
        }
    }

    /// Returns `None` if the message is malformed.
    pub(super) fn on_message(
        &mut self,
        conn: ConnId,
        kind: u8,
        bytes: &[u8],
        raft: &Raft,
        seeds: &Seeds,
        cx: &mut impl DhtContext,
    ) -> Option<Received> {
        if kind == protocol::NODE {
            return Some(self.on_node_message(conn, archive::decode(bytes)?, raft, seeds, cx));
        }
        match self.mesh.sending_leader(conn) {
            Some(_) if kind == protocol::LEADER => self.on_leader_message(archive::decode(bytes)?),
            Some(from) => {
                let channel = Channel::of(kind)?;
                self.events.push(ShardEvent::Message { from, channel, bytes: bytes.to_vec() });
            }
            None => {}
        }
        Some(Received::Nothing)
    }

    fn on_node_message(
        &mut self,
        conn: ConnId,
        message: NodeMessage,
        raft: &Raft,
        seeds: &Seeds,
        cx: &mut impl DhtContext,
    ) -> Received {
        let mut received = Received::Nothing;
        let Some(link) = self.mesh.links.get_mut(&conn) else { return received };
        match message {
            NodeMessage::Greeting(greeting) => {
                let is_this_node = greeting.process == self.mesh.process;
                let host = greeting.seen_from.clone().filter(|_| !is_this_node);
                received = Received::Answer { dialled: link.dialled.clone(), is_this_node, host };
                if !is_this_node {
                    link.greeting = greeting;
                }
            }
            NodeMessage::Hello(hello) => link.hello = *hello,
            NodeMessage::Version(version) => {
                link.version = Some(version);
                // Every leader sends the version of its map to every other leader. A refresh for each of these messages would be costly, so
                // the refresh is left to the next tick.
                if link.leader_of.is_some() {
                    return received;
                }
            }
            NodeMessage::WantMap => {
                self.mesh.send_map(&[conn], &self.maps, cx);
                return received;
            }
            NodeMessage::Map(map) => {
                if self.search.accepts_maps_from(link, &self.maps, seeds)
                    && let Err(exit) = self.maps.on_received(map, self.role.now(), raft, seeds)
                {
                    received = Received::Fatal(exit);
                }
            }
            NodeMessage::Refusal(why) => self.search.refusal = Some(why),
        }
        self.events.wake();
        received
    }

    fn on_leader_message(&mut self, message: LeaderMessage) {
        match message {
            LeaderMessage::Progress(progress) => self.coordination.on_move_progress(progress),
            LeaderMessage::CountKeys { number, slots } => {
                self.events.push(ShardEvent::Count { number, query: Query::CountKeys(slots) })
            }
            LeaderMessage::CountBytes { number, slots } => {
                self.events.push(ShardEvent::Count { number, query: Query::CountBytes(slots) })
            }
            LeaderMessage::Count { number, count } => self.requests.on_count(number, count),
        }
        self.events.wake();
    }

    /// Sends a message to the leader of a shard, which may be this node. The message is dropped if there is no link.
    fn send_to_leader(&mut self, to: ShardId, message: LeaderMessage, cx: &mut impl DhtContext) {
        if self.maps.own() == Some(to) {
            self.on_leader_message(message);
        } else if let Some(conn) = self.mesh.leader_link(to) {
            self.mesh.peers.send(conn, &[&[protocol::LEADER], &archive::encode(&message)], cx);
        }
    }

    /// Answers a [`Count`](ShardEvent::Count).
    pub(crate) fn report_count(&mut self, number: u64, count: u64, cx: &mut impl DhtContext) {
        if let Some(map) = self.maps.newest() {
            self.send_to_leader(map.coordinator, LeaderMessage::Count { number, count }, cx);
        }
    }

    /// Reports the progress of a move whose source is this leader's shard. The report is repeated until the coordinator has it.
    pub(crate) fn report_move(&mut self, progress: MoveProgress) {
        if self.coordination.set_own_progress(progress) {
            self.events.wake();
        }
    }

    /// Returns the link to the leader of another shard, if this node leads and has one.
    pub(crate) fn link(&self, to: ShardId) -> Option<ConnId> {
        self.mesh.leader_link(to).filter(|_| self.mesh.announced.contains(&to))
    }

    /// Sends the concatenation of `parts` to the leader of another shard. Returns false if there is no link.
    ///
    /// # Panics
    /// Panics if the message is not shorter than [`peers::MESSAGE_MAX`].
    pub(crate) fn send(
        &mut self,
        to: ShardId,
        channel: Channel,
        parts: &[&[u8]],
        cx: &mut impl DhtContext,
    ) -> bool {
        let Some(conn) = self.link(to) else { return false };
        self.mesh.peers.send(conn, &[&[&[channel as u8][..]], parts].concat(), cx);
        true
    }

    /// Allows the coordinator to hand over its role to the shard that the map lists as its successor.
    pub(crate) fn confirm_successor(&mut self, successor: ShardId) {
        self.coordination.confirmed_successor = Some(successor);
        self.events.wake();
    }

    /// Records that this shard's users and functions are at least as new as those of another shard.
    pub(crate) fn on_definitions_merged(&mut self, from: ShardId) {
        self.coordination.merged.insert(from);
        self.events.wake();
    }

    /// Queues a request. Its answer is sent to `core` as the result of the query `id`.
    pub(crate) fn on_request(&mut self, core: CoreId, id: u64, body: ShardRequest, cx: &mut impl DhtContext) {
        if self.requests.push((core, id), body, self.is_coordinating(), self.role.now(), cx) {
            self.events.wake();
        }
    }
}
