//! Distributes the shard map among the nodes, and stores it in this shard's log.
//!
//! The coordinator, which is the shard that decides changes to the map, sends each new map to the leaders of all shards. Nodes also
//! announce the versions of their maps, so a node that has missed a map can request it from any other node.

use super::ShardEvent;
use super::mesh::ShardLink;
use super::protocol::{MapVersion, NodeMessage};
use crate::log::replicated::{self, Placement};
use crate::membership::member_list::{FOUNDER, Member};
use crate::message::DhtContext;
use crate::replication::Replica;
use crate::replication::joining::TO_JOIN_AGAIN;
use crate::replication::protocol::Status;
use crate::shard_map::topology::ShardState;
use crate::shard_map::{DEFAULT_NAME, Shard, ShardMap, Usage};
use dht_data::sharding::ShardId;
use machine::ConnId;
use std::sync::Arc;

/// At this interval, in ticks of 100 ms, a leader checks whether the version of its map has changed, and if so sends the version to the
/// other leaders.
const VERSION_TICKS: u64 = 20;
/// An unanswered request for a map is repeated after this many ticks.
const REQUEST_TICKS: u64 = 5;
/// When its shard has been removed, a node waits for this many ticks before it stops. If the operator has requested the removal through
/// this node, the delay lets the node forward the reply.
const REMOVAL_TICKS: u64 = 4;

impl Replica {
    /// Returns the newest map that this shard's log has committed. Every later leader of this shard has this map or a newer one.
    pub(crate) fn stored_map(&self) -> Option<&Arc<ShardMap>> {
        self.entries.placement.as_ref().map(|placement| &placement.map)
    }

    /// Records whether a member supports shards, its `--shard`, and how much of the log it has applied.
    pub(in crate::replication) fn note_shard_name(&mut self, status: &Status) {
        let Some(member) = status.member_list.member_with_disk(status.disk) else { return };
        self.shards.awareness.on_status(member.node, status.applied);
        match status.shard_name() {
            Some(name) => self.shards.member_names.insert(member.node, name.to_owned()),
            None => self.shards.member_names.remove(&member.node),
        };
    }

    /// Returns the `--shard` of a member, or `None` if the member is not known to support shards.
    fn shard_name_of(&self, node: u16) -> Option<&str> {
        if node == self.me() {
            Some(self.config.shard.as_deref().unwrap_or_default())
        } else {
            self.shards.member_names.get(&node).map(String::as_str)
        }
    }

    /// If no map has been stored yet, returns a member that is not known to support shards. Such a member might not understand a map, so
    /// the first map cannot be stored while there is one.
    pub(super) fn member_without_shards(&self) -> Option<&Member> {
        let members = &self.member_list().members;
        members.iter().find(|member| self.stored_map().is_none() && self.shard_name_of(member.node).is_none())
    }

    /// Returns the name to use for a shard that has not stored a name yet. That is the `--shard` of the shard's first member, or else a
    /// `--shard` that all members share. A name that only some members have is ignored, because the operator may have meant to move those
    /// nodes to a new shard.
    pub(super) fn proposed_name(&self) -> Option<&str> {
        let name_of = |node| self.shard_name_of(node).filter(|name| !name.is_empty());
        let is_shared =
            |name: &&str| self.member_list().members.iter().all(|member| name_of(member.node) == Some(name));
        name_of(FOUNDER).or(name_of(self.me()).filter(is_shared))
    }

    /// Derives the map of a cluster that has never stored one.
    pub(super) fn derive_first_map(&mut self, state: &ShardState) {
        if self.group.applied() == 0 || self.member_list().is_empty() || self.shards.placement().is_some() {
            return;
        }
        self.shards.own = Some(ShardId::FIRST);
        let name = self.proposed_name().unwrap_or(DEFAULT_NAME).to_owned();
        if self.is_past_start_up() && self.member_without_shards().is_none() {
            self.wrong_name(&name).into_iter().for_each(|sentence| self.warn_once(sentence));
        }
        let map = ShardMap::of_first_shard(name, self.member_list().cluster, state.members.clone());
        if self.shards.map.as_deref().is_none_or(|old| old.epoch == 0 && *old != map) {
            self.shards.map = Some(Arc::new(map));
        }
    }

