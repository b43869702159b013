//! The coordinator is the shard that decides changes to the shard map. This file has the changes that the coordinator's leader makes
//! without an operator's request: it adds new shards, records membership changes and the progress of slot moves, and hands the role of
//! coordinator over to another shard.
//!
//! The leader compares the map with the latest reports that it has received from other nodes, and proposes one new map at a time. Nodes
//! repeat their reports on every new link, so a new leader continues where its predecessor stopped.

use super::protocol::Application;
use super::{Leaders, Maps, Mesh};
use crate::membership::member_list::Endpoint;
use crate::message::DhtContext;
use crate::replication::{Raft, growth};
use crate::shard_map::operation::MoveProgress;
use crate::shard_map::{Shard, ShardMap, Usage};
use core::cmp::Reverse;
use dht_data::sharding::ShardId;
use machine::ConnId;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Every node stores every map, so a change costs more in a larger cluster. The minimum interval between maps that record progress or
/// changed members is therefore one tick, plus one tick for every `SHARDS_PER_TICK` shards.
const SHARDS_PER_TICK: usize = 10;
/// A coordinator that was recovered with `dht cluster recover` skips this many epochs (version numbers of the map), because an unreachable
/// node may still have a newer map from before the recovery. The jump ensures that the recovered coordinator's maps replace that map.
const RECOVERY_EPOCHS: u64 = 1_000_000;

/// The state that a leader keeps for one term.
#[derive(Debug, Default)]
pub(super) struct Coordination {
    /// The last progress report of a move in which this shard gives slots away.
    own_progress: Option<MoveProgress>,
    /// The coordinator and the link to which `own_progress` was sent.
    reported_to: Option<(ShardId, Option<ConnId>)>,
    /// On the coordinator, the last report about the running move. It is kept until it has been recorded in the map.
    progress: Option<MoveProgress>,
    pub(super) confirmed_successor: Option<ShardId>,
    /// The shards whose users and functions this leader has merged with its own.
    pub(super) merged: BTreeSet<ShardId>,
    /// The names of the shards that the operator has asked to remove during a recovery.
    removals: BTreeSet<String>,
    /// Changes that are not urgent are not recorded in the map before this tick.
    next_update: u64,
}

impl Coordination {
    /// Returns whether the progress has changed.
    pub(super) fn set_own_progress(&mut self, progress: MoveProgress) -> bool {
        let has_changed = self.own_progress.replace(progress) != self.own_progress;
        self.reported_to.take_if(|_| has_changed);
        has_changed
    }

    /// Returns the coordinator and this shard's progress report, unless the report has been sent over the current link.
    pub(super) fn progress_to_send(&mut self, maps: &Maps, mesh: &Mesh) -> Option<(ShardId, MoveProgress)> {
        let coordinator = maps.newest()?.coordinator;
        let route = (coordinator, mesh.leader_link(coordinator));
        if self.reported_to.replace(route) == Some(route) {
            return None;
        }
        Some((coordinator, self.own_progress.clone()?))
    }

    pub(super) fn on_move_progress(&mut self, progress: MoveProgress) {
        // The source shards of earlier moves also repeat their last reports. Such a report must not replace the report of a later move.
        let pending = &mut self.progress;
        if pending.as_ref().is_none_or(|pending| pending.id <= progress.id) {
            *pending = Some(progress);
        }
    }

    /// Proposes a changed map as the next epoch. Returns false if the Raft group has refused it.
    pub(super) fn propose(
        &mut self,
        mut map: ShardMap,
        leaders: &Leaders<'_>,
        raft: &mut Raft,
        cx: &impl DhtContext,
    ) -> bool {
        map.epoch += 1;
        self.next_update = leaders.role.now() + 1 + (map.shards.len() / SHARDS_PER_TICK) as u64;
        leaders.maps.propose(Arc::new(map), raft, cx)
    }

    /// Proposes the changes that are due. Returns the links of the nodes that may not create their shards now, each with the reason.
    /// `lone_node` is this node's address if it [admits no other node](growth).
    pub(super) fn revise(
        &mut self,
        old: &ShardMap,
        lone_node: Option<&Endpoint>,
        leaders: &Leaders<'_>,
        raft: &mut Raft,
        cx: &impl DhtContext,
    ) -> Vec<(ConnId, String)> {
        let Leaders { role, awareness, .. } = leaders;
        let mut refusals = Vec::new();
        let mut map = Cow::Borrowed(old);
        if leaders.maps.is_recovering(old) {
            let Ok(recovered) = self.end_recovery(old, leaders) else { return refusals };
            map = Cow::Owned(recovered);
        }
        let is_due = role.now() >= self.next_update;
        let progress = self.progress.take_if(|progress| is_due || progress.has_ended);
        progress.iter().for_each(|progress| map.to_mut().record_progress(progress));
        if is_due {
            leaders.record_members(&mut map);
            for (conn, since, application) in leaders.mesh.applications(&map) {
                let result = match lone_node {
                    Some(endpoint) => Err(growth::explain_refusal(endpoint)),
                    None => register(application, since, leaders, raft, &mut map),
                };
                refusals.extend(result.err().map(|why| (conn, why)));
            }
        }
        self.continue_succession(&mut map, leaders);
        let must_store_name = old.epoch == 0
            && awareness.proposed_name(raft).is_some()
            && awareness.member_with_unknown_name(raft).is_none();
        let has_changed = matches!(&map, Cow::Owned(new) if *new != *old);
        if (has_changed || must_store_name) && !self.propose(map.into_owned(), leaders, raft, cx) {
            progress.into_iter().for_each(|progress| self.on_move_progress(progress));
        }
        refusals
    }

