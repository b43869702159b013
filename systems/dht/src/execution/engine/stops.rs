//! Acts on the decisions of the [scheduler](crate::execution::scheduler), and takes back the keys and stores that transactions have
//! borrowed.

use super::Engine;
use crate::execution::claims::borrower::Outcome;
use crate::execution::claims::message::ToBorrower;
use crate::execution::job_reviews::JobReviews;
use crate::execution::locks::Access;
use crate::execution::outbox::{Resumption, Shipment, Shipments};
use crate::execution::publishing::Deferred;
use crate::execution::scheduler::{Arrival, Stops};
use crate::execution::transaction::{Plan, Purpose, Release, Transaction};
use crate::message::DhtContext;
use dht_data::keyspace::{Keyspace, loan};
use dht_data::protocol::errors::Error;
use machine::CoreId;
use state::table::PREFETCH_MAX;

impl Engine {
    /// Prepares the transaction of a client of this core. Returns whether the client's further requests must wait for it.
    pub(crate) fn mark_blocks_client(&self, transaction: &mut Transaction) -> bool {
        let runs_at_once = transaction.stops[0].core == self.shard.core && self.can_execute_on(&[]);
        // A transaction that is parked may get a route with several stops.
        transaction.blocks_client = transaction.could_be_overtaken()
            || self.rearrangement.is_parking()
            || !(runs_at_once || self.settings.limits().has_parallel_pipelines);
        transaction.blocks_client
    }

    /// Starts a new transaction. It waits if the arrangement is about to change.
    pub(crate) fn submit(&mut self, mut transaction: Box<Transaction>) {
        self.generations.join(&mut transaction.generation);
        if !self.rearrangement.is_parking() {
            if self.borrower.accepts(&transaction) {
                return self.on_borrower_message(self.shard.core, ToBorrower::Begin(transaction));
            }
            return self.advance(transaction);
        }
        match self.long_script.check_busy() {
            // The change waits for the long script, and so would a parked request.
            Err(error) if transaction.can_be_refused() => self.stops().refuse(&transaction, &error),
            _ => self.rearrangement.enqueue(transaction),
        }
    }

    pub(super) fn on_borrower_message(&mut self, from: CoreId, message: ToBorrower) {
        let Self { borrower, scheduler, data, cluster, outbox, stats, .. } = self;
        match borrower.on_message(from, message, &mut Stops { scheduler, data, cluster, outbox, stats }) {
            Some(Outcome::Execute(transaction)) => {
                self.finish(transaction);
                self.run_granted();
            }
            Some(Outcome::Travel(transaction)) => self.advance(transaction),
            None => {}
        }
    }

    /// Prefetches the keys that the first shipments claim, return or use next. Returns the number of shipments that it has covered.
    pub(crate) fn prefetch_shipments(&self, shipments: &Shipments) -> usize {
        let count = shipments.len().min(PREFETCH_MAX / 2);
        let loans = || shipments.range(..count).flat_map(Shipment::loans).take(PREFETCH_MAX);
        if loans().next().is_some() {
            loan::prefetch(loans(), &self.data.stores);
            loans().for_each(|loan| self.scheduler.locks.prefetch(loan.slot));
        }
        self.prefetch_runs(shipments, count);
        count
    }

    /// Starts a transaction without requests that collects the stores of all cores.
    pub(super) fn collect_stores(&mut self, purpose: Purpose) {
        self.submit(Transaction::for_stores(purpose, &self.cluster));
    }

    /// Takes a transaction to its next stop.
    pub(super) fn advance(&mut self, mut transaction: Box<Transaction>) {
        self.generations.join(&mut transaction.generation);
        let Some(mut transaction) = self.stops().route(transaction) else { return };
        if let Err(error) = self.long_script.check_busy()
            && transaction.can_be_refused()
        {
            return self.stops().refuse(&transaction, &error);
        }
        if let Purpose::Apply { is_early, .. } = &mut transaction.purpose {
            *is_early |= self.has_waiting_directives();
        }
        match self.stops().arrive(transaction) {
            Arrival::Ready(transaction) => {
                self.finish(transaction);
                self.run_granted();
            }
            Arrival::StartAgain(transaction) => self.advance(transaction),
            Arrival::Queued => self.run_granted(),
        }
    }

    pub(super) fn run_granted(&mut self) {
        while let Some(arrival) = self.stops().next_granted() {
            match arrival {
                Arrival::Ready(transaction)
                    if matches!(transaction.purpose, Purpose::Rearrange(_)) && !self.has_immovable_work() =>
                {
                    // The events of the next holder must not overtake those that wait for the log here.
                    self.continue_after_events(Deferred::Rearrangement(transaction));
                }
                Arrival::Ready(transaction) => self.use_stop(transaction),
                Arrival::StartAgain(transaction) => self.advance(transaction),
                Arrival::Queued => {}
            }
        }
        if !self.scheduler.locks.freed.is_empty() {
            self.stops().owner().retry();
        }
    }

