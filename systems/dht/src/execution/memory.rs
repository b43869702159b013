//! The memory limit of the node.
//!
//! A core that needs memory [chooses a holder](super::memory_shares), which may be itself. That holder evicts a small batch of keys. The
//! write does not wait for another holder, but counts the batch as freed at once.

use super::Engine;
use super::memory_shares::MemoryShares;
use super::queued_memory::QueuedMemory;
use crate::execution::outbox::Shipment;
use crate::message::{DhtContext, MemoryUse, Message};
use core::time::Duration;
use dht_data::keyspace::Keyspace;
use dht_data::keyspace::eviction::{Candidates, Ranks, sample_ranks};
use dht_data::keyspace::stores::Stores;
use dht_data::protocol::errors::{Error, Result};
use dht_data::sharding::slot_ranges::SlotRanges;
use machine::{CoreId, Rng, Seed, ShardInfo, WallTime};

/// A core publishes its memory use when the amount has changed by `1 / PUBLISH_STEPS` of the core's equal share of the limit.
const PUBLISH_STEPS: u64 = 256;
/// While another holder's memory changes near the limit, a core publishes new ranks this often.
const RANKS_INTERVAL: Duration = Duration::from_millis(100);
/// The memory that a write may need in addition to the size of its arguments, in bytes.
const WRITE_OVERHEAD: u64 = 64;
/// Once the node exceeds its limit by `1 / EXCESS_SHARE` of the limit, every core evicts its own keys for its writes.
const EXCESS_SHARE: u64 = 64;
/// One write evicts at most `1 / HOLDER_SHARE` of the chosen holder's memory, because the holder's remaining keys may be hot. The holder with
/// the most memory frees the rest.
const HOLDER_SHARE: u64 = 8;
/// The most bytes in a batch of evictions, unless one write needs more. A batch takes less than a millisecond.
const BATCH_BYTES_MAX: u64 = 16 * 1024;
/// One step of the maintenance chooses a holder at most this often, and evicts at most this many keys.
const STEP_BATCHES_MAX: usize = 16;
const STEP_EVICTIONS_MAX: usize = 1024;
/// Queued commands for which no key can be evicted may use `1 / QUEUED_SHARE` of `maxmemory-clients`. A full node thus still runs
/// transactions that read or delete, and a full follower still forwards transactions.
const QUEUED_SHARE: usize = 4;

#[derive(Debug)]
pub(super) struct MemoryLimit {
    shares: MemoryShares,
    queued: QueuedMemory,
    candidates: Candidates,
    random: Rng,
    published_at: WallTime,
    /// The bytes that batches have freed since then. Other cores count requested batches as freed, but do not see the writes that use this
    /// memory again, so batches make a report due even if the total stays the same.
    batch_bytes: u64,
    is_report_due: bool,
    /// The memory of this core's keys that transactions have borrowed.
    pub(super) lent_bytes: u64,
}

impl MemoryLimit {
    pub(super) fn new(shard: ShardInfo, seed: Seed) -> Self {
        Self {
            shares: MemoryShares::new(shard),
            queued: QueuedMemory::new(shard),
            candidates: Candidates::default(),
            random: seed.stream("evictions"),
            published_at: WallTime::default(),
            batch_bytes: 0,
            is_report_due: false,
            lent_bytes: 0,
        }
    }
}

impl Engine {
    pub(crate) fn on_memory_use(&mut self, core: CoreId, now: MemoryUse) {
        let before = self.memory.shares.set(core, now);
        let age = Duration::from_micros(self.now.micros().abs_diff(self.memory.published_at.micros()));
        // A report that only renews the ranks causes no further reports.
        let has_changed = (now.bytes, now.evictable) != (before.bytes, before.evictable);
        self.memory.is_report_due |=
            has_changed && age >= RANKS_INTERVAL && self.is_near_limit() && self.own_evictable() > 0;
    }

    pub(super) fn memory_use_of(&mut self, stores: &mut Stores) -> MemoryUse {
        let size = stores.size();
        let ranks = sample_ranks(stores, self.limits.policy, &mut self.memory.random, self.now);
        MemoryUse { bytes: size.bytes, evictable: size.evictable(self.limits.policy), ranks }
    }

    /// Replaces all earlier reports by the memory use of each holder of a new arrangement. An inactive core gets no updates, so it keeps no
    /// numbers either, and leaves the limit to the holders.
    pub(super) fn reset_memory_uses(&mut self, holders: &[MemoryUse]) {
        let queued = core::mem::take(&mut self.memory.queued);
        self.memory =
            MemoryLimit { queued, ..MemoryLimit::new(self.shard, Seed::new(self.memory.random.next_u64())) };
        if self.cluster.arrangement().active().any(|core| core == self.shard.core) {
            self.shard
                .all_cores()
                .zip(holders)
                .for_each(|(core, memory)| _ = self.memory.shares.set(core, *memory));
        }
    }

