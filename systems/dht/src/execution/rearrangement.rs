//! Changes the [arrangement](crate::arrangement) by moving stores between cores.
//!
//! A forwarded request takes one hop, which keeps the requests on a key in order. None may be on its way to a core while that core gives
//! the store away. A change therefore has three steps:
//!
//! 1. Core 0 makes all cores *park*. Such a core turns pipelining off, and keeps each request that it would send or queue.
//! 2. Once all cores have confirmed, a transaction collects all stores. It queues behind every request that was sent earlier.
//! 3. The last core of that transaction hands the stores out. Each core then *resumes*: it adopts the new arrangement, and submits its
//!    parked requests in order. The messages are published together, so a core has its stores before any request for them arrives.
//!
//! A hopping run is not parked, and neither is a transaction that starts again or that serves blocked clients. No later request of its
//! client is in progress, so it is simply routed again when it meets a core with a newer arrangement. Moving a store moves one box,
//! whatever the number of its keys.

use crate::arrangement::Arrangement;
use crate::execution::memory::MemoryLimit;
use crate::execution::outbox::{Outbox, RearrangementMessage, Resumption, Shipment};
use crate::execution::transaction::{Collected, Plan, Transaction};
use crate::log::SEQUENCER;
use crate::message::MemoryUse;
use dht_data::keyspace::stores::Stores;
use machine::{CoreId, Now};
use std::sync::Arc;

/// A core's part in the change that is in progress.
#[derive(Debug, Default)]
pub(crate) struct Rearrangement {
    /// Present while this core parks. The list is bounded, because each client can have only one outstanding request.
    #[allow(clippy::vec_box, reason = "a transaction keeps its box wherever it goes")]
    parked: Option<Vec<Box<Transaction>>>,
    /// On core 0, the new arrangement and the number of cores that have yet to confirm that they park. It is cleared when core 0 resumes.
    requested: Option<(Arrangement, u16)>,
}

impl Rearrangement {
    #[inline]
    pub(crate) fn is_parking(&self) -> bool {
        self.parked.is_some()
    }

    pub(super) fn enqueue(&mut self, transaction: Box<Transaction>) {
        self.parked.as_mut().expect("this core parks").push(transaction);
    }

    /// On core 0, begins a change. No other change may be [in progress](Self::is_in_progress).
    pub(crate) fn begin(&mut self, to: Arrangement, outbox: &mut Outbox) {
        let earlier = self.requested.replace((to, to.cores));
        assert!(outbox.own_core() == SEQUENCER && earlier.is_none(), "core 0 makes one change at a time");
        outbox.ship_to_all(|| Shipment::Rearrangement(RearrangementMessage::Park));
    }

    #[inline]
    pub(crate) fn is_in_progress(&self) -> bool {
        self.is_parking() || self.requested.is_some()
    }

    pub(super) fn begin_parking(&mut self, outbox: &mut Outbox) {
        self.parked = Some(Vec::new());
        outbox.ship(SEQUENCER, Shipment::Rearrangement(RearrangementMessage::Parking));
    }

    /// On core 0, records that a core parks. Once all cores do, returns the plan for the transaction that collects the stores.
    pub(super) fn on_parking(&mut self) -> Option<Plan> {
        let (to, missing) = self.requested.as_mut().expect("core 0 has asked for a change");
        *missing -= 1;
        (*missing == 0).then_some(Plan { to: *to, snapshot: None })
    }

    /// Sends every core its new stores. This core is the transaction's last stop.
    pub(super) fn hand_out(
        Collected { transaction, mut stores, .. }: Collected,
        plan: Plan,
        limit: &mut MemoryLimit,
        now: Now,
        outbox: &mut Outbox,
    ) {
        let mut shares: Vec<Stores> =
            plan.to.holders().rev().map(|core| stores.split_off(plan.to.first_store(core))).collect();
        let memory: Arc<[MemoryUse]> =
            shares.iter().rev().map(|stores| limit.measure(stores, now.wall)).collect();
        for core in (0..plan.to.cores).map(CoreId) {
            let resumption = Resumption {
                plan,
                stores: shares.pop().unwrap_or_default(),
                lock: transaction.stops.get(core.index()).and_then(|stop| stop.lock),
                memory: memory.clone(),
                now,
            };
            outbox.ship(core, Shipment::Rearrangement(RearrangementMessage::Resume(Box::new(resumption))));
        }
    }

    /// Ends the change on this core, and returns the parked transactions in their order.
    pub(super) fn end(&mut self) -> impl Iterator<Item = Box<Transaction>> + use<> {
        core::mem::take(self).parked.into_iter().flatten()
    }

    /// Removes the parked transactions that can be refused.
    pub(super) fn withdraw_refusable(&mut self) -> impl Iterator<Item = Box<Transaction>> {
        self.parked.iter_mut().flat_map(|parked| parked.extract_if(.., |waiting| waiting.can_be_refused()))
    }
}
