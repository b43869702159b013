//! Executes data commands on the cores that own their keys.
//!
//! A command on one key is executed at once if this core owns the key, and is otherwise added to the batch of requests that this core sends
//! to the owner at the end of the turn. In this module, a [`transaction`] is not limited to MULTI and EXEC: it executes any command or EXEC
//! that needs keys of several cores, and any command that must wait because its slot is locked. This layer has no access to the state of
//! client connections. Each reply is addressed by its connection and by a ticket that identifies the request on that connection. Replies go
//! through the [`outbox`].

pub(crate) mod blocking;
pub(crate) mod checks;
mod clock;
mod common;
mod deliveries;
mod distribution;
mod durability;
mod exec;
mod executor;
mod exports;
mod following;
mod forwarded;
pub(crate) mod inspection;
mod invariants;
mod job_reviews;
mod last_stop;
mod locks;
mod long_script;
mod maintenance;
mod memory;
mod memory_shares;
mod migration;
pub(crate) mod outbox;
pub(crate) mod ownership;
mod pipelined_writes;
mod publishing;
mod queued_memory;
pub(crate) mod raft_state;
mod rearrangement;
mod replicated;
pub(crate) mod replies;
pub(crate) mod role;
mod route;
mod script_control;
mod script_host;
mod scripts;
mod settings;
mod snapshot;
mod stops;
mod survey;
mod tracked_requests;
mod tracking;
pub(crate) mod transaction;
mod users;

use crate::cluster::Cluster;
use crate::log::SEQUENCER;
use crate::log::recovery::{Recovery, Summary};
use crate::log::sequencer::{LogInput, Sequencer};
use crate::message::{DhtContext, LogState};
use crate::node_config::replication::Replication;
use crate::replication::Replica;
use crate::stats::Stats;
use crate::stats::core_stats::{CoreStats, StoreStats};
use checks::CheckSteps;
use deliveries::Deliveries;
use dht_data::commands::names::CommandNames;
use dht_data::commands::request::Request;
use dht_data::commands::row::PREFETCHES;
use dht_data::commands::row::{DENYOOM, WRITE};
use dht_data::config::encoding_parameters::EncodingParameters;
use dht_data::config::settings::Settings;
use dht_data::config::{Config, Limits};
use dht_data::keyspace::Keyspace;
use dht_data::keyspace::common::{Common, Source};
use dht_data::keyspace::directory::TopicKind;
use dht_data::keyspace::journal::Journal;
use dht_data::keyspace::stores::Stores;
use dht_data::protocol::buffer::Buffer;
use dht_data::protocol::errors::{Result, StorageError};
use dht_data::protocol::reply::Reply;
use durability::HeldReplies;
use exports::Exports;
use following::Following;
use job_reviews::JobReviews;
use locks::Locks;
use long_script::LongScript;
use machine::{CoreId, Instant, Recovered, Seed, ShardInfo, WallTime};
use maintenance::Maintenance;
use memory::MemoryLimit;
use migration::cores::MigrationWork;
use outbox::{Outbox, Shipment};
use ownership::{OwnershipView, check_served};
use pipelined_writes::PipelinedWrites;
use publishing::OutgoingEvents;
use rearrangement::Rearrangement;
use role::Role;
use scripts::Scripts;
use settings::SettingSources;
use snapshot::SnapshotCopy;
use state::Slot;
use state::table::EntryLocation;
use state::table::Object;
use std::sync::Arc;
use survey::Surveys;
use tracked_requests::execute_tracked;
use transaction::{Admission, Transaction};

