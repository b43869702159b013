//! Keeps the newest shard map that this node knows, and stores it in this shard's log.
//!
//! The coordinator, which is the shard that decides changes to the map, sends each new map to the leaders of all shards. Nodes also
//! announce the versions of their maps, so a node that has missed a map can request it from any other node.

use super::Awareness;
use crate::log::replicated::{self, Membership, Placement};
use crate::membership::member_list::MemberList;
use crate::message::DhtContext;
use crate::replication::exit::TO_JOIN_AGAIN;
use crate::replication::{Exit, Raft, Reporter, START_UP_TICKS, Seeds};
use crate::shard_map::topology::ShardState;
use crate::shard_map::{DEFAULT_NAME, Shard, ShardMap, Usage};
use dht_data::sharding::ShardId;
use std::sync::Arc;

/// An unanswered request for a map is repeated after this many ticks.
const REQUEST_TICKS: u64 = 5;
/// When its shard has been removed, a node waits for this many ticks before it stops. If the operator has requested the removal through
/// this node, the delay lets the node forward the reply.
const REMOVAL_TICKS: u64 = 4;

#[derive(Debug, Default)]
pub(crate) struct Maps {
    /// This node's `--shard`.
    given_name: Option<Box<str>>,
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
    pub(super) has_stored_map: bool,
    /// If this node's shard has been removed, the tick at which the node stops, and the error message that it then reports.
    removal: Option<(u64, Exit)>,
}

impl Maps {
    pub(super) fn new(given_name: Option<Box<str>>) -> Self {
        Self { given_name, ..Self::default() }
    }

    pub(super) fn given_name(&self) -> Option<&str> {
        self.given_name.as_deref()
    }