    /// Returns the map with which a recovered coordinator continues, or an error reply if the coordinator must still wait.
    ///
    /// The coordinator may have lost its last maps. Slots move only after their source and their target have stored the map that orders the
    /// move, so the coordinator waits for every shard and adopts the newest of their maps. That includes the shards that have no slots in
    /// `map`, because they may have received slots in a lost map. It also waits for their users and functions, which would otherwise
    /// replace the changes that it accepts after the recovery.
    pub(super) fn end_recovery(&self, map: &ShardMap, leaders: &Leaders<'_>) -> Result<ShardMap, String> {
        let has_answered = |id| id == map.coordinator || (leaders.reaches(id) && self.merged.contains(&id));
        if let Some(Shard { name, .. }) = map.shards.iter().find(|shard| !has_answered(shard.id)) {
            return Err(format!(
                "TRYAGAIN the coordinator was recovered, and must first reach shard {name}: start or recover that shard"
            ));
        }
        if leaders.mesh.has_newer_map(leaders.maps) {
            return Err(
                "TRYAGAIN the coordinator was recovered, and is fetching a newer shard map".to_owned()
            );
        }
        let mut map = Cow::Owned(ShardMap { epoch: map.epoch + RECOVERY_EPOCHS, ..map.clone() });
        leaders.record_members(&mut map);
        Ok(map.into_owned())
    }

    /// Like [`end_recovery`](Self::end_recovery), for a map from which the operator has removed the shard `name`. No map can be stored while
    /// another shard is missing, so the request is remembered, and several lost shards are removed together with the last of them.
    pub(super) fn end_recovery_without(
        &mut self,
        name: &str,
        mut map: ShardMap,
        leaders: &Leaders<'_>,
    ) -> Result<ShardMap, String> {
        self.removals.insert(name.to_owned());
        for name in &self.removals {
            if map.named(name).is_some_and(|shard| !leaders.reaches(shard.id)) {
                // The shard stays if a newer map has shown that it has slots.
                _ = map.remove(name);
            }
        }
        self.end_recovery(&map, leaders)
    }

    fn continue_succession(&mut self, map: &mut Cow<'_, ShardMap>, leaders: &Leaders<'_>) {
        let confirmed = &mut self.confirmed_successor;
        confirmed.take_if(|confirmed| Some(*confirmed) != map.successor);
        let is_confirmed = confirmed.is_some();
        if !map.needs_successor() {
            return;
        }
        match map.successor.filter(|successor| leaders.reaches(*successor)) {
            Some(successor) if is_confirmed => map.to_mut().hand_over(successor),
            Some(_) => {}
            None => {
                let candidates =
                    map.shards.iter().filter(|shard| !shard.slots.is_empty() && leaders.reaches(shard.id));
                let robustness =
                    |id: &ShardId| (leaders.states.current[id].tolerated_failures(), Reverse(*id));
                map.to_mut().successor = candidates.map(|shard| shard.id).max_by_key(robustness);
            }
        }
    }
}

/// Handles a new node's request to create a shard. The shard is added unless a shard with the same name exists. If the existing
/// shard has never had slots and is abandoned, it is replaced, because the node that created it may never return.
fn register(
    application: &Application,
    waits_since: u64,
    Leaders { states, role, awareness, .. }: &Leaders<'_>,
    raft: &Raft,
    map: &mut Cow<'_, ShardMap>,
) -> Result<(), String> {
    let Application { name, group, founder } = application;
    if let Some(shard) = map.named(name) {
        let is_abandoned =
            states.ticks_without_leader(shard.id, role).min(role.now() - waits_since) >= role.abandoned_ticks;
        if !is_abandoned || shard.usage != Usage::New || shard.group == *group {
            return Ok(());
        }
        map.to_mut().remove(name)?;
    }
    if let Some(member) = awareness.member_with_unknown_name(raft) {
        return Err(format!(
            "node {} at {} is unreachable: start or remove it",
            member.node, member.endpoint
        ));
    }
    map.to_mut().add(name.clone(), *group, founder.clone())
}
