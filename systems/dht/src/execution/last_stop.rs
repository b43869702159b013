//! The last stop of a [transaction](crate::execution::transaction), that is, the last core that it visits. This core executes the
//! transaction's requests and returns the borrowed keys.

use super::Engine;
use crate::execution::executor::{Executor, Interrupted};
use crate::execution::locks::Access;
use crate::execution::outbox::Shipment;
use crate::execution::replies::{self, Header, Kind};
use crate::execution::script_host::{BUDGET, Environment};
use crate::execution::transaction::{Attempt, Collected, Order, Purpose, Release, Retry, Transaction};
use crate::stats::core_stats::StoreStats;
use dht_data::commands::row::{CHANGES_USERS, DENYOOM, PUBSUB, WRITE};
use dht_data::keyspace::Keyspace;
use dht_data::keyspace::common::Source;
use dht_data::keyspace::stores::Stores;
use dht_data::protocol::buffer::{Buffer, Mark};

impl Engine {
    /// Executes a transaction at its last stop, and then releases its locks on all cores that it has visited.
    pub(super) fn finish(&mut self, mut transaction: Box<Transaction>) {
        self.adopt_time(transaction.now);
        if transaction.has(CHANGES_USERS) && self.role.is_replicated() {
            transaction.flags |= WRITE;
        }
        // Evict before the borrowed keys are inserted into this core's store, because eviction must never choose one of them.
        if transaction.may_write() {
            let needs_memory = transaction.has(DENYOOM) || transaction.has_scripts();
            transaction.admission = self.admit(needs_memory.then(|| transaction.requests.len()));
        }
        if self.follows_primary() {
            self.admit_on_replica(&mut transaction);
        }
        let mut stores = Stores::default();
        let (_, earlier) = transaction.stops.split_last_mut().expect("a transaction has a stop");
        for stop in earlier {
            stop.stores.take().into_iter().for_each(|lent| stores.append(*lent));
            stop.loans.iter_mut().for_each(|loan| self.stores.of_slot_mut(loan.slot).accept(loan));
        }
        stores.append(core::mem::take(&mut self.stores));
        self.count_for_inactive(transaction.home, 1);
        self.surveys.record_all(&transaction.requests);
        let mut collected = Collected { transaction, stores, changes: self.journal.changes };
        let Collected { transaction, stores, .. } = &mut collected;
        match transaction.purpose {
            Purpose::PrimaryBatch(ref mut batch) => self.apply_primary_batch(core::mem::take(batch), stores),
            Purpose::BeginSnapshot(start) => self.begin_snapshot_on(stores, start),
            Purpose::BeginCheck(cutoff) => self.begin_check_on(stores, cutoff),
            Purpose::BeginExport(id) => self.begin_export_on(transaction, stores, id),
            Purpose::Rearrange(plan) => return self.hand_out(collected, plan),
            Purpose::Migration => return self.lend_stores_to_migration(collected),
            Purpose::Wait(ref token) if token.is_abandoned() => {}
            Purpose::Wait(ref token) => self.begin_wait(transaction, token, stores),
            Purpose::Wake { database, ref key } => {
                let mut keyspace = Keyspace::new(stores, &mut self.journal, self.now);
                keyspace.end_waking(keyspace.key(key).in_database(database));
            }
            Purpose::Commands | Purpose::Exec { .. } if transaction.attempt == Attempt::OnThread => {
                return self.move_to_thread(collected);
            }
            Purpose::Commands | Purpose::Exec { .. } => return self.execute_rest(collected, true),
        }
        self.conclude(collected, None);
    }

    /// Executes the remaining atomic units of a transaction. A unit is one command or a whole EXEC. `is_first` is false if the transaction
    /// has returned from a pool thread.
    pub(super) fn execute_rest(&mut self, mut collected: Collected, is_first: bool) {
        let Collected { transaction, stores, .. } = &mut collected;
        let mut budget = BUDGET;
        // `is_first` makes the loop run once even for an EXEC without commands, which still needs a reply.
        let mut is_pending = is_first || transaction.position != transaction.requests.end();
        while is_pending {
            let mut buffer = core::mem::take(self.outbox.replies(transaction.home));
            let start = buffer.end();
            let result = self.execute_unit(transaction, stores, &mut budget, &mut buffer);
            self.send_replies(transaction, buffer, start);
            self.serve_waiters(stores, Some(transaction));
            match result {
                Ok(next) => transaction.position = next,
                Err((Retry::OnThread, _)) if transaction.has_all_stores() => {
                    return self.move_to_thread(collected);
                }
                Err(interrupted) => return self.conclude(collected, Some(interrupted)),
            }
            is_pending = transaction.position != transaction.requests.end();
            if is_pending && !self.wakes.is_empty() {
                let next = transaction.position;
                return self.conclude(collected, Some((Retry::AfterWaiters, next)));
            }
        }
        if transaction.blocks_client && !transaction.has_server_commands {
            let header = Header { to: transaction.client(), kind: Kind::Unblock, is_write: false };
            if self.holds_events() && (transaction.has(PUBSUB) || transaction.has_scripts()) {
                // Keep the client blocked until the log is durable. Otherwise its next request could publish on another core, and overtake
                // the messages that are waiting on this core.
                let mut entry = Buffer::default();
                replies::write(header, &mut entry, |_| ());
                self.hold_entries(transaction.home, &mut entry, Mark::default());
            } else {
                replies::write(header, self.outbox.replies(transaction.home), |_| ());
            }
        }
        self.conclude(collected, None);
    }

