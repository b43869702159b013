//! The coordinator is the shard that decides changes to the shard map. This file has the changes that the coordinator's leader makes
//! without an operator's request: it adds new shards, records membership changes and the progress of slot moves, and hands the role of
//! coordinator over to another shard.
//!
//! The leader compares the map with the latest reports that it has received from other nodes, and proposes one new map at a time. Nodes
//! repeat their reports on every new link, so a new leader continues where its predecessor stopped.

use super::protocol::{Application, Hello, LeaderMessage, NodeMessage};
use crate::message::DhtContext;
use crate::replication::Replica;
use crate::shard_map::operation::MoveProgress;
use crate::shard_map::{Shard, ShardMap, Usage};
use core::cmp::Reverse;
use dht_data::sharding::ShardId;
use machine::ConnId;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A shard without keys counts as abandoned if it has had no leader for this many ticks (of 100 ms), plus [`ABANDONED_ELECTIONS`] election
/// timeouts.
const ABANDONED_TICKS: u64 = 30;
const ABANDONED_ELECTIONS: u32 = 8;
/// Every node stores every map, so a change costs more in a larger cluster. The minimum interval between maps that record progress or
/// changed members is therefore one tick, plus one tick for every `SHARDS_PER_TICK` shards.
const SHARDS_PER_TICK: usize = 10;
/// A coordinator that was recovered with `dht cluster recover` skips this many epochs (version numbers of the map), because an unreachable
/// node may still have a newer map from before the recovery. The jump ensures that the recovered coordinator's maps replace that map.
const RECOVERY_EPOCHS: u64 = 1_000_000;

/// The state that a leader keeps for one term.
#[derive(Debug, Default)]
pub(super) struct Coordination {
    /// The tick at which the leadership began.
    pub(super) leads_since: u64,
    /// The last progress report of a move in which this shard gives slots away.
    own_progress: Option<MoveProgress>,
    /// The coordinator and the link to which `own_progress` was sent.
    reported_to: Option<(ShardId, Option<ConnId>)>,
    /// On the coordinator, the last report about the running move. It is kept until it has been recorded in the map.
    progress: Option<MoveProgress>,
    confirmed_successor: Option<ShardId>,
    /// The shards whose users and functions this leader has merged with its own.
    merged: BTreeSet<ShardId>,
    /// The names of the shards that the operator has asked to remove during a recovery.
    removals: BTreeSet<String>,
    /// Changes that are not urgent are not recorded in the map before this tick.
    next_update: u64,
}

impl Coordination {
    pub(super) fn new(leads_since: u64) -> Self {
        Self { leads_since, ..Self::default() }
    }
}

impl Replica {
    /// Whether this node may take part in a move now. A new leader must wait until it has reset its `Coordination`, because the reset would
    /// discard any earlier progress report.
    pub(crate) fn may_move_slots(&self) -> bool {
        self.are_cores_leading() && self.shards.leads_in == self.leadership_term()
    }

    /// Reports the progress of a move whose source is this leader's shard. The report is repeated until the coordinator has it.
    pub(crate) fn report_move(&mut self, progress: MoveProgress) {
        let coordination = &mut self.shards.coordination;
        if coordination.own_progress.as_ref() != Some(&progress) {
            coordination.own_progress = Some(progress);
            coordination.reported_to = None;
            self.wake_shards();
        }
    }

    /// Allows the coordinator to hand over its role to the shard that the map lists as its successor.
    pub(crate) fn confirm_successor(&mut self, successor: ShardId) {
        self.shards.coordination.confirmed_successor = Some(successor);
        self.wake_shards();
    }

    /// Records that this shard's users and functions are at least as new as those of another shard.
    pub(crate) fn on_definitions_merged(&mut self, from: ShardId) {
        self.shards.coordination.merged.insert(from);
        self.wake_shards();
    }

    pub(super) fn send_progress(&mut self, cx: &mut impl DhtContext) {
        let Some(coordinator) = self.shards.map.as_ref().map(|map| map.coordinator) else { return };
        let route = (coordinator, self.shards.mesh.leaders.get(&coordinator).copied());
        let coordination = &mut self.shards.coordination;
        if coordination.reported_to.replace(route) != Some(route)
            && let Some(progress) = coordination.own_progress.clone()
        {
            self.send_to_leader(coordinator, LeaderMessage::Progress(progress), cx);
        }
    }

