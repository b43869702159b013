//! The memory limit of the node.
//!
//! A core that needs memory [chooses a holder](shares), which may be itself. That holder evicts a small batch of keys. The
//! write does not wait for another holder, but counts the batch as freed at once.

pub(super) mod eviction;
mod queued;
mod shares;

use crate::arrangement::Arrangement;
use crate::execution::dataset::Dataset;
use crate::message::{DhtContext, MemoryUse, Message};
use core::time::Duration;
use dht_data::config::Limits;
use dht_data::config::eviction_policy::EvictionPolicy;
use dht_data::keyspace::eviction::{Candidates, Ranks, sample_ranks};
use dht_data::keyspace::stores::Stores;
use dht_data::protocol::errors::{Error, Result};
use machine::{CoreId, Rng, Seed, ShardInfo, WallTime};
use queued::QueuedMemory;
use shares::MemoryShares;

/// A core publishes its memory use when the amount has changed by `1 / PUBLISH_STEPS` of the core's equal share of the limit.
const PUBLISH_STEPS: u64 = 256;
/// While another holder's memory changes near the limit, a core publishes new ranks this often.
const RANKS_INTERVAL: Duration = Duration::from_millis(100);
/// The memory that a write may need in addition to the size of its arguments, in bytes.
const WRITE_OVERHEAD: u64 = 64;
/// Once the node exceeds its limit by `1 / EXCESS_SHARE` of the limit, every core evicts its own keys for its writes.
const EXCESS_SHARE: u64 = 64;
/// Queued commands for which no key can be evicted may use `1 / QUEUED_SHARE` of `maxmemory-clients`. A full node thus still runs
/// transactions that read or delete, and a full follower still forwards transactions.
const QUEUED_SHARE: usize = 4;

#[derive(Debug)]
pub(crate) struct MemoryLimit {
    shard: ShardInfo,
    /// The value of `maxmemory`, or 0 if there is no limit.
    max: u64,
    policy: EvictionPolicy,
    /// The number of cores that hold stores.
    holders: u64,
    shares: MemoryShares,
    pub(super) queued: QueuedMemory,
    candidates: Candidates,
    random: Rng,
    published_at: WallTime,
    /// The bytes that batches have freed since then. Other cores count requested batches as freed, but do not see the writes that use this
    /// memory again, so batches make a report due even if the total stays the same.
    batch_bytes: u64,
    is_report_due: bool,
}

impl MemoryLimit {
    pub(super) fn new(shard: ShardInfo, max: u64, policy: EvictionPolicy, seed: Seed) -> Self {
        Self {
            shard,
            max,
            policy,
            holders: shard.cores.into(),
            shares: MemoryShares::new(shard),
            queued: QueuedMemory::new(shard),
            candidates: Candidates::default(),
            random: seed.stream("evictions"),
            published_at: WallTime::default(),
            batch_bytes: 0,
            is_report_due: false,
        }
    }

    pub(super) fn configure(&mut self, limits: &Limits) {
        self.max = limits.memory_max;
        self.policy = limits.policy;
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.max > 0
    }

    pub(crate) fn on_report(&mut self, data: &Dataset, core: CoreId, now: MemoryUse) {
        let before = self.shares.set(core, now);
        let age = Duration::from_micros(data.now().micros().abs_diff(self.published_at.micros()));
        // A report that only renews the ranks causes no further reports.
        let has_changed = (now.bytes, now.evictable) != (before.bytes, before.evictable);
        self.is_report_due |=
            has_changed && age >= RANKS_INTERVAL && self.is_near_limit(data) && self.own_evictable(data) > 0;
    }

    pub(super) fn measure(&mut self, stores: &Stores, now: WallTime) -> MemoryUse {
        let size = stores.size();
        let ranks = sample_ranks(stores, self.policy, &mut self.random, now);
        MemoryUse { bytes: size.bytes, evictable: size.evictable(self.policy), ranks }
    }

    /// Replaces all earlier reports by the memory use of each holder of a new arrangement. An inactive core gets no updates, so it keeps no
    /// numbers either, and leaves the limit to the holders.
    pub(super) fn reset(&mut self, arrangement: Arrangement, holders: &[MemoryUse]) {
        let queued = core::mem::take(&mut self.queued);
        let empty = Self::new(self.shard, self.max, self.policy, Seed::new(self.random.next_u64()));
        *self = Self { queued, holders: arrangement.data_cores.into(), ..empty };
        if arrangement.active().any(|core| core == self.shard.core) {
            self.shard.all_cores().zip(holders).for_each(|(core, memory)| _ = self.shares.set(core, *memory));
        }
    }