    /// Describes the conflict if `--shard` differs from the name of this node's shard.
    fn wrong_name(&self, name: &str) -> Option<String> {
        let given = self.config.shard.as_deref().filter(|given| *given != name)?;
        Some(format!(
            "this node belongs to shard {name}, but was started with --shard {given}: correct the option; {TO_JOIN_AGAIN}"
        ))
    }

    /// Handles a map that recovery, a snapshot or a committed entry has delivered.
    pub(in crate::replication) fn on_placement_stored(&mut self, cx: &mut impl DhtContext) {
        let Some(placement) = self.entries.placement.clone() else { return };
        self.shards.awareness.on_map_stored(placement.map.last_shard, self.group.committed());
        let was_coordinating = self.is_coordinating();
        self.adopt_placement(placement, cx);
        if was_coordinating {
            let leaders: Vec<_> = self.shards.mesh.leaders.values().copied().collect();
            self.send_map(&leaders, cx);
        }
        self.shards.has_stored_map = true;
        self.wake_shards();
    }

    pub(super) fn adopt_placement(&mut self, placement: Placement, cx: &mut impl DhtContext) {
        // During start-up, the node stops with an error if `--shard` differs from the shard's name. Nodes that are already serving only log
        // a warning, because stopping them might cost the shard its majority.
        match self.wrong_name(placement.map.name_of(placement.shard)) {
            Some(sentence) if self.shards.own.is_none() => return self.fail(&sentence, cx),
            Some(sentence) => self.warn_once(sentence),
            None => {}
        }
        self.shards.generation = placement.generation;
        if self.shards.own.replace(placement.shard).is_none() {
            self.shards.map = None;
        }
        self.adopt_map(placement.map, cx);
    }

    pub(super) fn on_map(&mut self, conn: ConnId, map: Arc<ShardMap>, cx: &mut impl DhtContext) {
        if self.shards.mesh.links.get(&conn).is_some_and(|link| self.accepts_maps_from(link)) {
            self.shards.awaits_map_until = 0;
            self.adopt_map(map, cx);
        }
    }

    /// Begins to use a map if it is newer. If the map shows that this node's shard has been removed, or that its Raft group has been
    /// replaced, the node stops or joins again.
    fn adopt_map(&mut self, map: Arc<ShardMap>, cx: &mut impl DhtContext) {
        let old = self.shards.map.as_ref();
        if old.is_some_and(|old| !map.supersedes(old)) {
            return;
        }
        let Some(own) = old.zip(self.shards.own).and_then(|(old, own)| old.shard(own)) else {
            self.shards.map = Some(map);
            return;
        };
        let name = &own.name;
        // A recovered coordinator that has forgotten this shard may have given its number to a new shard. The first shard is never
        // forgotten.
        let is_same = |shard: &&Shard| {
            own.id == ShardId::FIRST || shard.generation != own.generation || shard.group == own.group
        };
        let is_forgotten = map.last_shard < own.id || map.shard(own.id).is_some();
        match map.shard(own.id).filter(is_same) {
            None if own.usage == Usage::New && map.named(name).is_some() && self.can_join_again() => {
                self.join_again(cx)
            }
            None => {
                let why = if is_forgotten && own.usage != Usage::New {
                    format!(
                        "the coordinator has forgotten shard {name} in a recovery, and the cluster has changed since: \
                         keep this directory, and save its keys with `dht export --allow-partial`"
                    )
                } else {
                    format!("shard {name} has been removed from its cluster; {TO_JOIN_AGAIN}")
                };
                self.shards.removal.get_or_insert((self.shards.ticks + REMOVAL_TICKS, why));
                self.shards.awaits_map_until = u64::MAX;
            }
            Some(shard) if shard.generation > self.shards.generation => self.fail(
                &format!(
                    "shard {name} was replaced by `dht cluster recover` on another node; {TO_JOIN_AGAIN}"
                ),
                cx,
            ),
            Some(shard) if self.has_served_lost_slots(own, shard, &map) => self.fail(
                &format!(
                    "shard {name} was recovered from data that lack a newer shard, and may have accepted writes for that shard's slots: \
                     save the keys with `dht export --allow-partial`, and see \"Recovering a shard\" in the manual; {TO_JOIN_AGAIN}"
                ),
                cx,
            ),
            Some(_) => self.shards.map = Some(map),
        }
    }

