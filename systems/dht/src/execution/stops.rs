//! A core's part in a [transaction](crate::execution::transaction): it locks and lends its keys, executes the commands if it is
//! the last stop, and takes its keys back.

use super::{AT_HOME, Engine};
use crate::commands::request::{self, Request};
use crate::commands::row::Handler;
use crate::execution::exec::{self, EXEC_REPLY_MAX};
use crate::execution::locks::Access;
use crate::execution::outbox::Shipment;
use crate::execution::replies::{self, Header, Kind};
use crate::execution::transaction::{Order, Purpose, Release, Router, Stop, Transaction};
use crate::keyspace::Keyspace;
use crate::keyspace::store::Store;
use crate::protocol::errors::Result;
use crate::protocol::reply::{Reply, ReplyTo};
use crate::stats::core_stats::StoreStats;
use machine::CoreId;
use state::Slot;

impl Engine {
    pub(crate) fn router(&self, is_at_core_port: bool) -> Router<'_> {
        Router { cluster: &self.cluster, limits: &self.limits, shard: self.shard, is_at_core_port }
    }

    /// Queues a single-key request until the lock on its slot is released.
    #[cold]
    pub(super) fn wait_for_lock(&mut self, home: CoreId, request: &Request<'_>) {
        self.submit(Transaction::for_command(request, home, self.router(false)));
    }

    /// Takes a transaction to its next stop.
    pub(crate) fn submit(&mut self, transaction: Box<Transaction>) {
        let stop = &transaction.stops[transaction.next_stop];
        if stop.core != self.shard.core {
            return self.send_on(transaction);
        }
        let is_last = transaction.next_stop + 1 == transaction.stops.len();
        let is_free = match transaction.access {
            Access::Store => self.locks.is_idle(),
            access => {
                let is_allowed = |slot| self.locks.allows(slot, access == Access::Exclusive);
                self.store.is_some() && stop.loans.iter().all(|loan| is_allowed(loan.slot))
            }
        };
        if is_last && is_free {
            // The transaction ends within this call, so it needs no lock here.
            if let Some(mut transaction) = self.check_order(transaction) {
                self.finish(&mut transaction);
            }
        } else {
            let mut slots: Vec<_> = stop.loans.iter().map(|loan| loan.slot).collect();
            slots.dedup();
            self.locks.request(transaction.access, slots, transaction);
            self.run_granted();
        }
    }

    fn send_on(&mut self, mut transaction: Box<Transaction>) {
        self.stats.counters.forwarded_to_core += 1;
        transaction.now = transaction.now.max(self.now);
        self.outbox.ship(transaction.stops[transaction.next_stop].core, Shipment::Transaction(transaction));
    }

    pub(super) fn run_granted(&mut self) {
        while let Some((lock, transaction)) = self.locks.next_granted() {
            let Some(mut transaction) = self.check_order(transaction) else {
                self.locks.release(lock);
                continue;
            };
            if transaction.next_stop + 1 == transaction.stops.len() {
                self.finish(&mut transaction);
                self.locks.release(lock);
                continue;
            }
            let stop = &mut transaction.stops[transaction.next_stop];
            stop.lock = Some(lock);
            self.lend(stop, transaction.access);
            transaction.saw_pending_write |= self.journal.take_must_wait();
            transaction.next_stop += 1;
            self.send_on(transaction);
        }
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
        if transaction.is_pipelined && transaction.writes {
            slots.for_each(|slot| self.pipelined_writes.record(slot));
        }
        Some(transaction)
    }

    /// Releases the stops that a transaction has passed, and sends it to core 0 to begin strict order.
    #[cold]
    fn restart(&mut self, mut transaction: Box<Transaction>) {
        let passed = core::mem::take(&mut transaction.next_stop);
        for stop in &mut transaction.stops[..passed] {
            let visited = core::mem::replace(stop, stop.unvisited());
            let release = Release { stop: visited, now: self.now, has_changed: false, snapshot: None };
            self.release(release, transaction.access);
        }
        transaction.order = Order::Strict;
        self.outbox.ship(CoreId(0), Shipment::BeginStrictOrder(transaction));
    }

    pub(super) fn begin_strict_order(&mut self, transaction: Box<Transaction>) {
        self.strict_transactions += 1;
        let next = self.shard.core.0 + 1;
        if next < self.shard.cores {
            self.outbox.ship(CoreId(next), Shipment::BeginStrictOrder(transaction));
        } else {
            self.submit(transaction);
        }
    }

    fn lend(&mut self, stop: &mut Stop, access: Access) {
        let store = self.store.as_mut().expect(AT_HOME);
        let bytes = store.bytes();
        for loan in &mut stop.loans {
            self.journal.observe(loan.slot);
            if access == Access::Shared { store.lend_copy(loan, self.now) } else { store.lend(loan) }
        }
        stop.lent_bytes = bytes.saturating_sub(store.bytes()) as u64;
        self.memory.lent_bytes += stop.lent_bytes;
        if access == Access::Store {
            self.journal.observe_all();
            self.lent_stats = StoreStats::of(store);
            stop.store = self.store.take();
        }
    }

    pub(super) fn on_release(&mut self, Release { mut stop, now, has_changed, snapshot }: Release) {
        self.advance_time(now);
        if let Some(store) = stop.store.take() {
            self.store = Some(store);
            self.configure_store();
            if has_changed {
                self.journal.add_barrier(None);
            }
        }
        let store = self.store.as_mut().expect(AT_HOME);
        for loan in &mut stop.loans {
            store.accept(loan);
            if has_changed {
                self.journal.add_barrier(Some(loan.slot));
            }
        }
        self.memory.lent_bytes -= stop.lent_bytes;
        if let Some(start) = snapshot {
            self.snapshot.begin(start, self.journal.changes);
        }
        self.locks.release(stop.lock.expect("every stop but the last has a lock"));
        self.run_granted();
    }

    /// Executes a transaction at its last stop, and releases the earlier stops.
    fn finish(&mut self, transaction: &mut Transaction) {
        self.advance_time(transaction.now);
        transaction.stops.pop();
        // Evict before the borrowed keys are inserted into this core's store, because eviction must never choose one of them.
        let bytes = transaction.needs_memory.then_some(|| transaction.requests.len());
        let admission = if transaction.writes { self.admit_write(bytes) } else { Ok(()) };
        let changes = self.journal.changes;
        let mut stores: Vec<Box<Store>> =
            transaction.stops.iter_mut().filter_map(|stop| stop.store.take()).collect();
        let mut own = self.store.take().expect(AT_HOME);
        transaction.stops.iter_mut().flat_map(|stop| &mut stop.loans).for_each(|loan| own.accept(loan));
        stores.push(own);
        let mut snapshot = None;
        match &transaction.purpose {
            Purpose::BeginSnapshot(start) => {
                self.begin_snapshot_on(&mut stores, *start);
                snapshot = Some(*start);
            }
            Purpose::BeginExport(id) => self.begin_export_on(&mut stores, *id),
            Purpose::Command(reply_to) | Purpose::Exec { reply_to, .. } => {
                self.execute_and_reply(transaction, *reply_to, admission, &mut stores);
            }
        }
        let mut own = stores.pop().expect("this core's store is the last");
        let has_changed = self.journal.changes != changes;
        for mut stop in transaction.stops.drain(..).rev() {
            stop.store = stores.pop();
            stop.loans.iter_mut().for_each(|loan| own.lend(loan));
            self.release(Release { stop, now: self.now, has_changed, snapshot }, transaction.access);
        }
        self.store = Some(own);
        if transaction.order == Order::Strict {
            self.shard.all_cores().for_each(|core| self.outbox.ship(core, Shipment::EndStrictOrder));
        }
    }

    /// Returns the keys that were borrowed at a stop to their owning core. Keys that were only copied are dropped instead.
    fn release(&mut self, mut release: Release, access: Access) {
        if access == Access::Shared {
            release.stop.loans.clear();
        }
        self.outbox.ship(release.stop.core, Shipment::Release(Box::new(release)));
    }

    fn execute_and_reply(
        &mut self,
        transaction: &Transaction,
        to: ReplyTo,
        admission: Result,
        stores: &mut [Box<Store>],
    ) {
        let home = transaction.home;
        let header = |kind| Header { to, kind, is_write: transaction.writes };
        let mut buffer = core::mem::take(self.outbox.replies(home));
        // The last stop has been taken off the route.
        if !transaction.stops.is_empty() && !transaction.has_server_commands {
            replies::write(header(Kind::Unblock), &mut buffer, |_| ());
        }
        let start = buffer.end();
        let first_kind = if transaction.has_server_commands { Kind::BeginExec } else { Kind::Reply };
        let mut entry = replies::begin(header(first_kind), &mut buffer);
        let mut keyspace = Keyspace::new(stores, &mut self.journal, self.now);
        keyspace.client = to.conn.to_bits();
        keyspace.scan_end = transaction.scan_end;
        keyspace.has_other_nodes = self.cluster.has_other_nodes();
        let mut is_allowed = false;
        let opening = Reply::write(&mut buffer, to.format, |reply| {
            is_allowed = match &transaction.purpose {
                Purpose::Exec { count, watched, .. } => {
                    exec::open(*count, watched, admission, &mut keyspace, reply)?
                }
                _ => admission.map(|()| true)?,
            };
            Ok(())
        });
        opening.err().inspect(|error| self.stats.error(error));
        let length_max = buffer.charged_len() + EXEC_REPLY_MAX;
        request::for_each(&transaction.requests, |request| match request.command.handler {
            _ if !is_allowed => {}
            Handler::Server(_) | Handler::Container => {
                replies::finish(entry, &mut buffer);
                entry = replies::begin(header(Kind::ContinueExec), &mut buffer);
            }
            Handler::Keys(_) | Handler::Stores(..) => {
                self.stats.work_for_core(request, home);
                self.surveys.record(request);
                let result = exec::execute_one(
                    request,
                    &self.limits,
                    &mut keyspace,
                    to.format,
                    length_max,
                    &mut buffer,
                );
                result.err().inspect(|error| self.stats.failed(request.command, error));
            }
        });
        replies::finish(entry, &mut buffer);
        if transaction.has_server_commands {
            replies::write(header(Kind::Unblock), &mut buffer, |_| ());
        }
        if transaction.access == Access::Store {
            self.journal.observe_all();
        }
        if transaction.saw_pending_write {
            self.journal.wait_for_other_cores();
        }
        if self.end_execution() {
            self.hold_entries(home, &mut buffer, start);
        }
        self.outbox.add_replies(home, buffer);
    }
}
