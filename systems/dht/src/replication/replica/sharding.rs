//! Connects the [shards](crate::replication::shards) with the service of core 0, and with this node's membership.

use super::Replica;
use crate::log::replicated::Placement;
use crate::message::DhtContext;
use crate::replication::shards::founding::Finding;
use crate::replication::shards::protocol::Channel;
use crate::replication::shards::{Received, ShardEvent};
use crate::shard_map::ShardMap;
use crate::shard_map::operation::MoveProgress;
use dht_data::sharding::ShardId;
use dht_data::sharding::request::ShardRequest;
use machine::{ConnId, CoreId, Input};
use std::sync::Arc;

impl Replica {
    pub(crate) fn own_shard(&self) -> Option<ShardId> {
        self.shards.maps().own()
    }

    pub(crate) fn shard_generation(&self) -> u64 {
        self.shards.maps().generation()
    }

    /// Returns the newest map that this shard's log has committed. Every later leader of this shard has this map or a newer one.
    pub(crate) fn stored_map(&self) -> Option<&Arc<ShardMap>> {
        self.raft.stored_map()
    }

    #[inline]
    pub(crate) fn next_shard_event(&mut self) -> Option<ShardEvent> {
        self.shards.next_event()
    }

    /// Returns the link to the leader of another shard, if this node leads and has one.
    pub(crate) fn shard_link(&self, to: ShardId) -> Option<ConnId> {
        self.shards.mesh().announced_link(to)
    }

    /// Sends the concatenation of `parts` to the leader of another shard. Returns false if there is no link.
    ///
    /// # Panics
    /// Panics if the message is not shorter than [`peers::MESSAGE_MAX`].
    pub(crate) fn send_to_shard(
        &mut self,
        to: ShardId,
        channel: Channel,
        parts: &[&[u8]],
        cx: &mut impl DhtContext,
    ) -> bool {
        let Some(conn) = self.shard_link(to) else { return false };
        self.shards.peers_mut().send(conn, &[&[&[channel as u8][..]], parts].concat(), cx);
        true
    }

    pub(crate) fn on_writable(&mut self, conn: ConnId) {
        self.shards.on_writable(conn);
    }

    /// Whether this node may take part in a move now. A new leader must wait until it has reset its `Coordination`, because the reset would
    /// discard any earlier progress report.
    pub(crate) fn may_move_slots(&self) -> bool {
        self.raft.leadership().is_some_and(|leadership| leadership.are_cores_leading())
            && self.shards.role().leads_in() == self.leadership_term()
    }

    /// Reports the progress of a move whose source is this leader's shard. The report is repeated until the coordinator has it.
    pub(crate) fn report_move(&mut self, progress: MoveProgress) {
        self.shards.report_move(progress);
    }

    /// Allows the coordinator to hand over its role to the shard that the map lists as its successor.
    pub(crate) fn confirm_successor(&mut self, successor: ShardId) {
        self.shards.update_coordination().confirm_successor(successor);
    }

    /// Records that this shard's users and functions are at least as new as those of another shard.
    pub(crate) fn on_definitions_merged(&mut self, from: ShardId) {
        self.shards.update_coordination().on_definitions_merged(from);
    }

    /// Queues a request. Its answer is sent to `core` as the result of the query `id`.
    pub(crate) fn on_shard_request(
        &mut self,
        core: CoreId,
        id: u64,
        body: ShardRequest,
        cx: &mut impl DhtContext,
    ) {
        self.shards.on_request(core, id, body, cx);
    }

    /// Answers a [`Count`](ShardEvent::Count).
    pub(crate) fn report_count(&mut self, number: u64, count: u64, cx: &mut impl DhtContext) {
        self.shards.report_count(number, count, cx);
    }

    pub(super) fn tick_shards(&mut self, cx: &mut impl DhtContext) {
        for silent in self.shards.begin_tick(self.views.published(), &self.raft, cx) {
            self.close_shard_link(silent, cx);
        }
        self.shards.end_tick(&mut self.reporter, cx).unwrap_or_else(|exit| self.exit(exit, cx));
    }

    #[inline]
    pub(super) fn refresh_shards(&mut self, cx: &mut impl DhtContext) {
        let Some(has_new_role) = self.shards.begin_refresh(&self.raft, cx) else { return };
        if !self.raft.has_ended() {
            self.continue_search(cx);
        }
        if !self.raft.has_ended() {
            let Self { shards, config, raft, links, reporter, .. } = self;
            let view = self.views.published();
            shards.finish_refresh(
                has_new_role,
                view,
                config,
                self.joining.seeds(),
                raft,
                links,
                reporter,
                cx,
            );
        }
    }