    #[inline]
    pub(super) fn publish_memory_use(&mut self, cx: &mut impl DhtContext) {
        let arrangement = self.cluster.arrangement();
        // A report that is sent during a change could arrive after the numbers of the new arrangement.
        if self.limits.memory_max == 0 || arrangement.is_gathered() || self.rearrangement.is_parking() {
            return;
        }
        let (bytes, evictable) = (self.own_bytes(), self.own_evictable());
        let before = self.memory.shares.own();
        if self.memory.is_report_due
            || bytes.abs_diff(before.bytes).max(self.memory.batch_bytes) > self.step_bytes()
            || evictable.abs_diff(before.evictable) > before.evictable / 16
        {
            let now = MemoryUse { bytes, evictable, ranks: self.own_ranks() };
            self.memory.shares.set(self.shard.core, now);
            (self.memory.published_at, self.memory.batch_bytes, self.memory.is_report_due) =
                (self.now, 0, false);
            arrangement
                .active()
                .filter(|core| *core != self.shard.core)
                .for_each(|core| cx.send_to_core(core, Message::MemoryUse(now)));
        }
    }

    fn own_ranks(&mut self) -> Ranks {
        if self.stores.is_empty() {
            return self.memory.shares.own().ranks;
        }
        sample_ranks(&mut self.stores, self.limits.policy, &mut self.memory.random, self.now)
    }

    fn step_bytes(&self) -> u64 {
        self.limits.memory_max / PUBLISH_STEPS / u64::from(self.cluster.arrangement().data_cores)
    }

    #[inline]
    fn own_bytes(&self) -> u64 {
        if self.has_lent_stores() {
            self.lent_stats.bytes
        } else {
            self.stores.size().bytes + self.memory.lent_bytes
        }
    }

    /// Estimates how much of this core's memory belongs to `slots`. Memory outside the entries, such as indexes, is divided in proportion
    /// to the entries. While the stores are lent, all slots of the shard are assumed to be equally large.
    pub(crate) fn count_bytes_in(&self, slots: &SlotRanges) -> u64 {
        let assigned = self.topology().and_then(|topology| topology.map.shard(topology.own));
        let weigh = |slots: &SlotRanges| {
            if self.has_lent_stores() {
                return assigned.map_or(0, |own| own.slots.intersection(slots).len());
            }
            let tables = |slot| {
                self.stores.of_slot(slot).databases.iter().map(move |(_, table)| table.slot_bytes(slot))
            };
            slots.slots().filter(|slot| self.cluster.is_own(*slot)).flat_map(tables).sum()
        };
        (self.own_bytes() as f64 * weigh(slots) as f64 / weigh(&SlotRanges::all()).max(1) as f64) as u64
    }

    fn own_evictable(&self) -> u64 {
        if self.has_lent_stores() {
            self.memory.shares.own().evictable
        } else {
            self.stores.size().evictable(self.limits.policy)
        }
    }

    /// The bytes by which the node would exceed its limit if it allocated `more` additional bytes.
    #[inline]
    fn excess(&self, more: u64) -> u64 {
        (self.own_bytes() + self.memory.shares.others_bytes + self.memory.queued.total + more)
            .saturating_sub(self.limits.memory_max)
    }

    fn is_near_limit(&self) -> bool {
        self.limits.memory_max > 0 && self.excess(self.limits.memory_max / EXCESS_SHARE) > 0
    }

    /// Fails if a write of `bytes` bytes would exceed the limit and eviction cannot help.
    pub(crate) fn check_memory(&self, bytes: u64) -> Result {
        let needed = bytes + WRITE_OVERHEAD;
        let is_hopeless = || {
            needed + self.memory.queued.total > self.limits.memory_max
                || self.own_evictable() + self.memory.shares.others_evictable == 0
        };
        if self.limits.memory_max > 0 && self.excess(needed) > 0 && is_hopeless() {
            Err(Error::OUT_OF_MEMORY)
        } else {
            Ok(())
        }
    }

    /// Fails if there is no memory to queue a command of `bytes` bytes after MULTI. `adds_data` is true if the command has `DENYOOM`.
    pub(crate) fn check_queue_memory(&self, bytes: u64, adds_data: bool) -> Result {
        if self.limits.memory_max == 0 || self.excess(bytes + WRITE_OVERHEAD) == 0 {
            return Ok(());
        }
        let allowance = self.limits.clients_memory.of(self.limits.memory_max) / QUEUED_SHARE;
        match self.check_memory(bytes) {
            Ok(()) if !self.journal.are_removals_suspended => Ok(()),
            Err(error) if adds_data => Err(error),
            _ if self.memory.queued.total + bytes <= allowance as u64 => Ok(()),
            _ => Err(Error::OUT_OF_MEMORY),
        }
    }

    /// Records the bytes that this core's clients have queued after MULTI. Returns whether the other cores are notified.
    #[inline]
    pub(crate) fn set_queued_bytes(&mut self, bytes: usize) -> bool {
        let bytes = bytes as u64;
        let has_changed = !self.memory.queued.is_current(self.shard.core, bytes);
        if has_changed {
            self.shard.other_cores().for_each(|core| self.outbox.ship(core, Shipment::QueuedBytes(bytes)));
            self.on_queued_bytes(self.shard.core, bytes);
        }
        has_changed
    }

