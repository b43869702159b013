//! The data of one core: its stores, the journal of their changes, and the time at which commands see them.
//!
//! A [transaction](super::transaction) may borrow single keys or all stores. Borrowed data still counts as this core's memory.

use crate::cluster::Cluster;
use crate::config::Config;
use crate::execution::clock::Clock;
use crate::execution::locks::Access;
use crate::execution::outbox::{Outbox, Shipment};
use crate::execution::raft_state::RaftRole;
use crate::execution::transaction::{Collected, Stop, Transaction};
use crate::log::SEQUENCER;
use crate::shard_map::Shard;
use crate::stats::Stats;
use crate::stats::core_stats::{CoreStats, StoreStats};
use dht_data::keyspace::Keyspace;
use dht_data::keyspace::apply::{apply_on_follower, apply_part_on_follower};
use dht_data::keyspace::directory::TopicKind;
use dht_data::keyspace::effect::parts::Part;
use dht_data::keyspace::journal::Journal;
use dht_data::keyspace::loan;
use dht_data::keyspace::stores::Stores;
use dht_data::sharding::slot_ranges::SlotRanges;
use machine::{Seed, WallTime};
use state::table::Object;

/// Before the time goes back, at most this many steps of active expiry run at once. They examine about a million keys.
const EXPIRY_STEPS_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct Dataset {
    /// This is empty if the arrangement gives this core no stores, and while a transaction has borrowed them. In the second case, the whole
    /// core is locked.
    pub(crate) stores: Stores,
    pub(super) journal: Journal,
    pub(super) clock: Clock,
    /// Whether the arrangement gives this core any stores.
    is_holder: bool,
    /// The statistics of the stores at the moment when a transaction last borrowed them. They are reported until the stores return.
    lent_stats: StoreStats,
    /// The memory of this core's keys that transactions have borrowed.
    lent_bytes: u64,
    /// CLIENT PAUSE is in effect. A change needs a call of [`apply_role`](Self::apply_role).
    pub(super) is_client_paused: bool,
}

impl Dataset {
    pub(super) fn new(config: &Config, cluster: &Cluster, seed: Seed) -> Self {
        let mut journal = Journal::new(config.durability);
        journal.invalidations.cores = cluster.arrangement().cores;
        let mut stores = cluster.initial_stores(seed);
        if let Some(shared) = config.host.hash_seed {
            stores[0].hash_seed = shared;
        }
        Self {
            stores,
            journal,
            clock: Clock::default(),
            is_holder: true,
            lent_stats: StoreStats::default(),
            lent_bytes: 0,
            is_client_paused: false,
        }
    }

    /// Makes replies wait for the log, as `write` durability requires.
    pub(crate) fn hold_replies(&mut self) {
        self.journal.hold_replies();
    }

    #[inline]
    pub(super) fn now(&self) -> WallTime {
        self.clock.now()
    }

