//! Changes the [arrangement](crate::arrangement) by moving stores between cores.
//!
//! The order of a pipeline depends on each request taking one hop, so no request may be on its way to a core while that core gives the
//! store away. A change therefore has three steps:
//!
//! 1. Core 0 makes all cores *park*. Such a core turns pipelining off, and keeps each request that it would send or queue.
//! 2. Once all cores have confirmed, a transaction collects all stores. It queues behind every request that was sent earlier.
//! 3. The last core of that transaction hands the stores out. Each core then *resumes*: it adopts the new arrangement, and submits its
//!    parked requests in order. The messages are published together, so a core has its stores before any request for them arrives.
//!
//! A transaction that starts again, or that serves blocked clients, is not parked. No later request of its client is in progress, so it
//! is simply routed again when it meets a core with a newer arrangement. Moving a store moves one box, whatever the number of its keys.

use super::Engine;
use crate::arrangement::Arrangement;
use crate::execution::outbox::{RearrangementMessage, Resumption, Shipment};
use crate::execution::transaction::{Collected, Plan, Purpose, Transaction};
use crate::log::SEQUENCER;
use crate::message::{DhtContext, LogState, MemoryUse};
use dht_data::keyspace::stores::Stores;
use dht_data::protocol::errors::Error;
use std::sync::Arc;

/// A core's part in the change that is in progress.
#[derive(Debug, Default)]
pub(super) struct Rearrangement {
    /// Present while this core parks. The list is bounded, because each client can have only one outstanding request.
    #[allow(clippy::vec_box, reason = "a transaction keeps its box wherever it goes")]
    parked: Option<Vec<Box<Transaction>>>,
    /// On core 0, the new arrangement and the number of cores that have yet to confirm that they park. It is cleared when core 0 resumes.
    requested: Option<(Arrangement, u16)>,
}

impl Rearrangement {
    #[inline]
    pub(super) fn is_parking(&self) -> bool {
        self.parked.is_some()
    }

    pub(super) fn enqueue(&mut self, transaction: Box<Transaction>) {
        self.parked.as_mut().expect("this core parks").push(transaction);
    }
}

impl Engine {
    /// On core 0, begins a change. No other change may be [in progress](Self::is_rearranging).
    pub(crate) fn rearrange(&mut self, to: Arrangement) {
        let earlier = self.rearrangement.requested.replace((to, self.shard.cores));
        assert!(self.shard.core == SEQUENCER && earlier.is_none(), "core 0 makes one change at a time");
        for core in self.shard.all_cores() {
            self.outbox.ship(core, Shipment::Rearrangement(RearrangementMessage::Park));
        }
    }

    #[inline]
    pub(crate) fn is_rearranging(&self) -> bool {
        self.rearrangement.is_parking() || self.rearrangement.requested.is_some()
    }

    pub(crate) fn on_rearrangement_message(
        &mut self,
        message: RearrangementMessage,
        cx: &mut impl DhtContext,
    ) {
        match message {
            RearrangementMessage::Park => {
                self.rearrangement.parked = Some(Vec::new());
                self.outbox.ship(SEQUENCER, Shipment::Rearrangement(RearrangementMessage::Parking));
            }
            RearrangementMessage::Parking => {
                let (to, missing) =
                    self.rearrangement.requested.as_mut().expect("core 0 has asked for a change");
                *missing -= 1;
                if *missing == 0 {
                    let plan = Plan { to: *to, snapshot: None };
                    self.advance(Transaction::for_stores(Purpose::Rearrange(plan), &self.cluster));
                }
            }
            RearrangementMessage::Resume(resumption) => self.resume(*resumption, cx),
        }
    }

    /// Whether this core keeps some progress for its stores that cannot move with them. A full disk counts too, because reads on the new
    /// holder would wait for the log.
    pub(super) fn has_immovable_work(&self) -> bool {
        self.role.replicated().is_some_and(|state| state.has_directives())
            || self.check_steps.is_hashing()
            || self.stores.iter().any(|store| !store.exports.is_empty())
            || (self.role.is_replicated()
                && !self.is_following()
                && matches!(self.log_state, LogState::Refusing(_)))
    }

    /// Prepares this core's stores for their move, once the transaction has its lock. If the core has work that cannot move, the change is
    /// refused: all stores then return to where they came from.
    pub(super) fn prepare_move(&mut self, plan: &mut Plan) {
        if self.has_immovable_work() {
            plan.to = self.cluster.arrangement();
        }
        plan.snapshot =
            plan.snapshot.into_iter().chain(self.snapshot.current()).max_by_key(|start| start.number);
        // The effects of the old holder must precede those of the new holder in the log.
        self.send_effects();
    }

    /// Sends every core its new stores. This core is the transaction's last stop.
    pub(super) fn hand_out(&mut self, Collected { transaction, mut stores, .. }: Collected, plan: Plan) {
        self.keep_stats_of(&stores);
        let mut shares: Vec<Stores> =
            plan.to.holders().rev().map(|core| stores.split_off(plan.to.first_store(core))).collect();
        let memory: Arc<[MemoryUse]> =
            shares.iter_mut().rev().map(|stores| self.memory_use_of(stores)).collect();
        for core in self.shard.all_cores() {
            let resumption = Resumption {
                plan,
                stores: shares.pop().unwrap_or_default(),
                lock: transaction.stops.get(core.index()).and_then(|stop| stop.lock),
                memory: memory.clone(),
                now: self.clocks(),
            };
            self.outbox
                .ship(core, Shipment::Rearrangement(RearrangementMessage::Resume(Box::new(resumption))));
        }
    }

    fn resume(
        &mut self,
        Resumption { plan, stores, lock, memory, now }: Resumption,
        cx: &mut impl DhtContext,
    ) {
        self.adopt_time(now);
        self.stores = stores;
        if plan.to != self.cluster.arrangement() {
            self.cluster.rearrange(plan.to);
            self.snapshot.continue_with(plan.snapshot.filter(|_| !self.stores.is_empty()));
            self.surveys.abandon();
            if !self.stores.is_empty() {
                // Batch numbers are valid only on their own core, so every key of the stores counts as not yet durable.
                self.journal.add_barrier(None);
            }
            cx.set_accepting_cores(plan.to.client_cores());
        }
        self.reset_memory_uses(&memory);
        self.configure_stores();
        let Rearrangement { parked, .. } = core::mem::take(&mut self.rearrangement);
        lock.into_iter().for_each(|lock| self.locks.release(lock));
        self.requeue_moved_jobs();
        self.continue_migration(cx);
        self.run_granted();
        parked.into_iter().flatten().for_each(|transaction| self.submit(transaction));
    }

    /// Answers the parked requests with an error, as far as they can be refused.
    pub(super) fn refuse_parked(&mut self, error: &Error) {
        let Some(parked) = &mut self.rearrangement.parked else { return };
        for transaction in Vec::from_iter(parked.extract_if(.., |transaction| transaction.can_be_refused())) {
            self.refuse(&transaction, error);
        }
    }
}
