//! This core's side of [replication](crate::replication): its role, its lease, and the directives (instructions from the replica on core 0)
//! that it carries out.
//!
//! A follower applies each record on all cores in parallel. A read that visits several cores could see a record on one core but not on
//! another. Such a read therefore runs in [strict order](super::transaction::Order), and core 0 sends no directives, and hence no new
//! records, while such a read is running.

use super::Engine;
use super::raft_state::{RaftRole, Renewal, Replicated};
use super::role::Role;
use crate::execution::checks::begin_check;
use crate::execution::transaction::{SnapshotStart, Transaction};
use crate::log::SEQUENCER;
use crate::membership::view::View;
use crate::message::{DhtContext, LogState, Message, ToReplica};
use crate::node_config::replication::Replication;
use crate::replication::directive::Directive;
use crate::shard_map::topology::Topology;
use dht_data::keyspace::apply::apply_on_follower;
use dht_data::keyspace::common::Source;
use dht_data::keyspace::events::ShardRole;
use dht_data::protocol::errors::StorageError;
use dht_data::sharding::ShardId;
use dht_data::sharding::slot_ranges::SlotRanges;
use std::sync::Arc;

impl Engine {
    /// Makes this a core of a replicated node. It must be called before the recovery.
    pub(crate) fn enable_replication(&mut self, config: &Replication) {
        self.recovery.tail_bytes = if self.shard.core == SEQUENCER { config.tail_bytes } else { 0 };
        let is_added_shard = config.shard.is_some() && !config.join.is_empty();
        self.role = Role::ReplicatedWorker(Box::new(Replicated { is_added_shard, ..Replicated::default() }));
        self.journal.job_queues = config.job_queues.clone();
        for store in self.stores.iter_mut() {
            store.programs.are_scripts_replicated = true;
            store.users.is_replicated = true;
        }
        self.apply_role();
    }

    /// Returns the shards of the cluster, or `None` if this node is not replicated or is still joining.
    #[inline]
    pub(crate) fn topology(&self) -> Option<&Arc<Topology>> {
        self.role.replicated()?.topology.as_ref()
    }

    pub(crate) fn set_topology(&mut self, topology: Arc<Topology>) {
        if let Some(state) = self.role.replicated_mut() {
            state.is_added_shard = topology.own != ShardId::FIRST && topology.has_several_shards();
            self.journal.events.shard_role = match &*topology.map {
                _ if !topology.has_several_shards() => ShardRole::Alone,
                map if map.coordinator == topology.own && map.successor.is_none() => ShardRole::Coordinator,
                _ => ShardRole::Member,
            };
            state.topology = Some(topology);
            state.has_changed = true;
        }
        if !self.common.ownership.is_logged || self.is_in_doubt() || self.doubtful_slots().is_some() {
            self.update_slot_states();
        }
    }

    /// Returns the number of this core's keys in `slots`, which must belong to this shard. While a transaction has borrowed the stores, the
    /// result is an estimate.
    pub(crate) fn count_keys_in(&self, slots: &SlotRanges) -> u64 {
        if self.has_lent_stores() {
            let own = self.topology().and_then(|topology| topology.map.shard(topology.own));
            return self.lent_stats.keys * slots.len() as u64
                / own.map_or(1, |own| own.slots.len().max(1) as u64);
        }
        let tables = |slot| {
            self.stores.of_slot(slot).databases.iter().map(move |(_, table)| table.slot_len(slot) as u64)
        };
        slots.slots().filter(|slot| self.cluster.is_own(*slot)).flat_map(tables).sum()
    }

    /// Handles a new `View`, which reports the current leader and term. Returns whether this node has stopped being the leader.
    pub(crate) fn on_view(&mut self, view: View, cx: &mut impl DhtContext) -> bool {
        let Some(state) = self.role.replicated() else { return false };
        let is_deposed = state.view.is_leader() && !(view.is_leader() && view.term == state.view.term);
        if is_deposed {
            // Send the pending effects before the role changes, so that they are labelled with the old term.
            self.send_effects();
            if self.runs_long_script() {
                cx.restart("this node has lost the leadership during a long script, so it reloads its data from disk");
            }
        }
        let Some(state) = self.role.replicated_mut() else { return false };
        (state.view, state.has_changed) = (view, true);
        if is_deposed {
            state.set_role(RaftRole::Following);
            self.apply_role();
        }
        is_deposed
    }

    /// Records a new state of the log on a replicated node. If the disk is full, writes that are already waiting for the log keep waiting
    /// and get no error, because they may still be committed.
    pub(super) fn on_replicated_log_state(&mut self, log_state: LogState) {
        self.role.replicated_mut().into_iter().for_each(|state| state.log_state = log_state);
        self.apply_role();
    }