    fn execute_unit(
        &mut self,
        transaction: &Transaction,
        stores: &mut Stores,
        budget: &mut u64,
        into: &mut Buffer,
    ) -> Result<Mark, Interrupted> {
        let holds = |key: &[u8]| transaction.holds(key, &self.cluster);
        let mut executor = Executor {
            keyspace: Keyspace::new(stores, &mut self.journal, self.now),
            environment: Environment {
                limits: &self.limits,
                names: &self.names,
                stats: &mut self.stats,
                admission: &transaction.admission,
                scope: (!transaction.has_all_stores()).then_some(&holds),
                control: None,
                user: transaction.user.as_deref(),
                budget: *budget,
                warn: self.scripts.warn,
                call_reply: &mut self.scripts.call_reply,
            },
        };
        executor.keyspace.has_copies = transaction.access == Access::Shared;
        executor.keyspace.has_other_nodes = self.cluster.has_other_nodes();
        let result = executor.execute_next(transaction, into);
        *budget = executor.environment.budget;
        result
    }

    /// Sends a buffer of replies to the transaction's client. The replies from `start` on are new, and may have to wait for the log.
    pub(super) fn send_replies(&mut self, transaction: &Transaction, mut buffer: Buffer, start: Mark) {
        self.report_script_denials(transaction.home);
        if transaction.access == Access::Store {
            self.journal.observe_all();
        }
        if transaction.saw_pending_write {
            self.journal.wait_for_other_cores();
        }
        let must_wait = self.end_execution();
        if let Some(held) = self.deliveries.reply_buffer(transaction.home) {
            buffer.move_tail(start, held);
        } else if must_wait && buffer.end() != start {
            self.hold_entries(transaction.home, &mut buffer, start);
        }
        self.outbox.add_replies(transaction.home, buffer);
    }

    /// Must be called before the collected stores leave this core.
    pub(super) fn keep_stats_of(&mut self, collected: &Stores) {
        let first = self.cluster.arrangement().first_store(self.shard.core);
        self.lent_stats = StoreStats::of(collected.iter().filter(|store| store.id >= first));
    }

    /// Returns the borrowed keys and releases all locks. If a script was interrupted, the rest of the transaction starts again.
    pub(super) fn conclude(
        &mut self,
        Collected { mut transaction, mut stores, changes }: Collected,
        retry: Option<Interrupted>,
    ) {
        self.serve_waiters(&mut stores, Some(&transaction));
        let arrangement = self.cluster.arrangement();
        self.stores = stores.split_off(arrangement.first_store(self.shard.core));
        let has_changed = self.journal.changes != changes;
        let snapshot =
            if let Purpose::BeginSnapshot(start) = transaction.purpose { Some(start) } else { None };
        let lock = transaction.stops.pop().and_then(|last| last.lock);
        for mut stop in transaction.stops.drain(..).rev() {
            if transaction.access == Access::Store {
                stop.stores = Some(Box::new(stores.split_off(arrangement.first_store(stop.core))));
            }
            stop.loans.iter_mut().for_each(|loan| self.stores.of_slot_mut(loan.slot).lend(loan));
            let wakes = self.wakes.extract_if(.., |wake| wake.stops[0].core == stop.core).collect();
            let access = transaction.access;
            self.release(Release { stop, access, now: self.clocks(), has_changed, snapshot, wakes });
        }
        if transaction.access == Access::Store {
            self.share_common(Source::ThisNode);
            self.run_instructions();
        }
        core::mem::take(&mut self.wakes).into_iter().for_each(|wake| self.hand_over(wake));
        lock.into_iter().for_each(|lock| self.locks.release(lock));
        if let Some((retry, script)) = retry {
            transaction.escalate(retry, script, &self.cluster);
            self.retry_after_events(transaction);
        } else if transaction.order == Order::Strict {
            self.shard.all_cores().for_each(|core| self.outbox.ship(core, Shipment::EndStrictOrder));
        }
    }
}
