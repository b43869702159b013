//! Grants, queues, recalls and refuses the claims on this core's keys.
//!
//! A claim locks all its slots in one step, and holds nothing on this core while it waits. It never overtakes an older claim on the same
//! part of a slot, or a request in the queue of a slot.

use super::message::{KeyClaim, Refusal, ToBorrower};
use crate::cluster::Cluster;
use crate::execution::dataset::Dataset;
use crate::execution::locks::{Access, ClaimId, Footprint, Locks, Parts};
use crate::execution::outbox::{Outbox, Shipment};
use crate::execution::transaction::Transaction;
use machine::Slab;
use machine::id::Key;
use state::Slot;
use std::collections::{BTreeMap, BTreeSet};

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
    queues: BTreeMap<Slot, Vec<Queued>>,
    /// No younger claim has been granted. Claims mostly arrive in order, so this saves most searches for claims to recall.
    youngest_granted: Option<ClaimId>,
}

#[derive(Debug)]
struct Waiting {
    claim: KeyClaim,
    footprint: Footprint,
    overtakes: u8,
}

/// A waiting claim in the queue of one of its slots.
#[derive(Clone, Copy, Debug)]
struct Queued {
    id: ClaimId,
    key: Key,
    parts: Parts,
    access: Access,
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
    pub(crate) data: &'a mut Dataset,
    pub(crate) cluster: &'a Cluster,
    pub(crate) outbox: &'a mut Outbox,
}