    #[inline]
    pub(super) fn keyspace(&mut self) -> Keyspace<'_> {
        Keyspace::new(&mut self.stores, &mut self.journal, self.clock.now())
    }

    /// Returns the keyspace of the stores that a transaction has collected.
    #[inline]
    pub(super) fn keyspace_of<'a>(&'a mut self, stores: &'a mut Stores) -> Keyspace<'a> {
        Keyspace::new(stores, &mut self.journal, self.clock.now())
    }

    pub(super) fn is_holder(&self) -> bool {
        self.is_holder
    }

    /// Whether a transaction has borrowed this core's stores.
    #[inline]
    pub(crate) fn has_lent_stores(&self) -> bool {
        self.stores.is_empty() && self.is_holder
    }

    /// The number of changes that this core has made or applied.
    pub(crate) fn changes(&self) -> u64 {
        self.journal.changes
    }

    pub(crate) fn has_job_queues(&self) -> bool {
        !self.journal.job_queues.is_empty()
    }

    /// Whether a client of any core has sent MONITOR.
    #[inline]
    pub(crate) fn is_monitored(&self) -> bool {
        self.journal.events.is_monitored()
    }

    /// Frees a large value in steps. The stores must not be lent.
    pub(crate) fn discard(&mut self, object: Box<dyn Object>, outbox: &mut Outbox) {
        if self.stores.is_empty() {
            outbox.ship(SEQUENCER, Shipment::Discard(object));
        } else {
            self.stores[0].discard(object);
        }
    }

    /// Allows or prevents changes of the data, according to the role.
    pub(super) fn apply_role(&mut self, role: Option<RaftRole>, follows_primary: bool) {
        // Expiry and job reviews may have been suspended.
        self.stores.mark_all();
        self.journal.is_following = role == Some(RaftRole::Following);
        self.journal.keeps_expired = self.journal.is_following || follows_primary;
        let is_read_only = self.journal.keeps_expired || matches!(role, Some(RaftRole::Pausing { .. }));
        self.journal.are_removals_suspended = is_read_only || self.is_client_paused;
        self.journal.is_only_paused = self.is_client_paused && !is_read_only;
        self.journal.term = role.map_or(0, RaftRole::term);
    }

    /// Applies logged effects, and returns the number of changes, or `None` if the effects cannot be decoded.
    pub(super) fn apply(&mut self, effects: &[u8]) -> Option<u64> {
        self.stores.replay_time = self.now();
        apply_on_follower(effects, &mut self.stores)
    }

    /// Like [`apply`](Self::apply), for this core's part of the effects.
    pub(super) fn apply_part(&mut self, effects: &[u8], part: &Part) -> Option<u64> {
        self.stores.replay_time = self.now();
        apply_part_on_follower(effects, part, &mut self.stores)
    }

    #[cold]
    pub(super) fn remove_expired_at(&mut self, time: WallTime) {
        for _ in 0..EXPIRY_STEPS_MAX {
            if self.stores.iter().filter_map(|store| store.next_expiry()).all(|expiry| expiry > time) {
                break;
            }
            Keyspace::new(&mut self.stores, &mut self.journal, time).expire_some();
        }
    }

    /// Lends the keys of a stop, or all stores, to its transaction.
    pub(super) fn lend(&mut self, stop: &mut Stop, access: Access) {
        let bytes = self.stores.size().bytes;
        for loan in &mut stop.loans {
            self.journal.observe(&loan.key);
            let store = self.stores.of_slot_mut(loan.slot);
            if access == Access::Shared { store.lend_copy(loan, self.clock.now()) } else { store.lend(loan) }
        }
        stop.lent_bytes = bytes.saturating_sub(self.stores.size().bytes);
        self.lent_bytes += stop.lent_bytes;
        if access == Access::Store {
            self.journal.observe_all();
            self.lent_stats = StoreStats::of(self.stores.iter());
            stop.stores = Some(Box::new(core::mem::take(&mut self.stores)));
        }
    }

    /// Takes back the keys of a stop. `has_changed` is true if the transaction has changed anything.
    pub(super) fn take_back(&mut self, stop: &mut Stop, has_changed: bool) {
        for loan in &mut stop.loans {
            self.stores.of_slot_mut(loan.slot).accept(loan);
            if has_changed {
                self.journal.add_barrier(Some(&loan.key));
            }
        }
        self.lent_bytes -= stop.lent_bytes;
    }

    /// At the last stop of a transaction, joins this core's stores with the keys and stores that the earlier stops have lent.
    #[inline]
    pub(super) fn collect(&mut self, mut transaction: Box<Transaction>) -> Collected {
        let mut stores = Stores::default();
        let (_, earlier) = transaction.stops.split_last_mut().expect("a transaction has a stop");
        if earlier.len() > 1 {
            loan::prefetch(earlier.iter().flat_map(|stop| &stop.loans), &self.stores);
        }
        for stop in earlier {
            stop.stores.take().into_iter().for_each(|lent| stores.append(*lent));
            stop.loans.iter_mut().for_each(|loan| self.stores.of_slot_mut(loan.slot).accept(loan));
        }
        stores.append(core::mem::take(&mut self.stores));
        Collected { transaction, stores, changes: self.journal.changes }
    }

    /// Must be called before the collected stores leave this core.
    pub(super) fn keep_stats_of(&mut self, collected: &Stores, cluster: &Cluster) {
        let first = cluster.arrangement().first_store(cluster.own_core());
        self.lent_stats = StoreStats::of(collected.iter().filter(|store| store.id >= first));
    }

    /// Adopts the stores that a new arrangement gives this core.
    pub(super) fn replace_stores(&mut self, stores: Stores) {
        self.is_holder = !stores.is_empty();
        self.stores = stores;
        self.lent_bytes = 0;
    }

    /// The memory of this core's data, including the data that it has lent.
    #[inline]
    pub(super) fn bytes(&self) -> u64 {
        if self.has_lent_stores() {
            self.lent_stats.bytes
        } else {
            self.stores.size().bytes + self.lent_bytes
        }
    }

    /// Estimates how much of this core's memory belongs to `slots`. Memory outside the entries, such as indexes, is divided in proportion
    /// to the entries. While the stores are lent, all slots of the shard are assumed to be equally large.
    pub(crate) fn count_bytes_in(&self, slots: &SlotRanges, cluster: &Cluster, shard: Option<&Shard>) -> u64 {
        let weigh = |slots: &SlotRanges| {
            if self.has_lent_stores() {
                return shard.map_or(0, |own| own.slots.intersection(slots).len());
            }
            let tables = |slot| {
                self.stores.of_slot(slot).databases.iter().map(move |(_, table)| table.slot_bytes(slot))
            };
            slots.slots().filter(|slot| cluster.is_own(*slot)).flat_map(tables).sum()
        };
        (self.bytes() as f64 * weigh(slots) as f64 / weigh(&SlotRanges::all()).max(1) as f64) as u64
    }

    /// Returns the number of this core's keys in `slots`, which must belong to this shard. While a transaction has borrowed the stores, the
    /// result is an estimate.
    pub(crate) fn count_keys_in(&self, slots: &SlotRanges, cluster: &Cluster, shard: Option<&Shard>) -> u64 {
        if self.has_lent_stores() {
            return self.lent_stats.keys * slots.len() as u64
                / shard.map_or(1, |own| own.slots.len().max(1) as u64);
        }
        let tables = |slot| {
            self.stores.of_slot(slot).databases.iter().map(move |(_, table)| table.slot_len(slot) as u64)
        };
        slots.slots().filter(|slot| cluster.is_own(*slot)).flat_map(tables).sum()
    }

    /// Returns the counters of `stats`, together with those of the data.
    pub(super) fn report(&self, stats: &Stats) -> CoreStats {
        let stores =
            if self.has_lent_stores() { self.lent_stats.clone() } else { StoreStats::of(self.stores.iter()) };
        let mut stats = stats.report(stores, self.journal.counters);
        for waiters in self.stores.iter().map(|store| &store.waiters) {
            stats.blocking_keys += waiters.count_keys(|_| true);
            stats.blocking_keys_on_deletion += waiters.count_keys(|condition| condition.wanted.is_none());
            stats.waiter_queues += waiters.queue_count();
        }
        stats.topics = [TopicKind::Channel, TopicKind::Pattern, TopicKind::ShardChannel]
            .map(|kind| self.journal.events.directory.topics(kind).len() as u64);
        stats.tracking_prefixes = self.journal.invalidations.prefixes.len() as u64;
        stats
    }
}
