//! This core's side of [replication](crate::replication): its role, its lease, and the directives (instructions from the replica on core 0)
//! that it carries out.
//!
//! A follower applies each record on all cores in parallel. A read that visits several cores could see a record on one core but not on
//! another. Such a read therefore runs in [strict order](crate::execution::transaction::Order), and core 0 sends no directives, and hence
//! no new records, while such a read is running.

use super::Engine;
use crate::config::replication::Replication;
use crate::execution::checks::begin_check;
use crate::execution::directives::{UNDELEGATED_BYTES_MAX, relay};
use crate::execution::feed::Event;
use crate::execution::outbox::{DirectiveMessage, Shipment};
use crate::execution::raft_state::Replicated;
use crate::execution::role::Role;
use crate::execution::transaction::{SnapshotStart, Transaction};
use crate::log::SEQUENCER;
use crate::membership::view::View;
use crate::message::DhtContext;
use crate::replication::directive::Directive;
use crate::shard_map::topology::Topology;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::keyspace::apply::apply_on_follower;
use dht_data::keyspace::common::Source;
use dht_data::keyspace::stores::Stores;
use std::collections::VecDeque;
use std::sync::Arc;

const UNKNOWN_EFFECTS: &str =
    "the leader has sent changes that this version does not recognize: upgrade this node";

impl Engine {
    /// Makes this a core of a replicated node. It must be called before the recovery.
    pub(crate) fn enable_replication(&mut self, config: &Replication) {
        self.recovery.tail_bytes = if self.shard.core == SEQUENCER { config.tail_bytes } else { 0 };
        self.role = Role::ReplicatedWorker(Box::new(Replicated::new(config)));
        self.data.journal.job_queues = config.job_queues.clone();
        for store in self.data.stores.iter_mut() {
            store.programs.are_scripts_replicated = true;
            store.users.is_replicated = true;
        }
        self.apply_role();
    }

    pub(crate) fn set_topology(&mut self, topology: Arc<Topology>) {
        if let Some(state) = self.role.replicated_mut() {
            self.data.journal.events.shard_role = state.set_topology(topology);
        }
        if self.slots().depend_on_topology() {
            self.update_slot_states();
        }
    }

    /// Handles a new `View`, which reports the current leader and term. Returns whether this node has stopped being the leader.
    pub(crate) fn on_view(&mut self, view: View, cx: &mut impl DhtContext) -> bool {
        let is_deposed = self.role.replicated_mut().is_some_and(|state| state.set_view(view));
        if is_deposed {
            // Send the pending effects before the journal gets the new role, so that they are labelled with the old term.
            self.log.send_effects(&mut self.data.journal, &mut self.outbox);
            if self.long_script.is_running() {
                cx.restart("this node has lost the leadership during a long script, so it reloads its data from disk");
            }
            self.apply_role();
        }
        is_deposed
    }

    /// Allows or prevents changes of the data, according to the role.
    pub(super) fn apply_role(&mut self) {
        let raft = self.role.replicated();
        self.data.apply_role(raft.map(Replicated::role), self.following.follows_primary());
        if let Some(raft) = raft {
            self.log.state = raft.log_state();
        }
    }

    /// At the end of a turn, lets the replica work, and sends its directives to the cores.
    pub(super) fn end_replicated_turn(&mut self, cx: &mut impl DhtContext) {
        if let Some(replica) = self.role.replica_mut() {
            replica.on_turn_end(self.settings.limits().snapshot_after, cx);
        }
        if !(self.scheduler.is_order_strict() || self.rearrangement.is_parking())
            && let Role::Replica { state, replica, .. } = &mut self.role
        {
            let bytes_max = self.settings.small_bytes_max.unwrap_or(UNDELEGATED_BYTES_MAX);
            let ready =
                state.directives.send(&mut replica.directives, bytes_max, &self.cluster, &mut self.outbox);
            self.run_directives(cx);
            for transaction in ready {
                self.begin_strict_order(transaction);
            }
        }
        self.run_directives(cx);
        self.checks.end_turn(&mut self.data, cx);
        self.job_reviews.schedule(&self.data, &self.log, cx);
        self.role.replicated_mut().into_iter().for_each(|state| state.renew_lease(&self.cluster, cx));
    }