/// One core's data, and everything that executes commands on it.
#[derive(Debug)]
pub(crate) struct Engine {
    shard: ShardInfo,
    limits: Limits,
    encoding: EncodingParameters,
    settings: Settings,
    pub(crate) names: Arc<CommandNames>,
    pub(crate) setting_sources: SettingSources,
    pub(crate) cluster: Cluster,
    /// This is empty if the arrangement gives this core no stores, and while a transaction has borrowed them. In the second case, the whole
    /// core is locked.
    pub(crate) stores: Stores,
    /// The statistics of the stores at the moment when a transaction last borrowed them. They are reported until the stores return.
    lent_stats: StoreStats,
    pub(crate) common: Common,
    rearrangement: Rearrangement,
    /// Whether the latest change to the users came from the leader's log. If so, clients may have logged in against a stale user table.
    pub(crate) were_users_outdated: bool,
    journal: Journal,
    /// The time that commands see. See [`clock`] for how it follows the wall clock.
    now: WallTime,
    /// When this core last read the wall clock.
    clock_read_at: Instant,
    locks: Locks<Box<Transaction>>,
    pipelined_writes: PipelinedWrites,
    /// The number of running transactions that have turned pipelining off (`Order::Strict`). While the number is above 0, each client is
    /// limited to one outstanding request.
    strict_transactions: usize,
    /// A transaction normally visits cores in ascending order, but `shorten_route` may reverse that order to save a message. After a
    /// reversed transaction has found its keys locked, this many further reversals are skipped.
    reversal_backoff: u8,
    /// Transactions that will serve blocked clients (waiters). They are started once the current execution has put this core's stores back
    /// into `stores`.
    #[allow(clippy::vec_box, reason = "a transaction keeps its box wherever it goes")]
    wakes: Vec<Box<Transaction>>,
    scripts: Scripts,
    long_script: LongScript,
    pub(crate) outbox: Outbox,
    memory: MemoryLimit,
    maintenance: Maintenance,
    job_reviews: JobReviews,
    surveys: Surveys,
    held: HeldReplies,
    outgoing_events: OutgoingEvents,
    pub(crate) deliveries: Deliveries,
    log_state: LogState,
    /// The value of the journal's change counter when the last batch of effects was sent to the log.
    changes_sent: u64,
    /// Set if WAITAOF or REPLICAOF is waiting for the next batch of effects to become durable.
    is_batch_awaited: bool,
    /// CLIENT PAUSE is in effect.
    is_client_paused: bool,
    pub(crate) role: Role,
    ownership: OwnershipView,
    migration_work: MigrationWork,
    snapshot: SnapshotCopy,
    check_steps: CheckSteps,
    exports: Exports,
    following: Following,
    recovery: Recovery,
    recovered: Summary,
    pub(crate) stats: Stats,
}

impl Engine {
    pub(crate) fn new(config: &Config, shard: ShardInfo, seed: Seed) -> Self {
        let cluster = Cluster::new(config, shard);
        let mut journal = Journal::new(config.durability);
        journal.invalidations.cores = shard.cores;
        Self {
            shard,
            limits: config.limits,
            encoding: EncodingParameters::default(),
            settings: Settings::default(),
            names: Arc::default(),
            setting_sources: SettingSources::default(),
            stores: cluster.initial_stores(seed),
            lent_stats: StoreStats::default(),
            cluster,
            common: Common::default(),
            rearrangement: Rearrangement::default(),
            were_users_outdated: false,
            journal,
            now: WallTime::default(),
            clock_read_at: Instant::ZERO,
            locks: Locks::default(),
            pipelined_writes: PipelinedWrites::default(),
            strict_transactions: 0,
            reversal_backoff: 0,
            wakes: Vec::new(),
            scripts: Scripts { warn: config.warn, ..Scripts::default() },
            long_script: LongScript::default(),
            outbox: Outbox::new(shard),
            memory: MemoryLimit::new(shard, seed),
            maintenance: Maintenance::default(),
            job_reviews: JobReviews::default(),
            surveys: Surveys::default(),
            held: HeldReplies::default(),
            outgoing_events: OutgoingEvents::new(),
            deliveries: Deliveries::default(),
            log_state: LogState::Open,
            changes_sent: 0,
            is_batch_awaited: false,
            is_client_paused: false,
            role: Role::default(),
            ownership: OwnershipView::default(),
            migration_work: MigrationWork::default(),
            snapshot: SnapshotCopy::default(),
            check_steps: CheckSteps::default(),
            exports: Exports::default(),
            following: Following::default(),
            recovery: Recovery::default(),
            recovered: Summary::default(),
            stats: Stats::new(shard),
        }
    }

