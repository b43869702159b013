//! Grants, queues, recalls and refuses the claims on this core's keys.
//!
//! A claim locks all its slots in one step, and holds nothing on this core while it waits. It never overtakes an older claim, or a request
//! in the queue of a slot.

use super::message::{Claim, Refusal, ToBorrower};
use crate::cluster::Cluster;
use crate::execution::dataset::Dataset;
use crate::execution::locks::{Access, ClaimId, Locks, SlotList};
use crate::execution::outbox::{Outbox, Shipment};
use crate::execution::pipelined_writes::PipelinedWrites;
use crate::execution::transaction::Transaction;
use machine::Slab;
use machine::id::Key;
use smallvec::SmallVec;
use state::Slot;
use std::collections::BTreeMap;

/// At most this many claims wait for one slot, and further ones are refused. Each would hold the slot for a round trip, whereas a
/// travelling transaction needs no lock at its last stop.
const QUEUE_MAX: usize = 16;
/// A waiting claim is refused once this many travelling transactions have overtaken it, so that it cannot starve.
const OVERTAKES_MAX: u8 = 8;

/// The claims that wait for slots of this core.
#[derive(Debug, Default)]
pub(in crate::execution) struct WaitingClaims {
    claims: Slab<Waiting>,
    /// The claims on each slot, oldest first. No queue is empty.
    queues: BTreeMap<Slot, SmallVec<[Key; 2]>>,
    /// No younger claim has been granted. Claims mostly arrive in order, so this saves most searches for claims to recall.
    youngest_granted: Option<ClaimId>,
}

#[derive(Debug)]
struct Waiting {
    claim: Claim,
    slots: SlotList,
    overtakes: u8,
}

impl WaitingClaims {
    pub(crate) fn is_empty(&self) -> bool {
        self.claims.is_empty()
    }

    fn get(&self, key: Key) -> &Waiting {
        self.claims.get(key).expect("a queue has only waiting claims")
    }
}

/// The waiting claims, together with the locks and the data that they need.
pub(in crate::execution) struct Owner<'a> {
    pub(crate) waiting: &'a mut WaitingClaims,
    pub(crate) locks: &'a mut Locks<Box<Transaction>>,
    pub(crate) pipelined_writes: &'a mut PipelinedWrites,
    pub(crate) data: &'a mut Dataset,
    pub(crate) cluster: &'a Cluster,
    pub(crate) outbox: &'a mut Outbox,
}