impl Owner<'_> {
    pub(crate) fn on_claim(&mut self, claim: KeyClaim) {
        let footprint = footprint_of(&claim);
        if !self.is_available(&claim) {
            self.refuse(claim, Refusal::Unavailable);
        } else if self.can_grant(&claim, &footprint) {
            self.grant(claim, footprint);
        } else if footprint.slots.iter().any(|slot| self.queue(*slot).len() >= QUEUE_MAX) {
            self.refuse(claim, Refusal::HotSlot);
        } else {
            self.enqueue(claim, footprint);
        }
    }

    /// Answers the waiting claims whose slots have become free. Each answer adds the slot to `Locks::freed` again.
    #[inline(never)]
    pub(crate) fn retry(&mut self) {
        while let Some(slot) = self.locks.freed.pop() {
            let is_ready = |queued: &&Queued| {
                self.locks.allows_claim(slot, queued.parts, queued.access) && {
                    let Waiting { claim, footprint, .. } = self.waiting.get(queued.key);
                    self.can_grant(claim, footprint)
                }
            };
            let Some(&Queued { key, .. }) = self.queue(slot).iter().find(is_ready) else { continue };
            let Waiting { claim, footprint, .. } = self.dequeue(key);
            if self.is_available(&claim) {
                self.grant(claim, footprint);
            } else {
                self.refuse(claim, Refusal::Unavailable);
            }
        }
    }

    /// Must be called before a travelling transaction requests a lock, so that it does not wait for claims that may be waiting for it.
    #[inline(never)]
    pub(crate) fn give_way(&mut self, transaction: &Transaction, slots: &[Slot]) {
        let access = transaction.access;
        if access == Access::Store {
            self.recall(|_, _| true);
            for key in self.waiting.claims.keys() {
                self.refuse_waiting(key, Refusal::Unavailable);
            }
            return;
        }
        if let ([_], [slot]) = (&transaction.stops[..], slots) {
            // A request on one slot holds nothing while it waits. It only makes the waiting claims depend on all holders of the slot.
            if let Some(&Queued { id: oldest, .. }) = self.queue(*slot).first() {
                self.recall_younger(oldest, slots);
            }
            return;
        }
        if !slots.iter().all(|slot| self.locks.allows(*slot, access == Access::Exclusive)) {
            self.recall(|_, held| overlap(held, slots));
        }
        let overtaken: BTreeSet<Key> =
            slots.iter().flat_map(|slot| self.queue(*slot)).map(|queued| queued.key).collect();
        for key in overtaken {
            let Some(waiting) = self.waiting.claims.get_mut(key) else { continue };
            waiting.overtakes += 1;
            if waiting.overtakes == OVERTAKES_MAX {
                self.refuse_waiting(key, Refusal::HotSlot);
            }
        }
    }

    fn is_available(&self, claim: &KeyClaim) -> bool {
        self.locks.is_open() && claim.epoch == self.cluster.epoch() && !self.data.journal.is_following
    }

    fn can_grant(&self, claim: &KeyClaim, footprint: &Footprint) -> bool {
        footprint.iter().all(|(slot, parts)| {
            self.locks.allows_claim(slot, parts, claim.access)
                && !self.queue(slot).iter().any(|other| other.id < claim.id && other.parts & parts != 0)
        })
    }

    fn queue(&self, slot: Slot) -> &[Queued] {
        if self.locks.is_claimed(slot) { &self.waiting.queues[&slot] } else { &[] }
    }

    fn enqueue(&mut self, claim: KeyClaim, footprint: Footprint) {
        let KeyClaim { id, access, .. } = claim;
        self.recall_younger(id, &footprint.slots);
        let key = self.waiting.claims.next_key();
        for (slot, parts) in footprint.iter() {
            let queue = self.waiting.queues.entry(slot).or_default();
            queue.insert(queue.partition_point(|other| other.id < id), Queued { id, key, parts, access });
            self.locks.set_claimed(slot, true);
        }
        self.waiting.claims.insert(Waiting { claim, footprint, overtakes: 0 });
    }

    fn dequeue(&mut self, key: Key) -> Waiting {
        let waiting = self.waiting.claims.remove(key).expect("a claim is answered once");
        for &slot in &waiting.footprint.slots {
            let queue = self.waiting.queues.get_mut(&slot).expect("a claim waits for all its slots");
            queue.retain(|other| other.key != key);
            if queue.is_empty() {
                self.waiting.queues.remove(&slot);
                self.locks.set_claimed(slot, false);
            } else {
                self.locks.freed.push(slot);
            }
        }
        waiting
    }

    fn grant(&mut self, claim: KeyClaim, footprint: Footprint) {
        let KeyClaim { id, mut stop, access, .. } = claim;
        stop.lock = Some(self.locks.grant_claim(id, access, footprint));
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

    fn refuse(&mut self, KeyClaim { id, stop, .. }: KeyClaim, reason: Refusal) {
        self.outbox
            .ship(id.borrower, Shipment::ToBorrower(ToBorrower::Refused { number: id.number, stop, reason }));
    }

    /// Also recalls the holders that do not conflict with the claim `than`, because a request in the slot's queue may stand between them.
    fn recall_younger(&mut self, than: ClaimId, slots: &[Slot]) {
        if Some(than) < self.waiting.youngest_granted {
            self.recall(|holder, held| holder > than && overlap(held, slots));
        }
    }

    fn recall(&mut self, is_selected: impl Fn(ClaimId, &[Slot]) -> bool) {
        for id in self.locks.recall(is_selected) {
            self.outbox.ship(id.borrower, Shipment::ToBorrower(ToBorrower::Recalled { number: id.number }));
        }
    }
}

fn footprint_of(claim: &KeyClaim) -> Footprint {
    let part = |key: &[u8]| -> Parts { 1 << (twox_hash::XxHash3_64::oneshot(key) % u64::from(Parts::BITS)) };
    let mut footprint = Footprint::default();
    for loans in claim.stop.loans.chunk_by(|one, other| one.slot == other.slot) {
        footprint.slots.push(loans[0].slot);
        footprint.parts.push(if claim.access == Access::Shared {
            Parts::MAX
        } else {
            loans.iter().fold(0, |parts, loan| parts | part(&loan.key))
        });
    }
    footprint
}

fn overlap(slots: &[Slot], sorted: &[Slot]) -> bool {
    slots.iter().any(|slot| sorted.binary_search(slot).is_ok())
}
