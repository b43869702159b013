//! The owner of one core's subsystems. Its methods are the sequences that involve several of them, and fix the order of their effects.

mod background;
mod common;
mod events;
mod exports;
mod forwarded;
mod last_stop;
mod migration;
mod replicated;
mod requests;
mod stops;
mod waiters;

use crate::cluster::Cluster;
use crate::config::Config;
use crate::execution::checks::Checks;
use crate::execution::claims::borrower::Borrower;
use crate::execution::dataset::Dataset;
use crate::execution::durability::CoreLog;
use crate::execution::exports::Exports;
use crate::execution::feed::Feed;
use crate::execution::following::Following;
use crate::execution::generations::Generations;
use crate::execution::job_reviews::JobReviews;
use crate::execution::long_script::LongScript;
use crate::execution::maintenance::Maintenance;
use crate::execution::memory::MemoryLimit;
use crate::execution::memory::eviction::Evictor;
use crate::execution::migration::cores::MigrationWork;
use crate::execution::notifications::Notifications;
use crate::execution::outbox::Outbox;
use crate::execution::ownership::{SlotStates, Slots};
use crate::execution::publishing::Publisher;
use crate::execution::rearrangement::Rearrangement;
use crate::execution::role::Role;
use crate::execution::route::Router;
use crate::execution::scheduler::{Scheduler, Stops};
use crate::execution::scripts::Scripts;
use crate::execution::settings::CoreSettings;
use crate::execution::snapshot::SnapshotCopy;
use crate::execution::survey::Surveys;
use crate::log::SEQUENCER;
use crate::log::loader::Loader;
use crate::log::parallel_recovery::tasks::Task;
use crate::log::recovery::{Outcome, Recovery, Summary};
use crate::log::sequencer::Sequencer;
use crate::message::DhtContext;
use crate::replication::Replica;
use crate::stats::Stats;
use crate::stats::core_stats::CoreStats;
use crate::stats::replicaof::ReplicaOfStatus;
use dht_data::commands::names::CommandNames;
use dht_data::keyspace::common::Common;
use dht_data::keyspace::store::StoreId;
use machine::{CoreId, Parcel, Recovered, Seed, ShardInfo};
use std::sync::Arc;

/// One core's data, and everything that executes commands on it.
#[derive(Debug)]
pub(crate) struct Engine {
    shard: ShardInfo,
    pub(crate) cluster: Cluster,
    pub(crate) role: Role,
    pub(crate) names: Arc<CommandNames>,
    pub(crate) settings: CoreSettings,
    pub(crate) common: Common,
    pub(crate) data: Dataset,
    pub(crate) outbox: Outbox,
    pub(crate) stats: Stats,

    // These subsystems decide whether and when a command runs.
    slot_states: SlotStates,
    scheduler: Scheduler,
    pub(crate) generations: Generations,
    pub(crate) borrower: Borrower,
    pub(crate) memory: MemoryLimit,
    pub(crate) following: Following,
    pub(crate) rearrangement: Rearrangement,
    scripts: Scripts,
    pub(crate) long_script: LongScript,

    // These decide when its replies and events leave.
    pub(crate) log: CoreLog,
    pub(crate) publisher: Publisher,

    // These work in the background.
    maintenance: Maintenance,
    job_reviews: JobReviews,
    migration_work: MigrationWork,
    snapshot: SnapshotCopy,
    checks: Checks,
    pub(crate) exports: Exports,
    pub(crate) feed: Feed,
    pub(crate) surveys: Surveys,

    /// This reads the log on a node with one core. With more cores, a shared reader does so, and delivers `shared_outcome`.
    recovery: Recovery,
    shared_outcome: Option<Box<Outcome>>,
    loader: Loader,
    recovered: Summary,
}

impl Engine {
    pub(crate) fn new(config: &Config, shard: ShardInfo, seed: Seed) -> Self {
        let cluster = Cluster::new(config, shard);
        let data = Dataset::new(config, &cluster, seed);
        let settings = CoreSettings::new(config.settings.limits, cluster.has_other_nodes());
        Self {
            shard,
            cluster,
            role: Role::default(),
            names: Arc::default(),
            settings,
            common: Common::default(),
            data,
            outbox: Outbox::new(shard),
            stats: Stats::new(shard),
            slot_states: SlotStates::default(),
            scheduler: Scheduler::default(),
            generations: Generations::default(),
            borrower: Borrower::default(),
            memory: MemoryLimit::new(
                shard,
                config.settings.limits.memory_max,
                config.settings.limits.policy,
                seed,
            ),
            following: Following::default(),
            rearrangement: Rearrangement::default(),
            scripts: Scripts::new(config.hooks.warn),
            long_script: LongScript::default(),
            log: CoreLog::default(),
            publisher: Publisher::default(),
            maintenance: Maintenance::default(),
            job_reviews: JobReviews::default(),
            migration_work: MigrationWork::default(),
            snapshot: SnapshotCopy::default(),
            checks: Checks::default(),
            exports: Exports::default(),
            feed: Feed::default(),
            surveys: Surveys::default(),
            recovery: Recovery::default(),
            shared_outcome: None,
            loader: Loader::default(),
            recovered: Summary::default(),
        }
    }

