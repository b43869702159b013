//! Sends the claims of the transactions that this core will execute, and collects the answers.

use super::message::{KeyClaim, Refusal, ToBorrower};
use crate::execution::locks::{Access, ClaimId};
use crate::execution::outbox::Shipment;
use crate::execution::scheduler::Stops;
use crate::execution::transaction::{Attempt, Purpose, Stop, Transaction};
use dht_data::config::keyspace_events::KeyspaceEvents;
use machine::{CoreId, Metrics};
use std::collections::BTreeMap;

/// A transaction with fewer stops travels, which takes fewer messages and at most one more hop.
const STOPS_MIN: usize = 3;
/// After this many recalls, a transaction travels, so that it cannot starve.
const RECALLS_MAX: u8 = 8;
/// After a claim has met a hot slot, this many transactions travel without trying claims.
const HOT_SLOT_BACKOFF: u8 = 64;

#[derive(Debug, Default)]
pub(crate) struct Borrower {
    /// The transactions with unanswered claims, by their number. Each client has at most one.
    pending: BTreeMap<u32, Pending>,
    next_number: u32,
    backoff: u8,
    executed: u64,
    recalls: u64,
    fallbacks: u64,
}

#[derive(Debug)]
struct Pending {
    /// The transaction has only the stops whose claims are answered, in the order of the answers.
    transaction: Box<Transaction>,
    id: ClaimId,
    unanswered: usize,
    recalls: u8,
    /// The transaction holds no locks, and will travel once all claims are answered.
    has_given_up: bool,
}

/// The next step of a transaction that has no unanswered claims.
pub(in crate::execution) enum Outcome {
    Execute(Box<Transaction>),
    Travel(Box<Transaction>),
}

impl Borrower {
    /// Decides whether a new transaction uses claims. A blocking command does not, because many clients tend to wait for the same keys.
    #[inline]
    pub(in crate::execution) fn accepts(&mut self, transaction: &Transaction) -> bool {
        let is_suitable = transaction.stops.len() >= STOPS_MIN
            && transaction.access != Access::Store
            && matches!(transaction.purpose, Purpose::Commands | Purpose::Run(..) | Purpose::Exec { .. });
        if is_suitable && self.backoff > 0 {
            self.backoff -= 1;
            return false;
        }
        is_suitable
    }

    pub(in crate::execution) fn on_message(
        &mut self,
        from: CoreId,
        message: ToBorrower,
        stops: &mut Stops<'_>,
    ) -> Option<Outcome> {
        let pending = match message {
            ToBorrower::Begin(transaction) => return self.begin(transaction, stops),
            ToBorrower::Granted { number, stop, now, saw_pending_write } => {
                let pending = self.on_answer(number, stop);
                pending.transaction.saw_pending_write |= saw_pending_write;
                if now.at >= pending.transaction.now.at {
                    pending.transaction.now = now;
                }
                pending
            }
            ToBorrower::Refused { number, stop, reason } => {
                if reason == Refusal::HotSlot {
                    self.backoff = HOT_SLOT_BACKOFF;
                }
                let pending = self.on_answer(number, stop);
                pending.has_given_up = true;
                pending
            }
            ToBorrower::Recalled { number } => {
                // In all other cases, the release is already on its way.
                let pending = self.pending.get_mut(&number).filter(|pending| !pending.has_given_up)?;
                self.recalls += 1;
                pending.on_recall(from, stops);
                pending
            }
        };
        // A paused core must execute nothing.
        pending.has_given_up |= stops.scheduler.locks.is_paused;
        if pending.has_given_up {
            pending.release_all(stops);
        }
        let complete = (pending.unanswered == 0).then_some(pending.id.number);
        complete.map(|number| self.end(number))
    }