    /// Allows or prevents changes of the data, according to the role.
    pub(super) fn apply_role(&mut self) {
        // Expiry and job reviews may have been suspended.
        self.stores.mark_all();
        let role = self.role.replicated().map(|state| state.role);
        self.journal.is_following = role == Some(RaftRole::Following);
        self.journal.keeps_expired = self.journal.is_following || self.follows_primary();
        let is_read_only = self.journal.keeps_expired || matches!(role, Some(RaftRole::Pausing { .. }));
        self.journal.are_removals_suspended = is_read_only || self.is_client_paused;
        self.journal.is_only_paused = self.is_client_paused && !is_read_only;
        if let Some(state) = self.role.replicated() {
            self.journal.term = state.term();
            self.log_state = if self.journal.is_following {
                LogState::Refusing(StorageError::NotLeader)
            } else {
                state.log_state
            };
        }
    }

    /// On core 0, keeps a transaction from beginning strict order while directives are pending. Returns the transaction if it may begin.
    pub(super) fn defer_behind_directives(
        &mut self,
        transaction: Box<Transaction>,
    ) -> Option<Box<Transaction>> {
        match &mut self.role {
            Role::Replica { state, replica, .. } if !replica.directives.is_empty() => {
                state.deferred.push(transaction)
            }
            _ => return Some(transaction),
        }
        None
    }

    /// At the end of a turn, lets the replica work, and sends its directives to the cores.
    pub(super) fn end_replicated_turn(&mut self, cx: &mut impl DhtContext) {
        self.role
            .replica_mut()
            .into_iter()
            .for_each(|replica| replica.on_turn_end(self.limits.snapshot_after, cx));
        if !self.is_order_strict() {
            while let Some(directive) = self.role.replica_mut().and_then(|replica| replica.directives.pop()) {
                self.distribute(&directive);
                self.on_directive(directive, cx);
            }
            for transaction in self
                .role
                .replicated_mut()
                .map(|state| core::mem::take(&mut state.deferred))
                .unwrap_or_default()
            {
                self.begin_strict_order(transaction);
            }
        }
        self.run_directives(cx);
        self.continue_check(cx);
        self.schedule_job_review(cx);
        if let Some(state) = self.role.replicated_mut().filter(|state| state.lease.renewal == Renewal::Needed)
        {
            state.lease.renewal = Renewal::Requested;
            let cores = self.cluster.arrangement().active_cores.max(self.shard.core.0 + 1);
            cx.send_to_core(SEQUENCER, Message::ToReplica(ToReplica::RequestLease { cores }));
        }
    }

    pub(super) fn on_directive(&mut self, directive: Directive, cx: &mut impl DhtContext) {
        self.role
            .replicated_mut()
            .expect("only a replicated node has directives")
            .directives
            .push_back(directive);
        self.run_directives(cx);
    }

    fn run_directives(&mut self, cx: &mut impl DhtContext) {
        while !self.has_lent_stores()
            && let Some(state) = self.role.replicated_mut()
            && let Some(directive) = state.directives.pop_front_if(|directive| {
                // Directives normally wait until no transaction holds or awaits a lock, which may never happen on a busy leader. `Lead` and
                // `Pause` do not use the stores, so they need not wait.
                matches!(directive, Directive::Lead { .. } | Directive::Pause { .. }) || self.locks.is_idle()
            })
        {
            if self.shard.core == SEQUENCER {
                self.relay(&directive);
            }
            let state = self.role.replicated_mut().expect("the role has not changed");
            match directive {
                Directive::Apply { effects, time } => {
                    self.stores.replay_time = self.now;
                    match apply_on_follower(&effects, &mut self.stores) {
                        Some(changes) => self.stats.work.commands += changes,
                        None => cx.fail("the leader has sent changes that this version does not recognize: upgrade this node"),
                    }
                    self.on_effects_applied(Source::Leader);
                    self.journal.changes += u64::from(!effects.is_empty());
                    self.adopt_leader_time(time, cx.wall_time());
                }
                Directive::BeginCheck { cutoff } => {
                    self.stores.iter_mut().for_each(|store| begin_check(store, cutoff))
                }
                Directive::Clear => {
                    self.stores.iter_mut().for_each(|store| store.clear());
                    self.on_effects_applied(Source::Leader);
                }
                Directive::BeginSnapshot { number, is_urgent } => {
                    self.begin_follower_snapshot(SnapshotStart { number, is_urgent }, cx)
                }
                Directive::Fresh { until, .. } if state.role == RaftRole::Following => {
                    state.on_lease(until, cx.now())
                }
                Directive::Lead { term, round } if state.view.is_leader() && state.view.term == term => {
                    state.set_role(RaftRole::Leading { term });
                    self.apply_role();
                    cx.send_to_core(SEQUENCER, Message::ToReplica(ToReplica::Settled { round }));
                }
                Directive::Pause { round } if state.role != RaftRole::Following => {
                    state.set_role(RaftRole::Pausing { term: state.term(), round: Some(round) });
                    self.apply_role();
                }
                // The role has changed since the replica gave this directive.
                Directive::Fresh { .. } | Directive::Lead { .. } | Directive::Pause { .. } => {}
            }
        }
    }
}