    /// Each holder evicts its share of a queue's growth at once, because the maintenance timer could not keep up with a fast client.
    pub(crate) fn on_queued_bytes(&mut self, core: CoreId, bytes: u64) {
        let growth = self.memory.queued.set(core, bytes);
        if growth > 0 && self.may_maintain() && self.must_evict() {
            let holders = u64::from(self.cluster.arrangement().data_cores);
            self.on_eviction_request(growth.min(self.excess(0) / holders));
        }
    }

    /// Evicts keys to make room for a write.
    ///
    /// A write frees at most twice its own size and leaves the rest to the maintenance timer. Twice the size is enough for eviction to keep
    /// up with writes. The bound ensures that no single write is delayed for long if `maxmemory` has just been lowered.
    pub(super) fn make_room(&mut self, bytes: u64) -> Result {
        self.stores.measure();
        let needed = bytes + WRITE_OVERHEAD;
        let excess = self.excess(needed);
        if excess == 0 {
            return Ok(());
        }
        self.check_memory(bytes)?;
        let wanted = excess.min(2 * needed);
        let is_behind = excess > self.limits.memory_max / EXCESS_SHARE + needed && self.own_evictable() > 0;
        if self.memory.shares.others_evictable == 0 {
            self.evict_bytes(wanted, usize::MAX);
        } else {
            let holder = if is_behind { self.shard.core } else { self.choose_holder() };
            let share = self.bytes_of(holder).div_ceil(HOLDER_SHARE);
            self.evict_on(holder, wanted.max(self.batch_bytes()).min(share));
            if wanted > share {
                let largest = self.memory.shares.largest_holder(self.own_bytes(), self.own_evictable());
                self.evict_on(largest, wanted - share);
            }
        }
        self.check_memory(bytes)
    }

    /// Whether the maintenance timer should evict keys.
    pub(super) fn must_evict(&self) -> bool {
        self.limits.memory_max > 0
            && !self.journal.are_removals_suspended
            && self.excess(0) > 0
            && self.own_evictable() + self.memory.shares.others_evictable > 0
    }

    /// Does one step of the maintenance, which every holder runs while it sees the node above its limit.
    pub(super) fn evict_excess(&mut self) {
        if !self.must_evict() {
            return;
        }
        if self.memory.shares.others_evictable == 0 {
            return self.evict_bytes(self.excess(0), STEP_EVICTIONS_MAX);
        }
        let holders: [CoreId; STEP_BATCHES_MAX] = core::array::from_fn(|_| self.choose_holder());
        match holders.iter().filter(|holder| **holder == self.shard.core).count() as u64 {
            // The other holders may not know of the excess.
            0 => self.request_batch(holders[0], self.batch_bytes()),
            batches => self.evict_batch(self.excess(0).min(batches * self.batch_bytes()), STEP_EVICTIONS_MAX),
        }
    }

    pub(super) fn on_eviction_request(&mut self, bytes: u64) {
        if self.may_maintain() && !self.journal.are_removals_suspended && self.limits.memory_max > 0 {
            self.evict_batch(bytes, usize::MAX);
            self.end_removals();
        } else {
            self.memory.is_report_due = true;
        }
    }

    fn choose_holder(&mut self) -> CoreId {
        self.memory.shares.choose_holder(self.own_evictable(), &mut self.memory.random)
    }

    fn batch_bytes(&self) -> u64 {
        self.step_bytes().clamp(1, BATCH_BYTES_MAX)
    }

    fn bytes_of(&self, holder: CoreId) -> u64 {
        if holder == self.shard.core { self.own_bytes() } else { self.memory.shares.of(holder).bytes }
    }

    fn evict_on(&mut self, holder: CoreId, bytes: u64) {
        if holder == self.shard.core {
            self.evict_batch(bytes, usize::MAX);
        } else {
            self.request_batch(holder, bytes);
        }
    }

    fn request_batch(&mut self, holder: CoreId, bytes: u64) {
        self.memory.shares.expect_eviction(holder, bytes);
        self.outbox.ship(holder, Shipment::Evict(bytes));
    }

    fn evict_batch(&mut self, bytes: u64, keys_max: usize) {
        let before = self.own_bytes();
        self.evict_bytes(bytes, keys_max);
        let freed = before.saturating_sub(self.own_bytes());
        self.memory.batch_bytes += freed;
        self.memory.is_report_due |= freed < bytes;
    }

    /// Evicts keys of this core until `bytes` are free, `keys_max` keys are gone, or no key can be found.
    fn evict_bytes(&mut self, bytes: u64, keys_max: usize) {
        let enough = self.own_bytes().saturating_sub(bytes);
        for _ in 0..keys_max {
            if self.own_bytes() <= enough || !self.evict() {
                return;
            }
        }
    }

    fn evict(&mut self) -> bool {
        let MemoryLimit { candidates, random, .. } = &mut self.memory;
        !self.stores.is_empty()
            && Keyspace::new(&mut self.stores, &mut self.journal, self.now).evict(
                self.limits.policy,
                candidates,
                random,
                |slot| self.locks.is_held(slot),
            )
    }
}
