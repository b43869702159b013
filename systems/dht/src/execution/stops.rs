//! A core's part in a [transaction](crate::execution::transaction): the core locks its keys, lends them to the transaction, and takes them
//! back afterwards. Each core that a transaction visits is called a stop.

use super::Engine;
use crate::execution::locks::Access;
use crate::execution::outbox::Shipment;
use crate::execution::route::Router;
use crate::execution::transaction::{Attempt, Order, Purpose, Release, Stop, Transaction};
use crate::message::DhtContext;
use crate::stats::core_stats::StoreStats;
use dht_data::commands::request::Request;
use dht_data::keyspace::Keyspace;
use dht_data::keyspace::store::StoreId;
use machine::CoreId;
use state::Slot;

/// After a transaction with a reversed route has found its keys locked, `shorten_route` skips this many reversals. A failed reversal costs
/// a round trip, so reversals must be rare while keys are contended.
const REVERSAL_BACKOFF: u8 = 64;

impl Engine {
    pub(crate) fn router(&self, port: Option<StoreId>) -> Router<'_> {
        Router {
            cluster: &self.cluster,
            limits: &self.limits,
            undeclared: &self.scripts.undeclared,
            has_one_holder: self.cluster.arrangement().data_cores == 1 && !self.rearrangement.is_parking(),
            port,
        }
    }

    /// Queues a single-key request until the lock on its slot is released.
    #[cold]
    pub(super) fn wait_for_lock(&mut self, home: CoreId, request: &Request<'_>) {
        self.advance(Transaction::for_command(request, home, self.router(None)));
    }

    /// If a new transaction visits two cores and the second is this core, reverses the route so that it starts here. The other core then
    /// executes the transaction, and returns the borrowed keys together with the reply. That takes two messages instead of three.
    pub(crate) fn shorten_route(&mut self, transaction: &mut Transaction) {
        let ends_here = matches!(&transaction.stops[..], [_, last] if last.core == self.shard.core);
        if ends_here && transaction.access != Access::Store && !self.journal.is_following {
            match self.reversal_backoff.checked_sub(1) {
                Some(remaining) => self.reversal_backoff = remaining,
                None => transaction.stops.reverse(),
            }
        }
    }

    /// Prepares the transaction of a client of this core. Returns whether the client's further requests must wait for it.
    pub(crate) fn mark_blocks_client(&self, transaction: &mut Transaction) -> bool {
        // A transaction that is parked may get a route with several stops.
        transaction.blocks_client = transaction.could_be_overtaken() || self.rearrangement.is_parking();
        transaction.blocks_client
    }

    /// Starts a new transaction. It waits if the arrangement is about to change.
    pub(crate) fn submit(&mut self, mut transaction: Box<Transaction>) {
        self.join_generation(&mut transaction);
        if !self.rearrangement.is_parking() {
            return self.advance(transaction);
        }
        match self.check_busy() {
            // The change waits for the long script, and so would a parked request.
            Err(error) if transaction.can_be_refused() => self.refuse(&transaction, &error),
            _ => self.rearrangement.enqueue(transaction),
        }
    }

    #[inline]
    fn join_generation(&self, transaction: &mut Transaction) {
        if self.role.is_replicated() {
            transaction.generation.get_or_insert_with(|| self.migration_work.generation.clone());
        }
    }

    /// Takes a transaction to its next stop.
    pub(super) fn advance(&mut self, mut transaction: Box<Transaction>) {
        self.join_generation(&mut transaction);
        if transaction.epoch != self.cluster.epoch() {
            transaction.reroute(&self.cluster);
        }
        // On a follower, a transaction with several stops could see a log entry applied on one core but not on another. The transaction
        // therefore uses `Order::Strict`, during which the follower applies no entries.
        if self.journal.is_following
            && transaction.order != Order::Strict
            && transaction.next_stop == 0
            && transaction.stops.len() > 1
            && !matches!(transaction.purpose, Purpose::Rearrange(_))
        {
            transaction.order = Order::Strict;
            return self.outbox.ship(CoreId(0), Shipment::BeginStrictOrder(transaction));
        }
        let stop = &transaction.stops[transaction.next_stop];
        if stop.core != self.shard.core {
            return self.send_on(transaction);
        }
        if let Err(error) = self.check_busy()
            && transaction.can_be_refused()
        {
            return self.refuse(&transaction, &error);
        }
        self.scripts.undeclared.learn_from(&transaction);
        let is_last = transaction.next_stop + 1 == transaction.stops.len();
        if is_last && transaction.attempt == Attempt::TurnedBack {
            self.reversal_backoff = REVERSAL_BACKOFF;
        }
        let is_free = match transaction.access {
            // A script may take the stores to a pool thread, and a migration or a rearrangement takes them to other cores. The stores are
            // then away after this call returns, so such transactions always take the lock.
            Access::Store => {
                self.locks.is_idle()
                    && !transaction.has_scripts()
                    && !matches!(transaction.purpose, Purpose::Migration | Purpose::Rearrange(_))
            }
            access => {
                let is_allowed = |slot| self.locks.allows(slot, access == Access::Exclusive);
                !self.stores.is_empty() && stop.loans.iter().all(|loan| is_allowed(loan.slot))
            }
        };
        if is_last && is_free {
            // The transaction ends within this call, so it needs no lock here.
            if let Some(transaction) = self.check_order(transaction) {
                self.finish(transaction);
                self.run_granted();
            }
        } else if transaction.next_stop > 0 && stop.core < transaction.stops[0].core {
            // The transaction is visiting the cores in descending order, so it could deadlock if it waited here.
            self.restart_in_ascending_order(transaction);
        } else {
            let mut slots: Vec<_> = stop.loans.iter().map(|loan| loan.slot).collect();
            slots.dedup();
            self.locks.request(transaction.access, slots, transaction);
            self.run_granted();
        }
    }

    /// `wake` is a transaction that serves the waiters of a key. Requests the lock on that key for `wake`, ahead of all other requests. The
    /// caller must then release its own lock on the key, and call [`run_granted`](Self::run_granted).
    pub(super) fn hand_over(&mut self, wake: Box<Transaction>) {
        match &wake.stops[0].loans[..] {
            [key] => self.locks.request_first(key.slot, wake),
            // A lock on two slots must not skip ahead in their queues, because that could cause a deadlock.
            _ => self.send_on(wake),
        }
    }

    pub(super) fn send_on(&mut self, mut transaction: Box<Transaction>) {
        self.stats.counters.forwarded_to_core += 1;
        if self.clock_read_at >= transaction.now.at {
            transaction.now = self.clocks();
        }
        self.outbox.ship(transaction.stops[transaction.next_stop].core, Shipment::Transaction(transaction));
    }

    pub(super) fn run_granted(&mut self) {
        while let Some((lock, transaction)) = self.locks.next_granted() {
            if transaction.epoch != self.cluster.epoch() {
                self.locks.release(lock);
                self.advance(transaction);
                continue;
            }
            let Some(mut transaction) = self.check_order(transaction) else {
                self.locks.release(lock);
                continue;
            };
            transaction.stops[transaction.next_stop].lock = Some(lock);
            if matches!(transaction.purpose, Purpose::Rearrange(_)) && !self.has_immovable_work() {
                // The events of the next holder must not overtake those that wait for the log here.
                self.continue_after_events(transaction);
            } else {
                self.use_stop(transaction);
            }
        }
    }

    /// Executes a transaction that has its lock on this core, or lends it the keys and sends it on.
    #[inline]
    pub(super) fn use_stop(&mut self, mut transaction: Box<Transaction>) {
        if let Purpose::Rearrange(plan) = &mut transaction.purpose {
            self.prepare_move(plan);
        }
        if transaction.next_stop + 1 == transaction.stops.len() {
            return self.finish(transaction);
        }
        let stop = &mut transaction.stops[transaction.next_stop];
        self.lend(stop, transaction.access);
        transaction.saw_pending_write |= self.journal.take_must_wait();
        transaction.next_stop += 1;
        self.send_on(transaction);
    }

    /// Checks whether a transaction conflicts with pipelined writes to its keys on this core. Returns `None` if the transaction was
    /// restarted.
    fn check_order(&mut self, transaction: Box<Transaction>) -> Option<Box<Transaction>> {
        let slots = transaction.stops[transaction.next_stop].loans.iter().map(|loan| loan.slot);
        if let (Order::Optimistic { began_at }, 1..) = (transaction.order, transaction.next_stop) {
            let has_conflict = match transaction.access {
                Access::Store => self.pipelined_writes.has_any_since(began_at, (0..).map_while(Slot::new)),
                Access::Shared | Access::Exclusive => {
                    self.pipelined_writes.has_any_since(began_at, slots.clone())
                }
            };
            if has_conflict {
                self.restart(transaction);
                return None;
            }
        }
        if transaction.is_pipelined && transaction.may_write() {
            slots.for_each(|slot| self.pipelined_writes.record(slot));
        }
        Some(transaction)
    }

    /// Releases a transaction's locks on the cores that it has already visited, and sends the transaction to core 0 to start again with
    /// `Order::Strict`, which suspends pipelining.
    #[cold]
    fn restart(&mut self, mut transaction: Box<Transaction>) {
        self.release_passed_stops(&mut transaction);
        transaction.order = Order::Strict;
        self.outbox.ship(CoreId(0), Shipment::BeginStrictOrder(transaction));
    }

    #[cold]
    fn restart_in_ascending_order(&mut self, mut transaction: Box<Transaction>) {
        self.release_passed_stops(&mut transaction);
        transaction.stops.reverse();
        transaction.attempt = Attempt::TurnedBack;
        self.advance(transaction);
    }

    fn release_passed_stops(&mut self, transaction: &mut Transaction) {
        let passed = core::mem::take(&mut transaction.next_stop);
        for stop in &mut transaction.stops[..passed] {
            let visited = core::mem::replace(stop, stop.unvisited());
            let release = Release {
                stop: visited,
                access: transaction.access,
                now: self.clocks(),
                has_changed: false,
                snapshot: None,
                wakes: Vec::new(),
            };
            self.release(release);
        }
    }

    pub(super) fn begin_strict_order(&mut self, transaction: Box<Transaction>) {
        self.strict_transactions += 1;
        let next = self.shard.core.0 + 1;
        if next < self.shard.cores {
            self.outbox.ship(CoreId(next), Shipment::BeginStrictOrder(transaction));
        } else {
            self.advance(transaction);
        }
    }

    fn lend(&mut self, stop: &mut Stop, access: Access) {
        let bytes = self.stores.size().bytes;
        for loan in &mut stop.loans {
            self.journal.observe(loan.slot);
            let store = self.stores.of_slot_mut(loan.slot);
            if access == Access::Shared { store.lend_copy(loan, self.now) } else { store.lend(loan) }
        }
        stop.lent_bytes = bytes.saturating_sub(self.stores.size().bytes);
        self.memory.lent_bytes += stop.lent_bytes;
        if access == Access::Store {
            self.journal.observe_all();
            self.lent_stats = StoreStats::of(self.stores.iter());
            stop.stores = Some(Box::new(core::mem::take(&mut self.stores)));
        }
    }

    pub(super) fn on_release(&mut self, release: Release, cx: &mut impl DhtContext) {
        let Release { mut stop, access, now, has_changed, snapshot, wakes } = release;
        let returns_stores = stop.stores.is_some();
        self.adopt_time(now);
        if let Some(stores) = stop.stores.take() {
            self.stores = *stores;
            self.configure_stores();
            if has_changed {
                self.journal.add_barrier(None);
            }
        }
        if access == Access::Shared && has_changed {
            // The transaction has found copies expired. The originals must not outlive them, even if the clock has been set back since.
            let mut keyspace = Keyspace::new(&mut self.stores, &mut self.journal, now.wall);
            stop.loans.drain(..).for_each(|loan| keyspace.expire_in_all_databases(&loan.key));
            self.end_removals();
        }
        for loan in &mut stop.loans {
            self.stores.of_slot_mut(loan.slot).accept(loan);
            if has_changed {
                self.journal.add_barrier(Some(loan.slot));
            }
        }
        self.memory.lent_bytes -= stop.lent_bytes;
        if let Some(start) = snapshot {
            self.snapshot.begin(start, self.journal.changes);
        }
        wakes.into_iter().for_each(|wake| self.hand_over(wake));
        self.locks.release(stop.lock.expect("every stop but the last has a lock"));
        if returns_stores {
            self.continue_migration(cx);
        }
        self.run_granted();
    }

    /// Sends a stop's borrowed keys back to the core that owns them. Keys that were only copied are dropped instead, unless
    /// some of them have expired.
    pub(super) fn release(&mut self, mut release: Release) {
        if release.access == Access::Shared && !release.has_changed {
            release.stop.loans.clear();
        }
        self.outbox.ship(release.stop.core, Shipment::Release(Box::new(release)));
    }
}