    /// Reports this core's memory use to the other active cores, if a report is due.
    #[inline]
    pub(super) fn publish(&mut self, data: &Dataset, arrangement: Arrangement, cx: &mut impl DhtContext) {
        if self.max == 0 || arrangement.is_gathered() {
            return;
        }
        let (bytes, evictable) = (data.bytes(), self.own_evictable(data));
        let before = self.shares.own();
        if self.is_report_due
            || bytes.abs_diff(before.bytes).max(self.batch_bytes) > self.step_bytes()
            || evictable.abs_diff(before.evictable) > before.evictable / 16
        {
            let now = MemoryUse { bytes, evictable, ranks: self.own_ranks(data) };
            self.shares.set(self.shard.core, now);
            (self.published_at, self.batch_bytes, self.is_report_due) = (data.now(), 0, false);
            arrangement
                .active()
                .filter(|core| *core != self.shard.core)
                .for_each(|core| cx.send_to_core(core, Message::MemoryUse(now)));
        }
    }

    fn own_ranks(&mut self, data: &Dataset) -> Ranks {
        if data.stores.is_empty() {
            return self.shares.own().ranks;
        }
        sample_ranks(&data.stores, self.policy, &mut self.random, data.clock.now())
    }

    fn step_bytes(&self) -> u64 {
        self.max / PUBLISH_STEPS / self.holders
    }

    fn own_evictable(&self, data: &Dataset) -> u64 {
        if data.has_lent_stores() {
            self.shares.own().evictable
        } else {
            data.stores.size().evictable(self.policy)
        }
    }

    /// The bytes by which the node would exceed its limit if it allocated `more` additional bytes.
    #[inline]
    fn excess(&self, data: &Dataset, more: u64) -> u64 {
        (data.bytes() + self.shares.others_bytes + self.queued.total + more).saturating_sub(self.max)
    }

    fn is_near_limit(&self, data: &Dataset) -> bool {
        self.max > 0 && self.excess(data, self.max / EXCESS_SHARE) > 0
    }

    /// Whether the maintenance timer should evict keys.
    pub(super) fn must_evict(&self, data: &Dataset) -> bool {
        self.max > 0
            && !data.journal.are_removals_suspended
            && self.excess(data, 0) > 0
            && self.own_evictable(data) + self.shares.others_evictable > 0
    }

    /// Fails if a write of `bytes` bytes would exceed the limit and eviction cannot help.
    pub(crate) fn check(&self, data: &Dataset, bytes: u64) -> Result {
        let needed = bytes + WRITE_OVERHEAD;
        let is_hopeless = || {
            needed + self.queued.total > self.max
                || self.own_evictable(data) + self.shares.others_evictable == 0
        };
        if self.max > 0 && self.excess(data, needed) > 0 && is_hopeless() {
            Err(Error::OUT_OF_MEMORY)
        } else {
            Ok(())
        }
    }

    /// Fails if there is no memory to queue a command of `bytes` bytes after MULTI. `adds_data` is true if the command has `DENYOOM`.
    pub(crate) fn check_queue(&self, data: &Dataset, limits: &Limits, bytes: u64, adds_data: bool) -> Result {
        if self.max == 0 || self.excess(data, bytes + WRITE_OVERHEAD) == 0 {
            return Ok(());
        }
        let allowance = limits.clients_memory.of(self.max) / QUEUED_SHARE;
        match self.check(data, bytes) {
            Ok(()) if !data.journal.are_removals_suspended => Ok(()),
            Err(error) if adds_data => Err(error),
            _ if self.queued.total + bytes <= allowance as u64 => Ok(()),
            _ => Err(Error::OUT_OF_MEMORY),
        }
    }

    /// Records the queued bytes of a core, and returns the bytes that this core should evict. Each holder evicts its share of a queue's
    /// growth at once, because the maintenance timer could not keep up with a fast client.
    pub(super) fn set_queued_bytes(&mut self, data: &Dataset, core: CoreId, bytes: u64) -> Option<u64> {
        let growth = self.queued.set(core, bytes);
        (growth > 0 && self.must_evict(data)).then(|| growth.min(self.excess(data, 0) / self.holders))
    }
}