    pub(crate) fn recover(&mut self, stored: Recovered<'_>) {
        self.recovery.read(stored, &mut self.stores);
    }

    /// Ends the recovery. On core 0, it then starts the sequencer or the replica.
    pub(crate) fn start(
        &mut self,
        config: &Config,
        replication: Option<&Replication>,
        cx: &mut impl DhtContext,
    ) {
        let stored = self.recovery.take_replicated(&mut self.stores);
        self.recovered = core::mem::take(&mut self.recovery).finish(&mut self.stores);
        self.note_history(replication);
        if self.recovered.unreadable > 0 {
            cx.fail("the log has records that this version does not recognize; `dht check` counts them");
        }
        if stored.is_some() && replication.is_none() {
            cx.fail("the data directory belongs to a replicated cluster: start the node with its --key-file");
        }
        if self.shard.core == SEQUENCER {
            self.role = match (core::mem::take(&mut self.role), replication) {
                (Role::ReplicatedWorker(state), Some(replication)) => {
                    let replica = Replica::start(config, replication.clone(), stored, &self.recovered, cx);
                    Role::Replica { state, replica: Box::new(replica), migration: None }
                }
                _ => Role::Sequencer(Box::new(Sequencer::new(config, &self.recovered))),
            };
        }
    }

    /// Must be called whenever stores have arrived on this core, before they are used or lent again.
    fn configure_stores(&mut self) {
        self.copy_common(Source::ThisNode);
        self.pass_settings_to_stores();
        self.run_instructions();
    }

    /// Whether a transaction has borrowed this core's stores.
    #[inline]
    pub(crate) fn has_lent_stores(&self) -> bool {
        self.stores.is_empty() && self.cluster.arrangement().is_holder(self.shard.core)
    }

    /// Frees a large value in steps. The stores must not be lent.
    pub(crate) fn discard(&mut self, object: Box<dyn Object>) {
        if self.stores.is_empty() {
            self.outbox.ship(SEQUENCER, Shipment::Discard(object));
        } else {
            self.stores[0].discard(object);
        }
    }

    /// The number of changes that this core has made or applied.
    pub(crate) fn changes(&self) -> u64 {
        self.journal.changes
    }

    pub(crate) fn is_following(&self) -> bool {
        self.journal.is_following
    }

    /// Whether each client of this core is limited to one outstanding request.
    #[inline]
    pub(crate) fn is_order_strict(&self) -> bool {
        self.strict_transactions > 0 || self.rearrangement.is_parking()
    }

    /// Whether this core can execute a request on one key now.
    #[inline]
    pub(crate) fn can_execute(&self, request: &Request<'_>) -> bool {
        self.cluster.is_own(request.slot)
            && self.locks.allows(request.slot, request.command.may_change_keys())
    }

    /// Whether this core can execute a request on these slots now.
    pub(crate) fn can_execute_on(&self, slots: &[Slot]) -> bool {
        self.locks.is_idle() && !self.stores.is_empty() && slots.iter().all(|slot| self.cluster.is_own(*slot))
    }