    /// Whether this shard has completed a recovery, and `map` is from before that recovery and takes slots away. Adopting the map would
    /// delete the writes made to those slots since. `old` and `new` describe this shard in the current map and in `map`.
    fn has_served_lost_slots(&self, old: &Shard, new: &Shard, map: &ShardMap) -> bool {
        let group = self.member_list();
        let is_source = map.current_move().is_some_and(|order| order.source == new.id);
        group.predecessor.is_some()
            && old.group == group.cluster
            && new.group != group.cluster
            && (is_source || !old.slots.without(&new.slots).is_empty())
    }

    fn accepts_maps_from(&self, link: &ShardLink) -> bool {
        self.shards
            .map
            .as_ref()
            .map_or_else(|| self.leads_to_own_cluster(link), |map| link.is_in_cluster(map))
    }

    pub(super) fn request_newer_map(&mut self, cx: &mut impl DhtContext) {
        if !self.contacts_shards() || self.shards.ticks < self.shards.awaits_map_until {
            return;
        }
        if let Some(conn) = self.link_with_newer_map() {
            self.shards.awaits_map_until = self.shards.ticks + REQUEST_TICKS;
            self.shards.mesh.send(&[conn], &NodeMessage::WantMap, cx);
        }
    }

    pub(super) fn link_with_newer_map(&self) -> Option<ConnId> {
        let links = self.shards.mesh.links.iter().filter(|(_, link)| self.accepts_maps_from(link));
        let versions =
            links.filter_map(|(conn, link)| Some((link.version?.last_shard, link.version?.epoch, *conn)));
        let newer = versions.filter(|(last_shard, epoch, _)| {
            self.shards.map.as_ref().is_none_or(|map| map.is_behind(*last_shard, *epoch))
        });
        newer.max().map(|(.., conn)| conn)
    }

    pub(super) fn send_map(&mut self, conns: &[ConnId], cx: &mut impl DhtContext) {
        if let Some(map) = self.shards.map.clone() {
            self.shards.mesh.send(conns, &NodeMessage::Map(map), cx);
        }
    }

    pub(super) fn repeat_map_version(&mut self, cx: &mut impl DhtContext) {
        if self.shards.ticks.is_multiple_of(VERSION_TICKS) {
            self.send_map_version(|_| true, cx);
        }
    }

    pub(super) fn send_map_version(&mut self, is_due: fn(&ShardLink) -> bool, cx: &mut impl DhtContext) {
        let Some(version) = self.shards.map.as_deref().map(MapVersion::of) else { return };
        let conns = self
            .shards
            .mesh
            .select(|link| is_due(link) && link.sent_version.replace(version) != Some(version));
        self.shards.mesh.send(&conns, &NodeMessage::Version(version), cx);
    }

    /// Whether this shard's log has committed the newest known map.
    pub(super) fn has_stored_newest_map(&self) -> bool {
        self.shards
            .map
            .as_ref()
            .is_some_and(|map| map.epoch == self.stored_map().map_or(0, |stored| stored.epoch))
    }

    pub(super) fn store_newest_map(&mut self, cx: &impl DhtContext) {
        if !self.has_stored_newest_map()
            && self.may_reconfigure()
            && let Some(map) = self.shards.map.clone()
        {
            self.propose_map(map, cx);
        }
    }

    /// Returns false if the Raft group has refused the entry.
    pub(super) fn propose_map(&mut self, map: Arc<ShardMap>, cx: &impl DhtContext) -> bool {
        let Some(shard) = self.shards.own else { return false };
        let placement = Placement { shard, generation: self.shards.generation, map };
        self.propose_configuration(replicated::entry(cx.wall_time(), &placement.record()), cx)
    }

    /// On a leader, queues `ShardEvent::MapStored` if a new map has been stored, or if this node has just become the leader.
    pub(super) fn announce_stored_map(&mut self, is_new_leader: bool) {
        if core::mem::take(&mut self.shards.has_stored_map) || is_new_leader {
            self.shards.events.push_back(ShardEvent::MapStored);
        }
    }

    /// Returns the `Placement` for the new Raft group with which `dht cluster recover` replaces this node's group.
    pub(in crate::replication) fn recovered_placement(&self, cx: &impl DhtContext) -> Option<Placement> {
        self.shards.placement().map(|placement| placement.next_generation(cx.wall_time()))
    }
}