    /// Executes a transaction that has its lock on this core, or lends it the keys and sends it on.
    #[inline]
    fn use_stop(&mut self, mut transaction: Box<Transaction>) {
        if let Purpose::Rearrange(plan) = &mut transaction.purpose {
            self.prepare_move(plan);
        }
        if transaction.next_stop + 1 == transaction.stops.len() {
            return self.finish(transaction);
        }
        self.stops().lend(transaction);
    }

    /// Continues a transaction after the events that are waiting on this core have been sent.
    pub(super) fn continue_after_events(&mut self, deferred: Deferred) {
        if let Some(deferred) = self.publisher.defer(deferred) {
            self.continue_deferred(deferred);
        }
    }

    pub(super) fn continue_deferred(&mut self, deferred: Deferred) {
        match deferred {
            Deferred::Retry(transaction) => self.stops().send_on(transaction),
            Deferred::Rearrangement(transaction) => self.use_stop(transaction),
        }
    }

    pub(super) fn begin_strict_order(&mut self, transaction: Box<Transaction>) {
        if let Some(transaction) = self.stops().begin_strict_order(transaction) {
            self.advance(transaction);
        }
    }

    /// Answers the queued and the parked requests with an error, as far as they can be refused.
    pub(super) fn refuse_waiting(&mut self, error: &Error) {
        let mut waiting = self.scheduler.locks.withdraw(|transaction| transaction.can_be_refused());
        waiting.extend(self.rearrangement.withdraw_refusable());
        for transaction in waiting {
            self.stops().refuse(&transaction, error);
        }
    }

    pub(super) fn on_release(&mut self, release: Release, cx: &mut impl DhtContext) {
        let Release { mut stop, access, now, has_changed, follow_up } = release;
        let returns_stores = stop.stores.is_some();
        self.adopt_time(now);
        if let Some(stores) = stop.stores.take() {
            self.data.stores = *stores;
            self.configure_stores();
            if has_changed {
                self.data.journal.add_barrier(None);
            }
        }
        if access == Access::Shared && has_changed {
            // The transaction has found copies expired. The originals must not outlive them, even if the clock has been set back since.
            let mut keyspace = Keyspace::new(&mut self.data.stores, &mut self.data.journal, now.wall);
            stop.loans.drain(..).for_each(|loan| keyspace.expire_in_all_databases(&loan.key));
            self.end_removals();
        }
        self.data.take_back(&mut stop, has_changed);
        if let Some(follow_up) = follow_up {
            if let Some(start) = follow_up.snapshot {
                self.snapshot.begin(start, self.data.journal.changes);
            }
            follow_up.wakes.into_iter().for_each(|wake| self.stops().hand_over(wake));
        }
        self.scheduler.locks.release(stop.lock.expect("every stop but the last has a lock"));
        if returns_stores {
            self.continue_migration(cx);
        }
        self.run_granted();
    }

    /// Whether this core keeps some progress for its stores that cannot move with them. A full disk counts too, because reads on the new
    /// holder would wait for the log.
    fn has_immovable_work(&self) -> bool {
        self.has_waiting_directives()
            || self.checks.is_hashing()
            || self.data.stores.iter().any(|store| !store.exports.is_empty())
            || (self.role.is_replicated() && !self.data.journal.is_following && self.log.refusal().is_some())
    }

    /// Prepares this core's stores for their move, once the transaction has its lock. If the core has work that cannot move, the change is
    /// refused: all stores then return to where they came from.
    fn prepare_move(&mut self, plan: &mut Plan) {
        if self.has_immovable_work() {
            plan.to = self.cluster.arrangement();
        }
        plan.snapshot =
            plan.snapshot.into_iter().chain(self.snapshot.current()).max_by_key(|start| start.number);
        // The effects of the old holder must precede those of the new holder in the log.
        self.log.send_effects(&mut self.data.journal, &mut self.outbox);
    }

    /// Ends a [change of the arrangement](crate::execution::rearrangement) on this core.
    pub(super) fn resume(
        &mut self,
        Resumption { plan, stores, lock, memory, now }: Resumption,
        cx: &mut impl DhtContext,
    ) {
        self.adopt_time(now);
        self.data.replace_stores(stores);
        if plan.to != self.cluster.arrangement() {
            self.cluster.rearrange(plan.to);
            self.snapshot.continue_with(plan.snapshot.filter(|_| !self.data.stores.is_empty()));
            self.surveys.abandon();
            if !self.data.stores.is_empty() {
                // Batch numbers are valid only on their own core, so every key of the stores counts as not yet durable.
                self.data.journal.add_barrier(None);
            }
            cx.set_accepting_cores(plan.to.client_cores());
        }
        self.memory.reset(plan.to, &memory);
        self.configure_stores();
        let parked = self.rearrangement.end();
        lock.into_iter().for_each(|lock| self.scheduler.locks.release(lock));
        // The stores may have missed the first review of the term on their way to this core.
        if self.data.has_job_queues() && JobReviews::may_review(&self.data, &self.log) {
            self.data.keyspace().requeue_jobs(|slot| self.scheduler.locks.is_unheld(slot));
            self.end_direct_execution();
        }
        self.continue_migration(cx);
        self.run_granted();
        parked.for_each(|transaction| self.submit(transaction));
    }
}
