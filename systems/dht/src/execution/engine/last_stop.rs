//! The last stop of a [transaction](crate::execution::transaction), that is, the last core that it visits. This core executes the
//! transaction's requests and returns the borrowed keys.

use super::Engine;
use crate::execution::checks::begin_check;
use crate::execution::dataset::Dataset;
use crate::execution::executor::{Executor, Interrupted};
use crate::execution::locks::Access;
use crate::execution::migration::shipment::MigrationShipment;
use crate::execution::outbox::{ReplicaOfEvent, Shipment};
use crate::execution::publishing::Deferred;
use crate::execution::rearrangement::Rearrangement;
use crate::execution::replies::{self, Header, Kind};
use crate::execution::run::Span;
use crate::execution::script_host::BUDGET;
use crate::execution::transaction::{Attempt, Collected, Order, Purpose, Retry, Transaction};
use crate::log::SEQUENCER;
use crate::log::sequencer::LogInput;
use crate::message::DhtContext;
use crate::replicaof::batch::{Batch, Outcome};
use dht_data::commands::row::{CHANGES_USERS, DENYOOM, WRITE};
use dht_data::keyspace::common::Source;
use dht_data::keyspace::stores::Stores;
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::errors::StorageError;
use machine::Parcel;

/// Under a memory limit, the transaction of a run ends once the data have grown by this multiple of the size of its requests. A short
/// request such as SETRANGE can need any amount of memory.
const RUN_GROWTH_FACTOR: u64 = 2;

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
        if self.following.follows_primary() {
            self.following.admit(&mut transaction, self.log.state);
        }
        self.count_for_inactive(transaction.home, 1);
        self.surveys.record_all(&transaction.requests);
        let mut collected = self.data.collect(transaction);
        let Collected { transaction, stores, .. } = &mut collected;
        match transaction.purpose {
            Purpose::PrimaryBatch(ref mut batch) => self.apply_primary_batch(core::mem::take(batch), stores),
            Purpose::BeginSnapshot(start) => {
                self.snapshot.begin_on(stores, start, self.data.journal.changes);
                self.ship_after_effects(Shipment::Log(LogInput::SnapshotPoint(start.number)));
            }
            Purpose::BeginCheck(cutoff) => {
                stores.iter_mut().for_each(|store| begin_check(store, cutoff));
                self.ship_after_effects(Shipment::CheckPoint { cutoff, term: self.data.journal.term });
            }
            Purpose::Apply { ref entry, is_early } => {
                self.run_on_all_stores(entry, is_early, transaction, stores)
            }
            Purpose::BeginExport(id) => self.begin_export(id, transaction, stores),
            Purpose::Rearrange(plan) => {
                self.data.keep_stats_of(stores, &self.cluster);
                let now = self.data.clock.reading();
                return Rearrangement::hand_out(collected, plan, &mut self.memory, now, &mut self.outbox);
            }
            Purpose::Migration => {
                self.data.keep_stats_of(stores, &self.cluster);
                let stores = Box::new(MigrationShipment::Stores(collected));
                return self.ship_after_effects(Shipment::Migration(stores));
            }
            Purpose::Wait(ref token) if token.is_abandoned() => {}
            Purpose::Wait(ref token) => self.begin_wait(transaction, token, stores),
            Purpose::Wake { database, ref key } => {
                let mut keyspace = self.data.keyspace_of(stores);
                keyspace.end_waking(keyspace.key(key).in_database(database));
            }
            Purpose::Run(_, span) => self.execute_part_of_run(transaction, stores, span),
            Purpose::Commands | Purpose::Exec { .. } if transaction.attempt == Attempt::OnThread => {
                return self.move_to_thread(collected);
            }
            Purpose::Commands | Purpose::Exec { .. } => return self.execute_rest(collected, true),
        }
        self.conclude(collected, None);
    }

    /// Sends a shipment to core 0, which then has the effects of all earlier commands, and of no later command.
    pub(crate) fn ship_after_effects(&mut self, shipment: Shipment) {
        self.log.send_effects(&mut self.data.journal, &mut self.outbox);
        self.outbox.ship(SEQUENCER, shipment);
    }

    /// Applies a batch of the primary's changes, on the last core that the batch's transaction visits. The resulting effects are sent to
    /// core 0 first, and then the batch is returned there.
    fn apply_primary_batch(&mut self, mut batch: Box<Batch>, stores: &mut Stores) {
        let Self { data: Dataset { journal, clock, .. }, settings, names, stats, log, .. } = self;
        match log.refusal().or((batch.term != journal.term).then_some(StorageError::NotLeader)) {
            Some(error) => batch.outcome = Outcome::Refused(error.into()),
            None => batch.apply(stores, journal, settings.limits(), &names.renamed, stats, clock.now()),
        }
        self.end_execution_without_reply();
        self.ship_after_effects(Shipment::ReplicaOf(ReplicaOfEvent::Applied(batch)));
    }

    /// Executes the requests for which a run has borrowed the keys. It leaves requests to the run as soon as they might get other results
    /// than one by one, because the transaction was admitted only once, and has kept its keys from the waiters.
    fn execute_part_of_run(&mut self, transaction: &mut Transaction, stores: &mut Stores, span: Span) {
        if span == Span::Rest && transaction.check_admission().is_err() {
            return;
        }
        let measure = |stores: &mut Stores| {
            stores.measure();
            stores.size().bytes
        };
        let growth_max = RUN_GROWTH_FACTOR * transaction.requests.len() as u64;
        let bytes_max = self.memory.is_enabled().then(|| measure(stores) + growth_max);
        loop {
            let result = self.execute_and_reply(transaction, stores, &mut { BUDGET });
            transaction.position = result.expect("a run has no scripts");
            if transaction.position == transaction.requests.end()
                || !self.scheduler.wakes.is_empty()
                || self.scheduler.locks.is_paused
                || bytes_max.is_some_and(|bytes_max| measure(stores) > bytes_max)
            {
                return;
            }
            self.count_for_inactive(transaction.home, 1);
        }
    }

    /// Executes the remaining atomic units of a transaction. A unit is one command or a whole EXEC. `is_first` is false if the transaction
    /// has returned from a pool thread.
    fn execute_rest(&mut self, mut collected: Collected, is_first: bool) {
        let Collected { transaction, stores, changes } = &mut collected;
        let mut budget = BUDGET;
        // `is_first` makes the loop run once even for an EXEC without commands, which still needs a reply.
        let mut is_pending = is_first || transaction.position != transaction.requests.end();
        while is_pending {
            match self.execute_and_reply(transaction, stores, &mut budget) {
                Ok(next) => transaction.position = next,
                Err((Retry::OnThread, _)) if transaction.has_all_stores() => {
                    return self.move_to_thread(collected);
                }
                Err(interrupted) => return self.conclude(collected, Some(interrupted)),
            }
            is_pending = transaction.position != transaction.requests.end();
            if is_pending && !self.scheduler.wakes.is_empty() {
                let next = transaction.position;
                return self.conclude(collected, Some((Retry::AfterWaiters, next)));
            }
        }
        if transaction.blocks_client && !transaction.has_server_commands {
            let header = Header { to: transaction.client(), kind: Kind::Unblock, is_write: false };
            let has_notified = self.data.journal.changes != *changes && self.holds_notifications();
            if has_notified || (self.publisher.holds_events(&self.data) && transaction.may_publish()) {
                // Keep the client blocked until the log is durable. Otherwise its next request could publish on another core, and overtake
                // the messages that are waiting on this core.
                replies::write(header, self.log.held_replies(&self.data.journal, transaction.home), |_| ());
            } else {
                replies::write(header, self.outbox.replies(transaction.home), |_| ());
            }
        }
        self.conclude(collected, None);
    }

    /// Executes one unit, sends its replies, and serves the waiters of the keys that it has changed.
    fn execute_and_reply(
        &mut self,
        transaction: &Transaction,
        stores: &mut Stores,
        budget: &mut u64,
    ) -> Result<Mark, Interrupted> {
        let mut buffer = core::mem::take(self.outbox.replies(transaction.home));
        let start = buffer.end();
        let result = self.execute_unit(transaction, stores, budget, &mut buffer);
        self.send_replies(transaction, buffer, start);
        self.serve_waiters(stores, Some(transaction));
        result
    }

    fn execute_unit(
        &mut self,
        transaction: &Transaction,
        stores: &mut Stores,
        budget: &mut u64,
        into: &mut Buffer,
    ) -> Result<Mark, Interrupted> {
        let holds = |key: &[u8]| transaction.holds(key, &self.cluster);
        let Transaction { admission, user, .. } = transaction;
        let Self { scripts, settings, names, stats, .. } = self;
        let mut environment =
            scripts.environment(settings.limits(), names, stats, admission, user.as_deref());
        environment.scope = (!transaction.has_all_stores()).then_some(&holds);
        environment.budget = *budget;
        let mut executor = Executor { keyspace: self.data.keyspace_of(stores), environment };
        executor.keyspace.has_copies = transaction.access == Access::Shared;
        executor.keyspace.has_other_nodes = self.cluster.has_other_nodes();
        let result = executor.execute_next(transaction, into);
        *budget = executor.environment.budget;
        result
    }

    #[cold]
    fn move_to_thread(&mut self, collected: Collected) {
        self.data.keep_stats_of(&collected.stores, &self.cluster);
        self.long_script.enqueue(collected, &mut self.data, self.shard, &mut self.outbox);
    }

    pub(super) fn on_long_script_done(&mut self, result: Parcel, cx: &mut impl DhtContext) {
        let Self { long_script, data, log, stats, outbox, .. } = self;
        let (mut collected, replies) = long_script.on_done(result, data, log, stats, outbox, cx);
        let Collected { transaction, stores, .. } = &mut collected;
        let mut buffer = core::mem::take(self.outbox.replies(transaction.home));
        let start = buffer.end();
        replies.copy(Mark::default(), replies.end(), &mut buffer);
        self.send_replies(transaction, buffer, start);
        self.serve_waiters(stores, Some(transaction));
        self.execute_rest(collected, false);
        self.configure_stores();
        self.continue_migration(cx);
        self.run_granted();
    }

    /// Sends a buffer of replies to the transaction's client. The replies from `start` on are new, and may have to wait for the log.
    pub(super) fn send_replies(&mut self, transaction: &Transaction, mut buffer: Buffer, start: Mark) {
        self.outbox.send_script_denials(transaction.home, &mut self.stats);
        if transaction.access == Access::Store {
            self.data.journal.observe_all();
        }
        if transaction.saw_pending_write {
            self.data.journal.wait_for_other_cores();
        }
        let must_wait = self.end_execution();
        if let Some(held) = self.publisher.deliveries.reply_buffer(transaction.home) {
            buffer.move_tail(start, held);
        } else if must_wait && buffer.end() != start {
            buffer.move_tail(start, self.log.held_replies(&self.data.journal, transaction.home));
        }
        self.outbox.add_replies(transaction.home, buffer);
    }

    /// Returns the borrowed keys and releases all locks. If a script was interrupted, the rest of the transaction starts again. If the
    /// transaction belongs to a run, the run continues.
    pub(super) fn conclude(
        &mut self,
        Collected { mut transaction, mut stores, changes }: Collected,
        retry: Option<Interrupted>,
    ) {
        self.serve_waiters(&mut stores, Some(&transaction));
        let has_changed = self.data.journal.changes != changes;
        let lock = self.stops().give_back(&mut transaction, stores, has_changed);
        if transaction.access == Access::Store {
            self.share_common(Source::ThisNode);
            self.run_instructions();
        }
        core::mem::take(&mut self.scheduler.wakes).into_iter().for_each(|wake| self.stops().hand_over(wake));
        lock.into_iter().for_each(|lock| self.scheduler.locks.release(lock));
        if let Some((retry, script)) = retry {
            transaction.escalate(retry, script, &self.cluster);
            return self.continue_after_events(Deferred::Retry(transaction));
        }
        if transaction.order == Order::Strict {
            self.outbox.ship_to_all(|| Shipment::EndStrictOrder);
        }
        if let Purpose::Run(mut run, _) = transaction.purpose {
            run.skip(transaction.position);
            self.pass_on(run, has_changed);
        }
    }
}
