//! Connects the [shards](crate::replication::shards) with this node's membership.

use super::Replica;
use crate::log::replicated::Placement;
use crate::message::DhtContext;
use crate::replication::shards::founding::Finding;
use crate::replication::shards::protocol::Relay;
use crate::replication::shards::{Received, Shards};
use crate::shard_map::ShardMap;
use dht_data::protocol::archive;
use machine::{ConnId, Input};
use std::sync::Arc;

impl Replica {
    /// Returns the newest map that this shard's log has committed. Every later leader of this shard has this map or a newer one.
    pub(crate) fn stored_map(&self) -> Option<&Arc<ShardMap>> {
        self.raft.stored_map()
    }

    /// Whether this node may take part in a move now. A new leader must wait until it has reset its `Coordination`, because the reset would
    /// discard any earlier progress report.
    pub(crate) fn may_move_slots(&self) -> bool {
        self.raft.leadership().is_some_and(|leadership| leadership.are_cores_leading())
            && self.shards.role.leads_in() == self.leadership_term()
    }

    pub(super) fn tick_shards(&mut self, cx: &mut impl DhtContext) {
        for silent in self.shards.begin_tick(&self.views.published, &self.raft, cx) {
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
            let Self { shards, config, joining, raft, links, reporter, .. } = self;
            let view = &self.views.published;
            shards.finish_refresh(has_new_role, view, config, &joining.seeds, raft, links, reporter, cx);
        }
    }

    fn continue_search(&mut self, cx: &mut impl DhtContext) {
        if let Err(exit) = self.shards.check_claims(&self.raft, &self.joining.seeds, &mut self.reporter) {
            self.exit(exit, cx);
        }
        match self.shards.continue_search(&self.views.published, &self.raft, &self.joining.seeds) {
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
        let name = placement.map.name_of(placement.shard);
        self.inform(&format!("created shard {name} with this node as its only member"));
        self.enter(self.raft.new_cluster(predecessor, &self.links.endpoint), Some(placement), cx);
    }

    /// Handles a map that recovery, a snapshot or a committed entry has delivered.
    pub(super) fn on_placement_stored(&mut self, cx: &mut impl DhtContext) {
        let Some(placement) = self.raft.entries.placement.clone() else { return };
        let was_coordinating = self.shards.is_coordinating();
        self.adopt_placement(placement, cx);
        self.shards.on_map_stored(was_coordinating, &self.raft, cx);
    }

    pub(super) fn on_relay(&mut self, conn: ConnId, bytes: &[u8], cx: &mut impl DhtContext) {
        let relay = self.links.node_of(conn).and_then(|_| archive::decode(bytes));
        let Some(Relay { term, placement, states }) = relay else { return self.close_link(conn, cx) };
        if self.shards.states.on_relay(term, states) {
            self.shards.events.wake();
            placement.into_iter().for_each(|placement| self.adopt_placement(placement, cx));
        }
    }

    fn adopt_placement(&mut self, placement: Placement, cx: &mut impl DhtContext) {
        let Self { shards, raft, joining, reporter, .. } = self;
        shards.events.wake();
        let result =
            shards.maps.adopt_placement(placement, shards.role.now(), raft, &joining.seeds, reporter);
        result.unwrap_or_else(|exit| self.exit(exit, cx));
    }

    /// Takes over a new connection on the link port if its first bytes begin a link between shards.
    pub(super) fn claim_shard_link(&mut self, conn: ConnId, bytes: &[u8], cx: &mut impl DhtContext) {
        if self.shards.mesh.peers.is_addressed_by(bytes)
            && let Some(from) = self.links.peers.release(conn)
        {
            self.shards.mesh.peers.accept(conn, from, cx);
        }
    }

    pub(super) fn on_shard_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        while let Some(event) = self.shards.mesh.peers.read(conn, input, cx) {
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
        let Shards { mesh, role, maps, events, .. } = &mut self.shards;
        mesh.on_up(conn, role.now(), maps, events, cx);
        let is_accepted = mesh.peers.address(conn).is_some_and(|(_, is_dialled)| !is_dialled);
        if is_accepted && self.links.endpoint.host.is_empty() {
            self.learn_host(cx.local_address(conn).map(|local| local.ip().to_canonical().to_string()), cx);
        }
    }

    fn on_shard_message(&mut self, conn: ConnId, kind: u8, bytes: &[u8], cx: &mut impl DhtContext) {
        // The `Hello` that identifies the sender as a leader may have arrived in the same read as this message, so refresh the state first.
        if self.shards.mesh.is_unexpected(conn, kind) {
            self.refresh_shards(cx);
        }
        match self.shards.on_message(conn, kind, bytes, &self.raft, &self.joining.seeds, cx) {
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
        if self.shards.mesh.peers.awaits_proof(conn) {
            self.joining.on_dial_with_other_key(&self.raft, &self.shards, &mut self.reporter);
        }
        self.shards.mesh.close(conn, &mut self.shards.events, cx);
    }
}