    pub(crate) fn recover(&mut self, stored: Recovered<'_>) {
        self.recovery.read(stored, &mut self.loader.with(&mut self.data.stores));
    }

    pub(crate) fn on_recovery_task(&mut self, task: Task) -> Option<Parcel> {
        let owner_of = |slot| self.cluster.store_of(slot).0.into();
        task.run(self.loader.with(&mut self.data.stores), owner_of, &mut self.shared_outcome)
    }

    /// Ends the recovery. On core 0, it then starts the sequencer or the replica.
    pub(crate) fn start(&mut self, config: &Config, cx: &mut impl DhtContext) {
        let replication = config.replication.as_ref();
        let Outcome { summary, is_replicated, stored } = match self.shared_outcome.take() {
            Some(outcome) => *outcome,
            None => core::mem::take(&mut self.recovery)
                .finish_for_start(&mut self.loader.with(&mut self.data.stores)),
        };
        self.recovered = summary;
        self.following.note_history(replication, &self.recovered);
        if self.recovered.unreadable > 0 && self.cluster.has_other_nodes() {
            cx.fail(
                "the log renames or copies a key whose slot now belongs to another node, or has records that this version does \
                 not recognize: if the list of nodes has changed, start with the previous list and write a snapshot with BGREWRITEAOF",
            );
        } else if self.recovered.unreadable > 0 {
            cx.fail("the log has records that this version does not recognize; `dht check` counts them");
        }
        if is_replicated && replication.is_none() {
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

    #[inline]
    pub(crate) fn slots(&self) -> Slots<'_> {
        self.slot_states.view(&self.common.ownership, self.role.topology())
    }

    #[inline]
    pub(crate) fn stops(&mut self) -> Stops<'_> {
        let Self { scheduler, data, cluster, outbox, stats, .. } = self;
        Stops { scheduler, data, cluster, outbox, stats }
    }

    #[inline]
    pub(crate) fn notifications(&mut self) -> Notifications<'_> {
        Notifications { data: &mut self.data, outbox: &mut self.outbox, names: &self.names }
    }

    #[inline]
    fn evictor(&mut self) -> Evictor<'_> {
        let Self { memory, data, scheduler, outbox, .. } = self;
        Evictor { limit: memory, data, locks: &scheduler.locks, outbox }
    }

    pub(crate) fn router(&self, port: Option<StoreId>) -> Router<'_> {
        Router {
            cluster: &self.cluster,
            limits: self.settings.limits(),
            undeclared: &self.scheduler.undeclared,
            has_one_holder: self.cluster.arrangement().data_cores == 1 && !self.rearrangement.is_parking(),
            port,
        }
    }

    /// Returns the status of REPLICAOF on core 0, and `None` on all other cores.
    pub(crate) fn replicaof_status(&self) -> Option<ReplicaOfStatus> {
        (self.shard.core == SEQUENCER)
            .then(|| self.following.status(&self.common.upstream, &self.data.journal))
    }

    /// Returns the counters of the execution layer and of the layers below it.
    pub(crate) fn report(&self) -> CoreStats {
        let mut stats = self.data.report(&self.stats);
        stats.slots = self.cluster.own_slot_count() as u64;
        stats.replicaof = self.replicaof_status();
        stats.log_undone = self.recovered.undone;
        self.log.report(&mut stats);
        self.snapshot.report(self.data.journal.changes, &mut stats);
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

    /// Returns how often a logged value has moved between cores: during the recovery, and on a follower.
    pub(crate) fn crossings(&self) -> (u64, u64) {
        (self.loader.crossings, self.role.replicated().map_or(0, |state| state.directives.crossings))
    }

    /// Checks the conditions that hold between any two events. Simulations call this after every event.
    ///
    /// # Panics
    /// Panics if an invariant is violated.
    pub(crate) fn check_invariants(&self) {
        let (arrangement, core) = (self.cluster.arrangement(), self.shard.core);
        self.data.stores.check_invariants();
        assert_eq!(self.data.is_holder(), arrangement.is_holder(core), "the data follow the arrangement");
        let term = self.role.replicated().map_or(0, |state| state.term());
        assert_eq!(self.data.journal.term, term, "effects are logged with the term of the role");
        if let Some(first) = self.data.stores.first() {
            let end = StoreId(first.id.0 + self.data.stores.len() as u16);
            let expected = (arrangement.first_store(core), arrangement.first_store(CoreId(core.0 + 1)));
            assert_eq!((first.id, end), expected, "a core holds the stores that the arrangement gives it");
            assert!(self.common.is_copy_of(first), "the copy of the common values is current");
            assert!(!self.data.journal.has_ready_keys(), "waiters are served within their event");
        }
        assert!(
            !self.data.has_lent_stores() || !self.scheduler.locks.is_idle(),
            "a core is locked while its stores are lent"
        );
        assert!(
            self.scheduler.locks.freed.is_empty(),
            "claims are retried within the event that frees their slots"
        );
        assert!(
            self.scheduler.claims.is_empty() || !self.scheduler.locks.is_idle(),
            "a claim waits only for a lock"
        );
        assert!(self.scheduler.wakes.is_empty(), "the transactions that serve waiters have been started");
        assert!(!self.data.journal.is_undoable(), "no script is half executed");
        assert!(self.outbox.has_none_for_own_core(), "a core delivers its own shipments within their event");
    }
}
