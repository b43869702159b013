//! Evicts keys on this core, or asks another holder to do so.

use super::{EXCESS_SHARE, MemoryLimit, WRITE_OVERHEAD};
use crate::execution::dataset::Dataset;
use crate::execution::locks::Locks;
use crate::execution::outbox::{Outbox, Shipment};
use crate::execution::transaction::Transaction;
use dht_data::protocol::errors::Result;
use machine::CoreId;

/// One write evicts at most `1 / HOLDER_SHARE` of the chosen holder's memory, because the holder's remaining keys may be hot. The holder with
/// the most memory frees the rest.
const HOLDER_SHARE: u64 = 8;
/// The most bytes in a batch of evictions, unless one write needs more. A batch takes less than a millisecond.
const BATCH_BYTES_MAX: u64 = 16 * 1024;
/// One step of the maintenance chooses a holder at most this often, and evicts at most this many keys.
const STEP_BATCHES_MAX: usize = 16;
const STEP_EVICTIONS_MAX: usize = 1024;

/// The memory limit, together with the data from which it evicts keys.
pub(in crate::execution) struct Evictor<'a> {
    pub(crate) limit: &'a mut MemoryLimit,
    pub(crate) data: &'a mut Dataset,
    /// Keys in locked slots are not evicted.
    pub(crate) locks: &'a Locks<Box<Transaction>>,
    pub(crate) outbox: &'a mut Outbox,
}

impl Evictor<'_> {
    /// Evicts keys to make room for a write.
    ///
    /// A write frees at most twice its own size and leaves the rest to the maintenance timer. Twice the size is enough for eviction to keep
    /// up with writes. The bound ensures that no single write is delayed for long if `maxmemory` has just been lowered.
    pub(crate) fn make_room(&mut self, bytes: u64) -> Result {
        self.data.stores.measure();
        let needed = bytes + WRITE_OVERHEAD;
        let excess = self.limit.excess(self.data, needed);
        if excess == 0 {
            return Ok(());
        }
        self.limit.check(self.data, bytes)?;
        let wanted = excess.min(2 * needed);
        let is_behind =
            excess > self.limit.max / EXCESS_SHARE + needed && self.limit.own_evictable(self.data) > 0;
        if self.limit.shares.others_evictable == 0 {
            self.evict_bytes(wanted, usize::MAX);
        } else {
            let holder = if is_behind { self.limit.shard.core } else { self.choose_holder() };
            let share = self.bytes_of(holder).div_ceil(HOLDER_SHARE);
            self.evict_on(holder, wanted.max(self.batch_bytes()).min(share));
            if wanted > share {
                let largest =
                    self.limit.shares.largest_holder(self.data.bytes(), self.limit.own_evictable(self.data));
                self.evict_on(largest, wanted - share);
            }
        }
        self.limit.check(self.data, bytes)
    }

    /// Does one step of the maintenance, which every holder runs while it sees the node above its limit.
    pub(crate) fn evict_excess(&mut self) {
        if !self.limit.must_evict(self.data) {
            return;
        }
        if self.limit.shares.others_evictable == 0 {
            return self.evict_bytes(self.limit.excess(self.data, 0), STEP_EVICTIONS_MAX);
        }
        let holders: [CoreId; STEP_BATCHES_MAX] = core::array::from_fn(|_| self.choose_holder());
        match holders.iter().filter(|holder| **holder == self.limit.shard.core).count() as u64 {
            // The other holders may not know of the excess.
            0 => self.request_batch(holders[0], self.batch_bytes()),
            batches => self.evict_batch(
                self.limit.excess(self.data, 0).min(batches * self.batch_bytes()),
                STEP_EVICTIONS_MAX,
            ),
        }
    }

    /// Evicts a batch that was requested, and returns whether that was possible. If not, the next report corrects the requester's numbers.
    pub(crate) fn on_request(&mut self, bytes: u64, may_maintain: bool) -> bool {
        let may_evict = may_maintain && !self.data.journal.are_removals_suspended && self.limit.is_enabled();
        if may_evict {
            let expected = self.expected_yield(self.limit.shard.core, bytes);
            let before = self.data.bytes();
            self.evict_batch(bytes, usize::MAX);
            self.limit.is_report_due |= self.data.bytes() + expected > before;
        } else {
            self.limit.is_report_due = true;
        }
        may_evict
    }

    fn choose_holder(&mut self) -> CoreId {
        self.limit.shares.choose_holder(self.limit.own_evictable(self.data), &mut self.limit.random)
    }

    fn batch_bytes(&self) -> u64 {
        self.limit.step_bytes().clamp(1, BATCH_BYTES_MAX)
    }

    fn bytes_of(&self, holder: CoreId) -> u64 {
        if holder == self.limit.shard.core { self.data.bytes() } else { self.limit.shares.of(holder).bytes }
    }

    fn evict_on(&mut self, holder: CoreId, bytes: u64) {
        if holder == self.limit.shard.core {
            self.evict_batch(bytes, usize::MAX);
        } else {
            self.request_batch(holder, bytes);
        }
    }

    /// Estimates from the holder's last report how much a request for `bytes` frees. Even a small request evicts a whole key. If that
    /// were ignored, each small write would cost another large key until the holder's next report arrives.
    fn expected_yield(&self, holder: CoreId, bytes: u64) -> u64 {
        let report = self.limit.shares.of(holder);
        let key_bytes = report.bytes / report.evictable.max(1);
        bytes.max(key_bytes.min(self.limit.max / EXCESS_SHARE))
    }

    fn request_batch(&mut self, holder: CoreId, bytes: u64) {
        self.limit.shares.expect_eviction(holder, self.expected_yield(holder, bytes));
        self.outbox.ship(holder, Shipment::Evict(bytes));
    }

    fn evict_batch(&mut self, bytes: u64, keys_max: usize) {
        let before = self.data.bytes();
        self.evict_bytes(bytes, keys_max);
        let freed = before.saturating_sub(self.data.bytes());
        self.limit.batch_bytes += freed;
        self.limit.is_report_due |= freed < bytes;
    }

    /// Evicts keys of this core until `bytes` are free, `keys_max` keys are gone, or no key can be found.
    fn evict_bytes(&mut self, bytes: u64, keys_max: usize) {
        let enough = self.data.bytes().saturating_sub(bytes);
        for _ in 0..keys_max {
            if self.data.bytes() <= enough || !self.evict() {
                return;
            }
        }
    }

    fn evict(&mut self) -> bool {
        let MemoryLimit { candidates, random, policy, .. } = self.limit;
        !self.data.stores.is_empty()
            && self.data.keyspace().evict(*policy, candidates, random, |slot| self.locks.is_held(slot))
    }
}