    /// Executes a request whose keys are on this core and not locked, and appends its reply.
    ///
    /// Returns whether the reply must be [held](Self::hold) until the log is durable.
    #[inline]
    pub(crate) fn execute(
        &mut self,
        request: &Request<'_>,
        first_key: Option<EntryLocation>,
        into: &mut Buffer,
    ) -> bool {
        let command = request.command;
        self.surveys.record(request);
        let result = Reply::write(into, request.reply_to.format, |reply| {
            if command.has(WRITE | self.following.refused) {
                if request.is_pipelined {
                    self.pipelined_writes.record_keys(request);
                }
                self.admit_write(command.has(DENYOOM).then_some(|| request.bytes()))?;
            }
            let is_served = self.serves(request.slot);
            let mut keyspace = Keyspace::new(&mut self.stores, &mut self.journal, self.now);
            if !is_served {
                check_served(request, &keyspace)?;
            }
            call(request, &self.limits, first_key, &mut keyspace, reply)
        });
        if let Err(error) = result {
            self.stats.failed(command, &error);
        }
        self.end_direct_execution()
    }

    /// Checks that the log accepts writes. If the write needs memory, `bytes` returns its size, and keys are evicted as necessary to make
    /// room.
    #[inline]
    fn admit_write(&mut self, bytes: Option<impl FnOnce() -> usize>) -> Result {
        self.following.check(WRITE)?;
        match (self.log_state, bytes) {
            (LogState::Refusing(error), _) => Err(error.into()),
            (_, Some(bytes)) if self.limits.memory_max > 0 => self.make_room(bytes() as u64),
            _ => Ok(()),
        }
    }

    /// Like [`admit_write`](Self::admit_write), for commands that may or may not turn out to write, such as scripts. The errors are
    /// returned as an `Admission`, which is checked when a command does write.
    fn admit(&mut self, bytes: Option<usize>) -> Admission {
        let log = self.admit_write(None::<fn() -> usize>).err();
        let memory =
            if log.is_none() { self.admit_write(bytes.map(|bytes| move || bytes)).err() } else { None };
        Admission { log, memory }
    }

    /// Handles a shipment, which is a message from a core's outbox. If the shipment contains replies, they are returned so that the caller
    /// can deliver them to this core's clients.
    pub(crate) fn on_shipment(
        &mut self,
        from: CoreId,
        shipment: Shipment,
        cx: &mut impl DhtContext,
    ) -> Option<Buffer> {
        match shipment {
            Shipment::Replies(replies) => return Some(replies),
            Shipment::Requests(requests) => self.execute_forwarded(from, &requests),
            Shipment::Transaction(transaction) => self.advance(transaction),
            Shipment::Common(common, source) => _ = self.adopt_common(*common, source),
            Shipment::Release(release) => self.on_release(*release, cx),
            Shipment::BeginStrictOrder(transaction) => self
                .defer_behind_directives(transaction)
                .into_iter()
                .for_each(|transaction| self.begin_strict_order(transaction)),
            Shipment::EndStrictOrder => self.strict_transactions -= 1,
            Shipment::Log(input) => match &mut self.role {
                Role::Replica { replica, migration, .. } => {
                    if let (Some(migration), LogInput::Batch { effects, .. }) = (migration, &input) {
                        migration.on_effects(effects);
                    }
                    replica.on_input(from, input, cx)
                }
                role => role.sequencer().on_input(from, input, cx),
            },
            Shipment::CheckPoint { cutoff, term } => self
                .role
                .replica_mut()
                .into_iter()
                .for_each(|replica| replica.on_check_point(cutoff, term, cx)),
            Shipment::Directive(directive) => self.on_directive(directive, cx),
            Shipment::ReplicaOf(event) => self.on_replicaof_event(event, cx),
            Shipment::Migration(shipment) => self.on_migration_shipment(from, *shipment, cx),
            Shipment::LongScript(event) => self.on_long_script_event(event),
            Shipment::Delivered(count) => self.deliveries.confirm(count, &mut self.outbox),
            Shipment::Evict(bytes) => self.on_eviction_request(bytes),
            Shipment::Topic(change) => self.on_topic_change(from, change),
            Shipment::Event(_)
            | Shipment::Tracking(_)
            | Shipment::Topology(_)
            | Shipment::Export(..)
            | Shipment::Blocked(..)
            | Shipment::WaitEnded(_)
            | Shipment::ClientLoad(_)
            | Shipment::QueuedBytes(_)
            | Shipment::Rearrangement(_)
            | Shipment::LoadRequest
            | Shipment::Load(_)
            | Shipment::Discard(_)
            | Shipment::Displaced(..)
            | Shipment::Acl(_) => {
                unreachable!("the service receives these shipments")
            }
        }
        None
    }