    pub(super) fn has_waiting_directives(&self) -> bool {
        self.role.replicated().is_some_and(|state| !state.directives.waiting.is_empty())
    }

    /// Executes a transaction with `Purpose::Apply`.
    pub(super) fn run_on_all_stores(
        &mut self,
        directive: &Directive,
        is_early: bool,
        transaction: &Transaction,
        stores: &mut Stores,
    ) {
        stores.replay_time = self.data.now();
        let message = match directive {
            _ if is_early => DirectiveMessage::Done([directive.clone()].into()),
            Directive::Apply { effects, .. } => match apply_on_follower(effects, stores) {
                Some(changes) => {
                    self.stats.work.commands += changes;
                    DirectiveMessage::Applied(effects.clone())
                }
                None => DirectiveMessage::Invalid,
            },
            Directive::BeginExport(id) => {
                self.begin_export(*id, transaction, stores);
                DirectiveMessage::Done(VecDeque::new())
            }
            _ => unreachable!("no other directive needs all stores"),
        };
        self.outbox.ship(SEQUENCER, Shipment::Directive(message));
    }

    pub(super) fn on_directive_message(&mut self, message: DirectiveMessage, cx: &mut impl DhtContext) {
        let directives =
            &mut self.role.replicated_mut().expect("only a replicated node has directives").directives;
        match message {
            DirectiveMessage::Run(directive, part) => directives.waiting.push_back((directive, part)),
            DirectiveMessage::Distribute(mut batch) => {
                directives.distribute(&mut batch, &self.cluster, &mut self.outbox);
                self.outbox.ship(SEQUENCER, Shipment::Directive(DirectiveMessage::Done(batch)));
            }
            DirectiveMessage::Done(rest) => directives.on_done(rest),
            DirectiveMessage::Applied(effects) => {
                directives.on_done(VecDeque::new());
                self.feed.on_applied(Event::Record(effects));
                self.data.journal.changes += 1;
            }
            DirectiveMessage::Invalid => cx.fail(UNKNOWN_EFFECTS),
        }
        self.run_directives(cx);
    }

    fn run_directives(&mut self, cx: &mut impl DhtContext) {
        self.role.replicated_mut().into_iter().for_each(|state| state.directives.report_to(&mut self.feed));
        while !self.data.has_lent_stores()
            && let Some(state) = self.role.replicated_mut()
            && let Some((directive, part)) = state.directives.pop(self.scheduler.locks.is_idle())
        {
            if self.shard.core == SEQUENCER {
                relay(&directive, &self.cluster, &mut self.outbox);
            }
            match directive {
                Directive::Apply { effects, time } => {
                    let changes = match part {
                        Some(part) => self.data.apply_part(&effects, &part),
                        None => self.data.apply(&effects),
                    };
                    match changes {
                        Some(changes) => self.stats.work.commands += changes,
                        None => cx.fail(UNKNOWN_EFFECTS),
                    }
                    self.on_effects_applied(Source::Leader);
                    self.data.journal.changes += u64::from(!effects.is_empty());
                    self.data.clock.adopt_leader_time(time, cx.wall_time());
                }
                Directive::BeginCheck { cutoff } => {
                    self.data.stores.iter_mut().for_each(|store| begin_check(store, cutoff))
                }
                Directive::Clear => {
                    self.data.stores.iter_mut().for_each(|store| store.clear());
                    self.on_effects_applied(Source::Leader);
                }
                Directive::BeginSnapshot { number, is_urgent } => {
                    // All cores of a follower begin the copy at the same position in the log.
                    let start = SnapshotStart { number, is_urgent };
                    self.snapshot.begin_on(&mut self.data.stores, start, self.data.journal.changes);
                    cx.set_timer(Timer::SnapshotStep.id(), Duration::ZERO);
                }
                Directive::BeginExport(_) => unreachable!("a transaction begins an export"),
                Directive::Fresh { .. } | Directive::Lead { .. } | Directive::Pause { .. } => {
                    if state.on_directive(&directive, cx) {
                        self.apply_role();
                    }
                }
            }
        }
    }
}
