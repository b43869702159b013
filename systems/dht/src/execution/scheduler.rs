//! Decides when a [transaction](super::transaction) may use the keys of this core, and moves transactions along their routes. Each core
//! that a transaction visits is called a stop. The scheduler executes nothing: it returns the transactions that are ready.

use crate::cluster::Cluster;
use crate::execution::claims::owner::{Owner, WaitingClaims};
use crate::execution::dataset::Dataset;
use crate::execution::locks::{Access, Locks};
use crate::execution::outbox::{Outbox, Shipment};
use crate::execution::replies::{self, Header, Kind};
use crate::execution::run::Span;
use crate::execution::transaction::{
    Attempt, FollowUp, Order, Purpose, Release, Stop, Transaction, UndeclaredKeys,
};
use crate::message::{DhtContext, LogState};
use crate::stats::Stats;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::commands::request;
use dht_data::keyspace::journal::Journal;
use dht_data::keyspace::stores::Stores;
use dht_data::protocol::errors::Error;
use machine::CoreId;
use machine::id::Key;
use state::Slot;

/// After a transaction with a reversed route has found its keys locked, `shorten_route` skips this many reversals. A failed reversal costs
/// a round trip, so reversals must be rare while keys are contended.
const REVERSAL_BACKOFF: u8 = 64;
/// Once a turn has produced this many bytes of effects, further commands wait for a later turn. A short request such as RENAME can log a
/// whole large value, so the limits on request sizes do not bound the size of the effects.
const TURN_EFFECTS_MAX: usize = 8 * 1024 * 1024;

#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    pub(super) locks: Locks<Box<Transaction>>,
    pub(super) claims: WaitingClaims,
    /// The number of running transactions with `Order::Strict`. While the number is above 0, core 0 sends no directives.
    strict_transactions: usize,
    /// A transaction normally visits cores in ascending order, but `shorten_route` may reverse that order to save a message. After a
    /// reversed transaction has found its keys locked, this many further reversals are skipped.
    reversal_backoff: u8,
    /// Transactions that will serve blocked clients (waiters). They are started once the current execution has put this core's stores back
    /// into its dataset.
    #[allow(clippy::vec_box, reason = "a transaction keeps its box wherever it goes")]
    pub(super) wakes: Vec<Box<Transaction>>,
    pub(super) undeclared: UndeclaredKeys,
}

impl Scheduler {
    pub(super) fn is_order_strict(&self) -> bool {
        self.strict_transactions > 0
    }

    pub(super) fn end_strict_order(&mut self) {
        self.strict_transactions -= 1;
    }

    /// Pauses all further commands if this turn has produced too many effects.
    #[inline]
    pub(super) fn limit_effects(&mut self, journal: &Journal) {
        self.locks.is_paused |= journal.bytes() >= TURN_EFFECTS_MAX;
    }

    pub(super) fn resume(&mut self) {
        self.locks.is_paused = false;
    }

    /// At the end of a turn, sets the timer that resumes paused commands, unless the log is congested.
    #[inline]
    pub(super) fn end_turn(&mut self, log_state: LogState, cx: &mut impl DhtContext) {
        if self.locks.is_paused && log_state != LogState::Congested {
            cx.set_timer(Timer::Resume.id(), Duration::ZERO);
        }
    }
}

/// The next step for a transaction that has reached a stop, or whose lock has been granted there.
pub(super) enum Arrival {
    /// The transaction may use its keys.
    Ready(Box<Transaction>),
    /// The transaction holds no locks, and must begin its route again.
    StartAgain(Box<Transaction>),
    /// The transaction has requested its lock, which may already have been granted.
    Queued,
}

/// The scheduler, together with the data that it lends and the outbox through which transactions travel.
pub(crate) struct Stops<'a> {
    pub(super) scheduler: &'a mut Scheduler,
    pub(super) data: &'a mut Dataset,
    pub(super) cluster: &'a Cluster,
    pub(super) outbox: &'a mut Outbox,
    pub(super) stats: &'a mut Stats,
}