    pub(crate) fn own(&self) -> Option<ShardId> {
        self.own
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn newest(&self) -> Option<&Arc<ShardMap>> {
        self.map.as_ref()
    }

    /// Whether the cluster has ever had a second shard.
    pub(crate) fn has_grown(&self) -> bool {
        self.map.as_ref().is_some_and(|map| map.has_grown())
    }

    /// Returns this node's shard with the newest map, unless the cluster has never stored a map.
    pub(crate) fn placement(&self) -> Option<Placement> {
        let map = self.map.clone().filter(|map| map.epoch > 0)?;
        Some(Placement { shard: self.own?, generation: self.generation, map })
    }

    /// Whether the nodes in `--join` must be members of this node's own shard.
    pub(crate) fn are_seeds_members(&self) -> bool {
        if self.own.is_some() { !self.has_grown() } else { self.given_name.is_none() }
    }

    pub(super) fn can_join_again(&self, seeds: &Seeds) -> bool {
        self.given_name.is_some() && seeds.has_others()
    }

    pub(super) fn is_coordinator(&self) -> bool {
        self.map.as_ref().is_some_and(|map| Some(map.coordinator) == self.own)
    }

    /// On the coordinator's leader, returns the current map if this node may propose a change to it now.
    pub(super) fn changeable(&self, raft: &Raft) -> Option<Arc<ShardMap>> {
        self.map.clone().filter(|_| raft.may_reconfigure() && self.has_stored_newest(raft))
    }

    /// Whether `dht cluster recover` has replaced this node's Raft group, and the map does not show that yet.
    pub(super) fn is_recovering(&self, map: &ShardMap) -> bool {
        self.own.and_then(|own| map.shard(own)).is_some_and(|own| own.generation < self.generation)
    }

    /// Derives the map of a cluster that has never stored one.
    pub(super) fn derive_first_map(
        &mut self,
        state: &ShardState,
        now: u64,
        awareness: &Awareness,
        raft: &Raft,
        reporter: &mut Reporter,
    ) {
        if raft.group.applied() == 0 || raft.member_list().is_empty() || self.placement().is_some() {
            return;
        }
        self.own = Some(ShardId::FIRST);
        let name = awareness.proposed_name(raft).unwrap_or(DEFAULT_NAME).to_owned();
        if now >= START_UP_TICKS && awareness.member_with_unknown_name(raft).is_none() {
            self.wrong_name(&name).into_iter().for_each(|sentence| reporter.warn_once(sentence));
        }
        let map = ShardMap::of_first_shard(name, raft.member_list().cluster, state.members.clone());
        if self.map.as_deref().is_none_or(|old| old.epoch == 0 && *old != map) {
            self.map = Some(Arc::new(map));
        }
    }

    /// Describes the conflict if `--shard` differs from the name of this node's shard.
    fn wrong_name(&self, name: &str) -> Option<String> {
        let given = self.given_name.as_deref().filter(|given| *given != name)?;
        Some(format!(
            "this node belongs to shard {name}, but was started with --shard {given}: correct the option; {TO_JOIN_AGAIN}"
        ))
    }

    pub(in crate::replication) fn adopt_placement(
        &mut self,
        placement: Placement,
        now: u64,
        raft: &Raft,
        seeds: &Seeds,
        reporter: &mut Reporter,
    ) -> Result<(), Exit> {
        // During start-up, the node stops with an error if `--shard` differs from the shard's name. Nodes that are already serving only log
        // a warning, because stopping them might cost the shard its majority.
        match self.wrong_name(placement.map.name_of(placement.shard)) {
            Some(sentence) if self.own.is_none() => return Err(Exit::misconfigured(sentence)),
            Some(sentence) => reporter.warn_once(sentence),
            None => {}
        }
        self.generation = placement.generation;
        if self.own.replace(placement.shard).is_none() {
            self.map = None;
        }
        self.adopt(placement.map, now, raft, seeds)
    }

    pub(super) fn may_request(&self, now: u64) -> bool {
        now >= self.awaits_map_until
    }

    pub(super) fn on_requested(&mut self, now: u64) {
        self.awaits_map_until = now + REQUEST_TICKS;
    }

    pub(super) fn on_received(
        &mut self,
        map: Arc<ShardMap>,
        now: u64,
        raft: &Raft,
        seeds: &Seeds,
    ) -> Result<(), Exit> {
        self.awaits_map_until = 0;
        self.adopt(map, now, raft, seeds)
    }

    /// Begins to use a map if it is newer. If the map shows that this node's shard has been removed, or that its Raft group has been
    /// replaced, the node stops or joins again.
    fn adopt(&mut self, map: Arc<ShardMap>, now: u64, raft: &Raft, seeds: &Seeds) -> Result<(), Exit> {
        let old = self.map.as_ref();
        if old.is_some_and(|old| !map.supersedes(old)) {
            return Ok(());
        }
        let Some(own) = old.zip(self.own).and_then(|(old, own)| old.shard(own)) else {
            self.map = Some(map);
            return Ok(());
        };
        let name = &own.name;
        // A recovered coordinator that has forgotten this shard may have given its number to a new shard. The first shard is never
        // forgotten.
        let is_same = |shard: &&Shard| {
            own.id == ShardId::FIRST || shard.generation != own.generation || shard.group == own.group
        };
        let is_forgotten = map.last_shard < own.id || map.shard(own.id).is_some();
        match map.shard(own.id).filter(is_same) {
            None if own.usage == Usage::New && map.named(name).is_some() && self.can_join_again(seeds) => {
                return Err(join_again());
            }
            None => {
                let exit = if is_forgotten && own.usage != Usage::New {
                    Exit::Fail(format!(
                        "the coordinator has forgotten shard {name} in a recovery, and the cluster has changed since: \
                         keep this directory, and save its keys with `dht export --allow-partial`"
                    ))
                } else {
                    Exit::rejected(&format!("shard {name} has been removed from its cluster"))
                };
                self.removal.get_or_insert((now + REMOVAL_TICKS, exit));
                self.awaits_map_until = u64::MAX;
            }
            Some(shard) if shard.generation > self.generation => {
                return Err(Exit::misconfigured(format!(
                    "shard {name} was replaced by `dht cluster recover` on another node; {TO_JOIN_AGAIN}"
                )));
            }
            Some(shard) if has_served_lost_slots(raft.member_list(), own, shard, &map) => {
                return Err(Exit::misconfigured(format!(
                    "shard {name} was recovered from data that lack a newer shard, and may have accepted writes for that shard's slots: \
                     save the keys with `dht export --allow-partial`, and see \"Recovering a shard\" in the manual; {TO_JOIN_AGAIN}"
                )));
            }
            Some(_) => self.map = Some(map),
        }
        Ok(())
    }

    /// Fails once this node must stop because its shard has been removed.
    pub(super) fn check_removal(&mut self, now: u64) -> Result<(), Exit> {
        self.removal.take_if(|(at, _)| *at <= now).map_or(Ok(()), |(_, exit)| Err(exit))
    }

    /// Whether this shard's log has committed the newest known map.
    fn has_stored_newest(&self, raft: &Raft) -> bool {
        self.map.as_ref().is_some_and(|map| map.epoch == raft.stored_map().map_or(0, |stored| stored.epoch))
    }

    pub(super) fn store_newest(&self, raft: &mut Raft, cx: &impl DhtContext) {
        if !self.has_stored_newest(raft)
            && raft.may_reconfigure()
            && let Some(map) = self.map.clone()
        {
            self.propose(map, raft, cx);
        }
    }

    /// Returns false if the Raft group has refused the entry.
    pub(super) fn propose(&self, map: Arc<ShardMap>, raft: &mut Raft, cx: &impl DhtContext) -> bool {
        let Some(shard) = self.own else { return false };
        let placement = Placement { shard, generation: self.generation, map };
        raft.propose_configuration(replicated::entry(cx.wall_time(), &placement.record()), cx)
    }
}

/// Whether this shard has completed a recovery, and `map` is from before that recovery and takes slots away. Adopting the map would
/// delete the writes made to those slots since. `old` and `new` describe this shard in the current map and in `map`.
fn has_served_lost_slots(group: &MemberList, old: &Shard, new: &Shard, map: &ShardMap) -> bool {
    let is_source = map.current_move().is_some_and(|order| order.source == new.id);
    group.predecessor.is_some()
        && old.group == group.cluster
        && new.group != group.cluster
        && (is_source || !old.slots.without(&new.slots).is_empty())
}

/// Returns the exit with which this node leaves a Raft group in which it has never held keys, and restarts as a new node.
pub(super) fn join_again() -> Exit {
    let why =
        "this node's shard lost its leader before it had any slots, so the node joins it as a new member";
    Exit::Replace { record: Membership::default().record(None), why }
}