    fn continue_search(&mut self, cx: &mut impl DhtContext) {
        if let Err(exit) = self.shards.check_claims(&self.raft, self.joining.seeds(), &mut self.reporter) {
            self.exit(exit, cx);
        }
        match self.shards.continue_search(self.views.published(), &self.raft, self.joining.seeds()) {
            Finding::Nothing => {}
            Finding::Founder(placement) => self.found_shard(placement, None, cx),
            Finding::Member { new_group, must_dial } => {
                new_group.into_iter().for_each(|group| self.joining.forget_other_cluster(group));
                if must_dial {
                    self.dial_members(cx);
                }
            }
            Finding::Stranded(exit) => self.exit(exit, cx),
        }
    }

    pub(super) fn found_shard(
        &mut self,
        placement: Placement,
        predecessor: Option<u64>,
        cx: &mut impl DhtContext,
    ) {
        self.inform(&format!(
            "created shard {} with this node as its only member",
            placement.map.name_of(placement.shard)
        ));
        self.enter(self.raft.new_cluster(predecessor, self.links.endpoint()), Some(placement), cx);
    }

    /// Handles a map that recovery, a snapshot or a committed entry has delivered.
    pub(super) fn on_placement_stored(&mut self, cx: &mut impl DhtContext) {
        let Some(placement) = self.raft.entries.placement.clone() else { return };
        let was_coordinating = self.shards.is_coordinating();
        let seeds = self.joining.seeds();
        if let Err(exit) = self.shards.adopt_placement(placement, &self.raft, seeds, &mut self.reporter) {
            self.exit(exit, cx);
        }
        self.shards.on_map_stored(was_coordinating, &self.raft, cx);
    }

    pub(super) fn on_relay(&mut self, conn: ConnId, bytes: &[u8], cx: &mut impl DhtContext) {
        let sender = self.links.node_of(conn);
        let seeds = self.joining.seeds();
        match sender.and_then(|_| self.shards.on_relay(bytes, &self.raft, seeds, &mut self.reporter)) {
            Some(Ok(())) => {}
            Some(Err(exit)) => self.exit(exit, cx),
            None => self.close_link(conn, cx),
        }
    }

    /// Takes over a new connection on the link port if its first bytes begin a link between shards.
    pub(super) fn claim_shard_link(&mut self, conn: ConnId, bytes: &[u8], cx: &mut impl DhtContext) {
        if self.shards.mesh().peers.is_addressed_by(bytes)
            && let Some(from) = self.links.peers.release(conn)
        {
            self.shards.peers_mut().accept(conn, from, cx);
        }
    }

    pub(super) fn on_shard_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        while let Some(event) = self.shards.peers_mut().read(conn, input, cx) {
            match event {
                _ if self.raft.has_ended() => {}
                peers::Event::Up { .. } => self.on_shard_link_up(conn, cx),
                peers::Event::Message([kind, bytes @ ..]) => self.on_shard_message(conn, *kind, bytes, cx),
                peers::Event::Refused { peer, why } => {
                    self.on_refused(&peer, &why, cx);
                    self.close_shard_link(conn, cx);
                }
                _ => {}
            }
        }
    }

    fn on_shard_link_up(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        self.shards.on_link_up(conn, cx);
        let is_accepted = self.shards.mesh().peers.address(conn).is_some_and(|(_, is_dialled)| !is_dialled);
        if is_accepted && self.links.endpoint().host.is_empty() {
            self.learn_host(cx.local_address(conn).map(|local| local.ip().to_canonical().to_string()), cx);
        }
    }

    fn on_shard_message(&mut self, conn: ConnId, kind: u8, bytes: &[u8], cx: &mut impl DhtContext) {
        // The `Hello` that identifies the sender as a leader may have arrived in the same read as this message, so refresh the state first.
        if self.shards.mesh().is_unexpected(conn, kind) {
            self.refresh_shards(cx);
        }
        match self.shards.on_message(conn, kind, bytes, &self.raft, self.joining.seeds(), cx) {
            Some(Received::Nothing) => {}
            Some(Received::Answer { dialled, is_this_node, host }) => {
                self.learn_host(host, cx);
                self.on_answer(dialled.as_ref(), is_this_node, cx);
            }
            Some(Received::Fatal(exit)) => self.exit(exit, cx),
            None => self.close_shard_link(conn, cx),
        }
    }

    pub(super) fn close_shard_link(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        if self.shards.mesh().peers.awaits_proof(conn) {
            self.joining.on_dial_with_other_key(&self.raft, &self.shards, &mut self.reporter);
        }
        self.shards.close_link(conn, cx);
    }
}