impl Stops<'_> {
    #[inline]
    pub(super) fn owner(&mut self) -> Owner<'_> {
        let Self { scheduler: Scheduler { claims, locks, .. }, data, cluster, outbox, .. } = self;
        Owner { waiting: claims, locks, data, cluster, outbox }
    }

    /// Makes the claims give way to a transaction that is about to request a lock on `slots`.
    #[inline]
    fn precede_claims(&mut self, transaction: &Transaction, slots: &[Slot]) {
        if self.scheduler.locks.has_recallable() || !self.scheduler.claims.is_empty() {
            self.owner().give_way(transaction, slots);
        }
    }

    /// If a new transaction visits two cores and the second is this core, reverses the route so that it starts here. The other core then
    /// executes the transaction, and returns the borrowed keys together with the reply. That takes two messages instead of three.
    pub(crate) fn shorten_route(&mut self, transaction: &mut Transaction) {
        let ends_here = matches!(&transaction.stops[..], [_, last] if last.core == self.cluster.own_core());
        if ends_here && transaction.access != Access::Store && !self.data.journal.is_following {
            match self.scheduler.reversal_backoff.checked_sub(1) {
                Some(remaining) => self.scheduler.reversal_backoff = remaining,
                None => transaction.stops.reverse(),
            }
        }
    }

    /// Sends a transaction towards its next stop. Returns the transaction if that stop is this core.
    #[inline]
    pub(super) fn route(&mut self, mut transaction: Box<Transaction>) -> Option<Box<Transaction>> {
        if transaction.epoch != self.cluster.epoch() {
            transaction.reroute(self.cluster);
        }
        // On a follower, a transaction with several stops could see a log entry applied on one core but not on another. The transaction
        // therefore uses `Order::Strict`, during which the follower applies no entries.
        if self.data.journal.is_following
            && transaction.order != Order::Strict
            && transaction.next_stop == 0
            && transaction.stops.len() > 1
            && !matches!(transaction.purpose, Purpose::Rearrange(_))
        {
            transaction.order = Order::Strict;
            self.outbox.ship(CoreId(0), Shipment::BeginStrictOrder(transaction));
        } else if transaction.stops[transaction.next_stop].core == self.cluster.own_core() {
            return Some(transaction);
        } else {
            self.send_on(transaction);
        }
        None
    }

    /// Admits a transaction whose next stop is this core. It is `Ready` only at its last stop, and must then be executed at once.
    #[inline]
    pub(super) fn arrive(&mut self, mut transaction: Box<Transaction>) -> Arrival {
        let stop = &transaction.stops[transaction.next_stop];
        self.scheduler.undeclared.learn_from(&transaction);
        let is_last = transaction.next_stop + 1 == transaction.stops.len();
        if is_last && transaction.attempt == Attempt::TurnedBack {
            self.scheduler.reversal_backoff = REVERSAL_BACKOFF;
        }
        let is_free = match transaction.access {
            // A script may take the stores to a pool thread, and a migration or a rearrangement takes them to other cores. The stores are
            // then away after the current event, so such transactions always take the lock.
            Access::Store => {
                self.scheduler.locks.is_idle()
                    && !transaction.has_scripts()
                    && !matches!(transaction.purpose, Purpose::Migration | Purpose::Rearrange(_))
            }
            access => {
                let is_allowed = |slot| self.scheduler.locks.allows(slot, access == Access::Exclusive);
                !self.data.stores.is_empty() && stop.loans.iter().all(|loan| is_allowed(loan.slot))
            }
        };
        if is_last && is_free {
            // The transaction ends before any other can begin, so it needs no lock here.
            Arrival::Ready(transaction)
        } else if transaction.next_stop > 0 && stop.core < transaction.stops[0].core {
            // The transaction is visiting the cores in descending order, so it could deadlock if it waited here.
            self.release_passed_stops(&mut transaction);
            transaction.stops.reverse();
            transaction.attempt = Attempt::TurnedBack;
            Arrival::StartAgain(transaction)
        } else {
            let slots = stop.slots();
            self.precede_claims(&transaction, &slots);
            self.scheduler.locks.request(transaction.access, slots, transaction);
            Arrival::Queued
        }
    }

    /// Returns the outcome for the next transaction whose lock has been granted.
    #[inline]
    pub(super) fn next_granted(&mut self) -> Option<Arrival> {
        let (lock, mut transaction) = self.scheduler.locks.next_granted()?;
        if transaction.epoch != self.cluster.epoch() {
            self.scheduler.locks.release(lock);
            return Some(Arrival::StartAgain(transaction));
        }
        transaction.stops[transaction.next_stop].lock = Some(lock);
        Some(Arrival::Ready(transaction))
    }

    /// Lends the keys to a transaction that has its lock on this core, and sends it to its next stop.
    pub(super) fn lend(&mut self, mut transaction: Box<Transaction>) {
        let stop = &mut transaction.stops[transaction.next_stop];
        self.data.lend(stop, transaction.access);
        transaction.saw_pending_write |= self.data.journal.take_must_wait();
        transaction.next_stop += 1;
        self.send_on(transaction);
    }

    /// After the execution at the last stop, returns the keys and stores to their cores. Returns the lock on this core, if there is one.
    #[inline]
    pub(super) fn give_back(
        &mut self,
        transaction: &mut Transaction,
        mut stores: Stores,
        has_changed: bool,
    ) -> Option<Key> {
        let arrangement = self.cluster.arrangement();
        self.data.stores = stores.split_off(arrangement.first_store(self.cluster.own_core()));
        let snapshot =
            if let Purpose::BeginSnapshot(start) = transaction.purpose { Some(start) } else { None };
        let lock = transaction.stops.pop().and_then(|last| last.lock);
        for mut stop in transaction.stops.drain(..).rev() {
            if transaction.access == Access::Store {
                stop.stores = Some(Box::new(stores.split_off(arrangement.first_store(stop.core))));
            }
            stop.loans.iter_mut().for_each(|loan| self.data.stores.of_slot_mut(loan.slot).lend(loan));
            let wakes: Vec<_> =
                self.scheduler.wakes.extract_if(.., |wake| wake.stops[0].core == stop.core).collect();
            let follow_up =
                (snapshot.is_some() || !wakes.is_empty()).then(|| Box::new(FollowUp { snapshot, wakes }));
            let now = self.data.clock.reading();
            self.release(Release { stop, access: transaction.access, now, has_changed, follow_up });
        }
        lock
    }

    /// `wake` is a transaction that serves the waiters of a key. Requests the lock on that key for `wake`, ahead of all other requests. The
    /// caller must then release its own lock on the key, and call [`next_granted`](Self::next_granted).
    pub(super) fn hand_over(&mut self, wake: Box<Transaction>) {
        let slots = wake.stops[0].slots();
        self.precede_claims(&wake, &slots);
        if let Err(wake) = self.scheduler.locks.request_first(&slots, wake) {
            self.send_on(wake);
        }
    }

    pub(super) fn send_on(&mut self, mut transaction: Box<Transaction>) {
        self.stats.counters.forwarded_to_core += 1;
        if self.data.clock.reading().at >= transaction.now.at {
            transaction.now = self.data.clock.reading();
        }
        self.outbox.ship(transaction.stops[transaction.next_stop].core, Shipment::Transaction(transaction));
    }

    /// Answers the remaining requests of a transaction with an error.
    pub(super) fn refuse(&mut self, transaction: &Transaction, error: &Error) {
        let kind = if matches!(transaction.purpose, Purpose::Wait(_)) { Kind::EndWait } else { Kind::Reply };
        let into = self.outbox.replies(transaction.home);
        let rest =
            if let Purpose::Run(run, _) = &transaction.purpose { Some(run.copy(Span::Rest)) } else { None };
        request::for_each(rest.as_ref().unwrap_or(&transaction.requests), |request| {
            self.stats.refused(Some(request.command), error);
            let header = Header { to: request.reply_to, kind, is_write: false };
            replies::write_error(header, into, error.clone());
        });
        if kind == Kind::Reply && (transaction.blocks_client || rest.is_some()) {
            let header = Header { to: transaction.client(), kind: Kind::Unblock, is_write: false };
            replies::write(header, into, |_| ());
        }
    }

    /// Begins strict order on this core, and passes the transaction on. The last core returns it, and must start it.
    pub(super) fn begin_strict_order(&mut self, transaction: Box<Transaction>) -> Option<Box<Transaction>> {
        self.scheduler.strict_transactions += 1;
        let next = self.cluster.own_core().0 + 1;
        if next < self.cluster.arrangement().cores {
            self.outbox.ship(CoreId(next), Shipment::BeginStrictOrder(transaction));
            None
        } else {
            Some(transaction)
        }
    }

    fn release_passed_stops(&mut self, transaction: &mut Transaction) {
        let passed = core::mem::take(&mut transaction.next_stop);
        for stop in &mut transaction.stops[..passed] {
            self.release_unused(core::mem::replace(stop, stop.unvisited()), transaction.access);
        }
    }

    /// Releases a stop of a transaction that has not been executed.
    pub(super) fn release_unused(&mut self, stop: Stop, access: Access) {
        let now = self.data.clock.reading();
        self.release(Release { stop, access, now, has_changed: false, follow_up: None });
    }

    /// Sends a stop's borrowed keys back to the core that owns them. Keys that were only copied are dropped instead, unless
    /// some of them have expired.
    fn release(&mut self, mut release: Release) {
        if release.access == Access::Shared && !release.has_changed {
            release.stop.loans = Vec::new();
        }
        self.outbox.ship(release.stop.core, Shipment::Release(release));
    }
}