    /// Sends everything that was queued for sending during this turn of the event loop.
    pub(crate) fn end_turn(&mut self, cx: &mut impl DhtContext) {
        self.start_long_script(cx);
        self.schedule_snapshot_step(cx);
        self.send_effects();
        self.continue_draining(cx);
        while let Some(shipment) = self.outbox.take_own() {
            let replies = self.on_shipment(self.shard.core, shipment, cx);
            assert!(replies.is_none(), "replies to this core are delivered at the end of their event");
        }
        match &mut self.role {
            Role::Worker => {}
            Role::Sequencer(sequencer) => sequencer.on_turn_end(self.limits.snapshot_after, cx),
            Role::ReplicatedWorker(_) | Role::Replica { .. } => self.end_replicated_turn(cx),
        }
        self.outbox.flush(cx);
        self.pipelined_writes.end_turn(cx.now());
        self.publish_memory_use(cx);
        self.schedule_maintenance(cx);
        self.schedule_resume(cx);
        self.stores.end_review();
    }

    /// Returns the counters of the execution layer and of the layers below it.
    pub(crate) fn report(&self) -> CoreStats {
        let stores =
            if self.has_lent_stores() { self.lent_stats.clone() } else { StoreStats::of(self.stores.iter()) };
        let mut stats = self.stats.report(stores, self.journal.counters);
        stats.slots = self.cluster.own_slot_count() as u64;
        for waiters in self.stores.iter().map(|store| &store.waiters) {
            stats.blocking_keys += waiters.count_keys(|_| true);
            stats.blocking_keys_on_deletion += waiters.count_keys(|condition| condition.wanted.is_none());
            stats.waiter_queues += waiters.queue_count();
        }
        stats.replicaof = self.replicaof_status();
        stats.log_held = self.held.len() as u64;
        stats.topics = [TopicKind::Channel, TopicKind::Pattern, TopicKind::ShardChannel]
            .map(|kind| self.journal.events.directory.topics(kind).len() as u64);
        stats.tracking_prefixes = self.journal.invalidations.prefixes.len() as u64;
        stats.log_undone = self.recovered.undone;
        stats.is_log_refused =
            matches!(self.log_state, LogState::Refusing(error) if error != StorageError::NotLeader);
        self.snapshot.report(self.journal.changes, &mut stats);
        if self.shard.core == SEQUENCER {
            stats.log_replayed = self.recovered.pieces;
        }
        match &self.role {
            Role::Worker | Role::ReplicatedWorker(_) => {}
            Role::Sequencer(sequencer) => sequencer.report(&mut stats),
            Role::Replica { replica, .. } => replica.report(&mut stats),
        }
        stats
    }
}

/// Calls the function of a data command. Single requests, transactions and scripts all execute their commands through this function.
#[inline]
fn call(
    request: &Request<'_>,
    limits: &Limits,
    first_key: Option<EntryLocation>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) -> Result {
    keyspace.database = request.database;
    keyspace.client = request.reply_to.conn.to_bits();
    if !request.command.has_one_key && !request.command.has(PREFETCHES) && request.words.len() > 3 {
        keyspace.prefetch_names(request.command.keys_of(request.words));
    }
    let args = request.args(limits, first_key);
    if request.tracking.has_effect() {
        return execute_tracked(request, keyspace, |keyspace| {
            request.command.execute(&args, keyspace, reply)
        });
    }
    request.command.execute(&args, keyspace, reply)
}