impl Owner<'_> {
    pub(crate) fn on_claim(&mut self, claim: Claim) {
        let slots = claim.stop.slots();
        if !self.is_available(&claim) {
            self.refuse(claim, Refusal::Unavailable);
        } else if self.can_grant(&claim, &slots) {
            self.grant(claim, slots);
        } else if slots.iter().any(|slot| self.queue(*slot).len() >= QUEUE_MAX) {
            self.refuse(claim, Refusal::HotSlot);
        } else {
            self.enqueue(claim, slots);
        }
    }

    /// Answers the waiting claims whose slots have become free.
    #[inline(never)]
    pub(crate) fn retry(&mut self) {
        while let Some(slot) = self.locks.freed.pop() {
            let Some(&key) = self.queue(slot).first() else { continue };
            let Waiting { claim, slots, .. } = self.waiting.get(key);
            if !self.is_available(claim) {
                self.refuse_waiting(key, Refusal::Unavailable);
            } else if self.can_grant(claim, slots) {
                let Waiting { claim, slots, .. } = self.dequeue(key);
                self.grant(claim, slots);
            }
        }
    }

    /// Must be called before a travelling transaction requests a lock, so that it does not wait for claims that may be waiting for it.
    #[inline(never)]
    pub(crate) fn give_way(&mut self, access: Access, slots: &[Slot]) {
        if access == Access::Store {
            self.recall(|_, _| true);
            for key in self.waiting.claims.keys() {
                self.refuse_waiting(key, Refusal::Unavailable);
            }
            return;
        }
        if !slots.iter().all(|slot| self.locks.allows(*slot, access == Access::Exclusive)) {
            self.recall(|_, held| overlap(held, slots));
        }
        let overtaken: Vec<Key> = slots.iter().flat_map(|slot| self.queue(*slot)).copied().collect();
        for key in overtaken {
            let Some(waiting) = self.waiting.claims.get_mut(key) else { continue };
            waiting.overtakes += 1;
            if waiting.overtakes == OVERTAKES_MAX {
                self.refuse_waiting(key, Refusal::HotSlot);
            }
        }
    }

    fn is_available(&self, claim: &Claim) -> bool {
        self.locks.is_open() && claim.epoch == self.cluster.epoch() && !self.data.journal.is_following
    }

    fn can_grant(&self, claim: &Claim, slots: &[Slot]) -> bool {
        slots.iter().all(|slot| {
            self.locks.allows(*slot, claim.access == Access::Exclusive)
                && self.queue(*slot).first().is_none_or(|key| claim.id <= self.waiting.get(*key).claim.id)
        })
    }

    fn queue(&self, slot: Slot) -> &[Key] {
        if self.locks.is_claimed(slot) { &self.waiting.queues[&slot] } else { &[] }
    }

    fn enqueue(&mut self, claim: Claim, slots: SlotList) {
        if Some(claim.id) < self.waiting.youngest_granted {
            // A reader recalls other readers too, because a write could join the queue of the slot and stand between them.
            self.recall(|holder, held| holder > claim.id && overlap(held, &slots));
        }
        let WaitingClaims { claims, queues, .. } = self.waiting;
        for &slot in &slots {
            let queue = queues.entry(slot).or_default();
            let is_older = |key: &Key| claims.get(*key).is_some_and(|other| other.claim.id < claim.id);
            queue.insert(queue.partition_point(is_older), claims.next_key());
            self.locks.set_claimed(slot, true);
        }
        claims.insert(Waiting { claim, slots, overtakes: 0 });
    }

    fn dequeue(&mut self, key: Key) -> Waiting {
        let waiting = self.waiting.claims.remove(key).expect("a claim is answered once");
        for &slot in &waiting.slots {
            let queue = self.waiting.queues.get_mut(&slot).expect("a claim waits for all its slots");
            queue.retain(|other| *other != key);
            if queue.is_empty() {
                self.waiting.queues.remove(&slot);
                self.locks.set_claimed(slot, false);
            } else {
                self.locks.freed.push(slot);
            }
        }
        waiting
    }

    fn grant(&mut self, claim: Claim, slots: SlotList) {
        // Any other stop may have been locked earlier, so every stop checks.
        if self.pipelined_writes.has_any_since(claim.id.began_at, slots.iter().copied()) {
            return self.refuse(claim, Refusal::PipelinedWrite);
        }
        let Claim { id, mut stop, access, is_pipelined_write, .. } = claim;
        if is_pipelined_write {
            slots.iter().for_each(|slot| self.pipelined_writes.record(*slot));
        }
        stop.lock = Some(self.locks.grant_claim(id, access, slots));
        self.waiting.youngest_granted = self.waiting.youngest_granted.max(Some(id));
        if id.borrower != stop.core {
            self.data.lend(&mut stop, access);
        }
        let saw_pending_write = self.data.journal.take_must_wait();
        let granted = ToBorrower::Granted {
            number: id.number,
            stop,
            now: self.data.clock.reading(),
            saw_pending_write,
        };
        self.outbox.ship(id.borrower, Shipment::ToBorrower(granted));
    }

    fn refuse_waiting(&mut self, key: Key, reason: Refusal) {
        let waiting = self.dequeue(key);
        self.refuse(waiting.claim, reason);
    }

    fn refuse(&mut self, Claim { id, stop, .. }: Claim, reason: Refusal) {
        self.outbox
            .ship(id.borrower, Shipment::ToBorrower(ToBorrower::Refused { number: id.number, stop, reason }));
    }

    fn recall(&mut self, is_selected: impl Fn(ClaimId, &[Slot]) -> bool) {
        for id in self.locks.recall(is_selected) {
            self.outbox.ship(id.borrower, Shipment::ToBorrower(ToBorrower::Recalled { number: id.number }));
        }
    }
}

fn overlap(slots: &[Slot], sorted: &[Slot]) -> bool {
    slots.iter().any(|slot| sorted.binary_search(slot).is_ok())
}