    pub(super) fn on_move_progress(&mut self, progress: MoveProgress) {
        // The source shards of earlier moves also repeat their last reports. Such a report must not replace the report of a later move.
        let pending = &mut self.shards.coordination.progress;
        if pending.as_ref().is_none_or(|pending| pending.id <= progress.id) {
            *pending = Some(progress);
        }
    }

    /// Whether this node is the leader of the coordinator shard.
    pub(super) fn is_coordinating(&self) -> bool {
        self.shards.leads_in.is_some()
            && self.shards.map.as_ref().is_some_and(|map| Some(map.coordinator) == self.shards.own)
    }

    /// Returns the current map if this node may propose a change to it now.
    pub(super) fn changeable_map(&self) -> Option<Arc<ShardMap>> {
        let is_ready = self.is_coordinating() && self.may_reconfigure() && self.has_stored_newest_map();
        self.shards.map.clone().filter(|_| is_ready)
    }

    /// Whether `dht cluster recover` has replaced this node's Raft group, and the map does not show that yet.
    pub(super) fn is_recovering(&self, map: &ShardMap) -> bool {
        self.shards
            .own
            .and_then(|own| map.shard(own))
            .is_some_and(|own| own.generation < self.shards.generation)
    }

    pub(super) fn warn_of_unfinished_recovery(&mut self) {
        let has_waited = self.shards.leads_in.is_some()
            && self.shards.ticks >= self.shards.coordination.leads_since + peers::REDIAL_TICKS;
        if has_waited
            && let Some(map) = self.shards.map.as_ref().filter(|map| self.is_recovering(map))
            && let Some(Shard { name, .. }) = map.shards.iter().find(|shard| !self.reaches(shard.id))
        {
            self.warn_once(format!(
                "this shard was recovered, and serves no keys until its slots are confirmed: start or recover shard {name}"
            ));
        }
    }

    /// Proposes a changed map as the next epoch. Returns false if the Raft group has refused it.
    pub(super) fn propose_change(&mut self, mut map: ShardMap, cx: &impl DhtContext) -> bool {
        map.epoch += 1;
        self.shards.coordination.next_update =
            self.shards.ticks + 1 + (map.shards.len() / SHARDS_PER_TICK) as u64;
        self.propose_map(Arc::new(map), cx)
    }

    pub(super) fn coordinate(&mut self, cx: &mut impl DhtContext) {
        let Some(old) = self.changeable_map().filter(|_| !self.shards.requests.is_planning()) else { return };
        let mut map = Cow::Borrowed(&*old);
        if self.is_recovering(&old) {
            let Ok(recovered) = self.end_recovery(&old) else { return };
            map = Cow::Owned(recovered);
        }
        let is_due = self.shards.ticks >= self.shards.coordination.next_update;
        let progress = self.shards.coordination.progress.take_if(|progress| is_due || progress.has_ended);
        progress.iter().for_each(|progress| map.to_mut().record_progress(progress));
        if is_due {
            self.record_members(&mut map);
            self.register_founders(&mut map, cx);
        }
        self.continue_succession(&mut map);
        let must_store_name =
            old.epoch == 0 && self.proposed_name().is_some() && self.member_without_shards().is_none();
        let has_changed = matches!(&map, Cow::Owned(new) if *new != *old);
        if (has_changed || must_store_name) && !self.propose_change(map.into_owned(), cx) {
            progress.into_iter().for_each(|progress| self.on_move_progress(progress));
        }
    }

    /// Returns the map with which a recovered coordinator continues, or an error reply if the coordinator must still wait.
    ///
    /// The coordinator may have lost its last maps. Slots move only after their source and their target have stored the map that orders the
    /// move, so the coordinator waits for every shard and adopts the newest of their maps. That includes the shards that have no slots in
    /// `map`, because they may have received slots in a lost map. It also waits for their users and functions, which would otherwise
    /// replace the changes that it accepts after the recovery.
    pub(super) fn end_recovery(&self, map: &ShardMap) -> Result<ShardMap, String> {
        let has_answered =
            |id| id == map.coordinator || (self.reaches(id) && self.shards.coordination.merged.contains(&id));
        if let Some(Shard { name, .. }) = map.shards.iter().find(|shard| !has_answered(shard.id)) {
            return Err(format!(
                "TRYAGAIN the coordinator was recovered, and must first reach shard {name}: start or recover that shard"
            ));
        }
        if self.link_with_newer_map().is_some() {
            return Err(
                "TRYAGAIN the coordinator was recovered, and is fetching a newer shard map".to_owned()
            );
        }
        let mut map = Cow::Owned(ShardMap { epoch: map.epoch + RECOVERY_EPOCHS, ..map.clone() });
        self.record_members(&mut map);
        Ok(map.into_owned())
    }

