//! The memory limit of the node.
//!
//! Each holder reports its memory use to the active cores whenever the amount has changed by a small fraction of the limit, so they know
//! the total without a query. Redis chooses its victims from all keys with equal probability. To approximate that, keys are evicted on the
//! cores that have the most evictable keys, not on those that use the most memory. A core with one huge value is thus not singled out.

use super::Engine;
use crate::keyspace::Keyspace;
use crate::keyspace::stores::Stores;
use crate::message::{DhtContext, MemoryUse, Message};
use crate::protocol::errors::{Error, Result};
use crate::shard_map::slot_ranges::SlotRanges;
use machine::{CoreId, ShardInfo};

/// A core publishes its memory use when the amount has changed by `1 / PUBLISH_STEPS` of the core's equal share of the limit.
const PUBLISH_STEPS: u64 = 256;
/// The memory that a write may need in addition to the size of its arguments, in bytes.
const WRITE_OVERHEAD: u64 = 64;
/// Once the node exceeds its limit by `1 / EXCESS_SHARE` of the limit, every core evicts keys for its own writes, even if it has few
/// evictable keys.
const EXCESS_SHARE: u64 = 64;

#[derive(Debug)]
pub(super) struct MemoryLimit {
    /// The memory use that each core last published. The entry of this core stays zero.
    cores: Vec<MemoryUse>,
    /// The sum of `cores`.
    others: MemoryUse,
    published: MemoryUse,
    /// The memory of this core's keys that transactions have borrowed.
    pub(super) lent_bytes: u64,
}

impl MemoryLimit {
    pub(super) fn new(shard: ShardInfo) -> Self {
        let none = MemoryUse::default();
        Self { cores: vec![none; shard.cores.into()], others: none, published: none, lent_bytes: 0 }
    }
}

impl Engine {
    pub(crate) fn on_memory_use(&mut self, core: CoreId, now: MemoryUse) {
        let before = core::mem::replace(&mut self.memory.cores[core.index()], now);
        let others = &mut self.memory.others;
        others.bytes = others.bytes + now.bytes - before.bytes;
        others.evictable = others.evictable + now.evictable - before.evictable;
    }

    pub(super) fn memory_use_of(&self, stores: &Stores) -> MemoryUse {
        let size = stores.size();
        MemoryUse { bytes: size.bytes, evictable: size.evictable(self.limits.policy) }
    }

    /// Replaces all earlier reports by the memory use of each holder of a new arrangement. An inactive core gets no updates, so it keeps no
    /// numbers either, and leaves the limit to the holders.
    pub(super) fn reset_memory_uses(&mut self, holders: &[MemoryUse]) {
        self.memory = MemoryLimit::new(self.shard);
        if self.cluster.arrangement().active().any(|core| core == self.shard.core) {
            for (core, memory) in self.shard.all_cores().zip(holders) {
                if core == self.shard.core {
                    self.memory.published = *memory
                } else {
                    self.on_memory_use(core, *memory)
                }
            }
        }
    }

    #[inline]
    pub(super) fn publish_memory_use(&mut self, cx: &mut impl DhtContext) {
        let arrangement = self.cluster.arrangement();
        // A report that is sent during a change could arrive after the numbers of the new arrangement.
        if self.limits.memory_max == 0 || arrangement.is_gathered() || self.rearrangement.is_parking() {
            return;
        }
        let now = MemoryUse { bytes: self.own_bytes(), evictable: self.own_evictable() };
        let before = self.memory.published;
        let step = self.limits.memory_max / PUBLISH_STEPS / u64::from(arrangement.data_cores);
        if now.bytes.abs_diff(before.bytes) > step
            || now.evictable.abs_diff(before.evictable) > before.evictable / 16
        {
            self.memory.published = now;
            arrangement
                .active()
                .filter(|core| *core != self.shard.core)
                .for_each(|core| cx.send_to_core(core, Message::MemoryUse(now)));
        }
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
            self.memory.published.evictable
        } else {
            self.stores.size().evictable(self.limits.policy)
        }
    }

    /// The bytes by which the node would exceed its limit if it allocated `more` additional bytes.
    #[inline]
    fn excess(&self, more: u64) -> u64 {
        (self.own_bytes() + self.memory.others.bytes + more).saturating_sub(self.limits.memory_max)
    }

    /// Whether this core's stores have at least roughly the average number of evictable keys. At least one core always meets this condition.
    fn has_most_evictable(&self) -> bool {
        let own = self.own_evictable();
        own > 0
            && own * u64::from(self.shard.cores) * 8
                >= (own + self.memory.others.evictable) * self.stores.len() as u64 * 7
    }

    /// Fails if a write of `bytes` bytes would exceed the limit and eviction cannot help.
    pub(crate) fn check_memory(&self, bytes: u64) -> Result {
        let needed = bytes + WRITE_OVERHEAD;
        let is_hopeless =
            || needed > self.limits.memory_max || self.own_evictable() + self.memory.others.evictable == 0;
        if self.limits.memory_max > 0 && self.excess(needed) > 0 && is_hopeless() {
            Err(Error::OUT_OF_MEMORY)
        } else {
            Ok(())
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
        if excess > self.limits.memory_max / EXCESS_SHARE || self.has_most_evictable() {
            let enough = self.own_bytes().saturating_sub(excess.min(2 * needed));
            while self.own_bytes() > enough && self.evict() {}
        }
        self.check_memory(bytes)
    }

    /// Whether the maintenance timer should evict keys of this core.
    pub(super) fn must_evict(&self) -> bool {
        self.limits.memory_max > 0
            && !self.journal.are_removals_suspended
            && self.excess(0) > 0
            && self.has_most_evictable()
    }

    /// Evicts one key. Returns false if none could be found.
    pub(super) fn evict(&mut self) -> bool {
        let mut keyspace = Keyspace::new(&mut self.stores, &mut self.journal, self.now);
        keyspace.evict(self.limits.policy, |slot| self.locks.is_held(slot))
    }
}