    fn begin(&mut self, mut transaction: Box<Transaction>, stops: &mut Stops<'_>) -> Option<Outcome> {
        let journal = &stops.data.journal;
        // Events that wait for the log keep their order only on one core. Transactions on the same keys travel to the same last stop.
        let holds_events = journal.holds_replies()
            && (transaction.may_publish() || journal.notifications != KeyspaceEvents::default());
        let is_possible =
            transaction.epoch == stops.cluster.epoch() && !journal.is_following && !holds_events;
        if !is_possible {
            return Some(Outcome::Travel(transaction));
        }
        let began_at = transaction.began_at;
        let id = ClaimId { began_at, borrower: stops.cluster.own_core(), number: self.next_number };
        self.next_number = self.next_number.wrapping_add(1);
        if !stops.data.is_holder() {
            let holder = transaction.stops[id.number as usize % transaction.stops.len()].core;
            stops.outbox.ship(holder, Shipment::ToBorrower(ToBorrower::Begin(transaction)));
            return None;
        }
        if transaction.stops.iter().all(|stop| stop.core != id.borrower) {
            // A lock without slots keeps this core's stores here for the execution.
            transaction.stops.push(Stop::new(id.borrower));
        }
        let mut pending = Pending { transaction, id, unanswered: 0, recalls: 0, has_given_up: false };
        while let Some(stop) = pending.transaction.stops.pop() {
            pending.claim(stop, stops);
        }
        self.pending.insert(id.number, pending);
        None
    }

    fn on_answer(&mut self, number: u32, stop: Stop) -> &mut Pending {
        let pending = self.pending.get_mut(&number).expect("a transaction waits for all answers");
        pending.transaction.stops.push(stop);
        pending.unanswered -= 1;
        pending
    }

    fn end(&mut self, number: u32) -> Outcome {
        let pending = self.pending.remove(&number).expect("a transaction ends once");
        let own = pending.index_of(pending.id.borrower);
        let mut transaction = pending.transaction;
        if pending.has_given_up {
            self.fallbacks += 1;
            transaction.stops.retain(|stop| !stop.loans.is_empty());
            transaction.stops.sort_unstable_by_key(|stop| stop.core);
            return Outcome::Travel(transaction);
        }
        self.executed += 1;
        transaction.attempt = Attempt::Claimed;
        assert!(transaction.stops.iter().all(|stop| stop.lock.is_some()), "all claims are granted");
        transaction.next_stop = transaction.stops.len() - 1;
        transaction.stops.swap(own, transaction.next_stop);
        Outcome::Execute(transaction)
    }

    pub(crate) fn write_metrics(&self, into: &mut Metrics) {
        into.counter(
            "ringwise_dht_parallel_transactions_total",
            "transactions that collected their keys from several cores at once",
            self.executed,
        );
        into.counter(
            "ringwise_dht_parallel_recalls_total",
            "times that such a transaction gave keys back to let another go first",
            self.recalls,
        );
        into.counter(
            "ringwise_dht_parallel_fallbacks_total",
            "transactions that visited the cores one by one after a failed parallel attempt",
            self.fallbacks,
        );
    }
}

impl Pending {
    fn index_of(&self, core: CoreId) -> usize {
        self.transaction.stops.iter().position(|stop| stop.core == core).expect("the core has answered")
    }

    fn claim(&mut self, stop: Stop, stops: &mut Stops<'_>) {
        let transaction = &self.transaction;
        let core = stop.core;
        let claim = KeyClaim { id: self.id, stop, access: transaction.access, epoch: transaction.epoch };
        self.unanswered += 1;
        stops.stats.counters.forwarded_to_core += u64::from(core != self.id.borrower);
        stops.outbox.ship(core, Shipment::KeyClaim(claim));
    }

    fn on_recall(&mut self, owner: CoreId, stops: &mut Stops<'_>) {
        self.recalls += 1;
        if self.recalls == RECALLS_MAX {
            self.has_given_up = true;
            return;
        }
        let index = self.index_of(owner);
        let granted = self.transaction.stops.swap_remove(index);
        let stop = granted.unvisited();
        stops.release_unused(granted, self.transaction.access);
        self.claim(stop, stops);
    }

    fn release_all(&mut self, stops: &mut Stops<'_>) {
        let access = self.transaction.access;
        for stop in self.transaction.stops.iter_mut().filter(|stop| stop.lock.is_some()) {
            stops.release_unused(core::mem::replace(stop, stop.unvisited()), access);
        }
    }
}