    /// Like [`end_recovery`](Self::end_recovery), for a map from which the operator has removed the shard `name`. No map can be stored while
    /// another shard is missing, so the request is remembered, and several lost shards are removed together with the last of them.
    pub(super) fn end_recovery_without(&mut self, name: &str, mut map: ShardMap) -> Result<ShardMap, String> {
        self.shards.coordination.removals.insert(name.to_owned());
        for name in &self.shards.coordination.removals {
            if map.named(name).is_some_and(|shard| !self.reaches(shard.id)) {
                // The shard stays if a newer map has shown that it has slots.
                _ = map.remove(name);
            }
        }
        self.end_recovery(&map)
    }

    pub(super) fn abandoned_ticks(&self) -> u64 {
        ABANDONED_TICKS
            + (self.config.election_timeout * ABANDONED_ELECTIONS).div_duration_f64(peers::TICK) as u64
    }

    fn record_members(&self, map: &mut Cow<'_, ShardMap>) {
        for (id, state) in self.shards.states.current.iter().filter(|(id, _)| self.reaches(**id)) {
            if map
                .shard(*id)
                .is_some_and(|shard| shard.generation != state.generation || shard.members != state.members)
            {
                let shard = map.to_mut().shard_mut(*id);
                shard.generation = state.generation;
                shard.group = state.group;
                shard.members = state.members.clone();
            }
        }
    }

    fn register_founders(&mut self, map: &mut Cow<'_, ShardMap>, cx: &mut impl DhtContext) {
        for conn in self
            .shards
            .mesh
            .select(|link| matches!(link.hello, Hello::Applicant(_)) && link.is_in_cluster(map))
        {
            let link = &self.shards.mesh.links[&conn];
            if let Hello::Applicant(application) = &link.hello
                && let Err(why) = self.register(application, self.shards.ticks - link.since, map)
                && link.sent_refusal.as_ref() != Some(&why)
            {
                self.shards.mesh.links.entry(conn).and_modify(|link| link.sent_refusal = Some(why.clone()));
                self.shards.mesh.send(&[conn], &NodeMessage::Refusal(why), cx);
            }
        }
    }

    /// Handles a new node's request to create a shard. The shard is added unless a shard with the same name exists. If the existing
    /// shard has never had slots and is abandoned, it is replaced, because the node that created it may never return.
    fn register(
        &self,
        application: &Application,
        waited_ticks: u64,
        map: &mut Cow<'_, ShardMap>,
    ) -> Result<(), String> {
        let Application { name, group, founder } = application;
        if let Some(shard) = map.named(name) {
            let is_abandoned =
                self.ticks_without_leader(shard.id).min(waited_ticks) >= self.abandoned_ticks();
            if !is_abandoned || shard.usage != Usage::New || shard.group == *group {
                return Ok(());
            }
            map.to_mut().remove(name)?;
        }
        if let Some(member) = self.member_without_shards() {
            return Err(format!(
                "node {} at {} runs a version without shards, or is unreachable: upgrade, start or remove it",
                member.node, member.endpoint
            ));
        }
        map.to_mut().add(name.clone(), *group, founder.clone())
    }

    fn continue_succession(&mut self, map: &mut Cow<'_, ShardMap>) {
        let confirmed = &mut self.shards.coordination.confirmed_successor;
        confirmed.take_if(|confirmed| Some(*confirmed) != map.successor);
        let is_confirmed = confirmed.is_some();
        if !map.needs_successor() {
            return;
        }
        match map.successor.filter(|successor| self.reaches(*successor)) {
            Some(successor) if is_confirmed => map.to_mut().hand_over(successor),
            Some(_) => {}
            None => {
                let candidates =
                    map.shards.iter().filter(|shard| !shard.slots.is_empty() && self.reaches(shard.id));
                let robustness =
                    |id: &ShardId| (self.shards.states.current[id].tolerated_failures(), Reverse(*id));
                map.to_mut().successor = candidates.map(|shard| shard.id).max_by_key(robustness);
            }
        }
    }
}
