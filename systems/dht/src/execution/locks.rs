//! Locks on the slots of this core, which a transaction holds while it visits other cores.
//!
//! A transaction locks its cores in ascending order. On each core it joins the queues of all its slots in one step. A transaction therefore
//! waits only for transactions that reached this core earlier. Those transactions go on to lock only higher-numbered cores, so there can be
//! no deadlock. A lock on the whole store waits in a separate queue, the *gate*, until all earlier locks are released. All later locks
//! queue at the gate, behind the lock on the whole store.
//!
//! Slots are locked instead of keys because a slot number needs no copying, hashing or comparing of keys. Two unrelated keys share a slot
//! with a probability of 1 in 16,384. Keys with the same hash tag always share a slot, but such keys are normally used together anyway.
//! Only [claims](super::claims) that write can share a slot, if their keys are in different [parts](Parts) of it.

use machine::id::Key;
use machine::{CoreId, Instant, Slab};
use prefetch_index::prefetch_index;
use smallvec::SmallVec;
use state::Slot;
use std::collections::{BTreeMap, VecDeque};

/// The slots of a lock, without duplicates and in ascending order.
pub(super) type SlotList = SmallVec<Slot, 8>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Access {
    /// Other transactions may read the slots too.
    Shared,
    Exclusive,
    /// Nothing else may use the store.
    Store,
}

/// A bitmap of the parts of a slot. A second hash assigns each key to one part.
pub(super) type Parts = u16;

/// The slots of a claim, and the parts of each that it needs. A claim that only reads needs all parts.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    pub(super) slots: SlotList,
    pub(super) parts: SmallVec<Parts, 8>,
}

impl Footprint {
    pub(super) fn iter(&self) -> impl Iterator<Item = (Slot, Parts)> {
        self.slots.iter().copied().zip(self.parts.iter().copied())
    }
}

/// Identifies the transaction of a [claim](super::claims). An older transaction has a lower ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClaimId {
    pub(super) began_at: Instant,
    pub(super) borrower: CoreId,
    pub(super) number: u32,
}

/// The locks of a core. Each lock stores its requester, the `waiter` of type `T`, until the lock is granted.
///
/// The number of locks is bounded, because every lock belongs to a request and each connection has a limit on outstanding requests.
#[derive(Debug)]
pub(super) struct Locks<T> {
    locks: Slab<Lock<T>>,
    /// The state of each slot. The vector is allocated when the first lock is requested.
    slots: Vec<SlotLock>,
    /// The locks that wait for a slot, in the order of their arrival.
    queues: BTreeMap<Slot, VecDeque<Key>>,
    /// The oldest lock on the whole store, followed by every lock that was requested after it.
    gate: VecDeque<Key>,
    granted: VecDeque<Key>,
    /// The number of locks that can be recalled.
    recallable: usize,
    /// The slots whose waiting claims must be tried again.
    pub(super) freed: Vec<Slot>,
    /// While this is set, everything counts as locked and no lock is granted.
    pub(super) is_paused: bool,
}

#[derive(Debug)]
struct Lock<T> {
    access: Access,
    slots: SlotList,
    /// The number of slots that the lock still waits for. It is 1 while the lock waits at the gate.
    missing: usize,
    waiter: Option<T>,
    /// The claim that holds this lock, unless it has been recalled.
    claim: Option<ClaimId>,
    /// For a claim, the parts of each slot.
    parts: SmallVec<Parts, 8>,
}

#[derive(Clone, Copy, Debug, Default)]
struct SlotLock {
    holders: u32,
    is_exclusive: bool,
    has_queue: bool,
    /// A claim waits for the slot.
    is_claimed: bool,
    /// The parts that writing claims hold. If there are any, the slot has no other holders.
    written: Parts,
}

impl SlotLock {
    #[inline]
    fn admits(self, is_exclusive: bool) -> bool {
        self.holders == 0 || !(is_exclusive || self.is_exclusive)
    }

    fn acquire(&mut self, is_exclusive: bool) {
        self.holders += 1;
        self.is_exclusive = is_exclusive;
    }
}

impl<T> Default for Locks<T> {
    fn default() -> Self {
        Self {
            locks: Slab::new(),
            slots: Vec::new(),
            queues: BTreeMap::new(),
            gate: VecDeque::new(),
            granted: VecDeque::new(),
            recallable: 0,
            freed: Vec::new(),
            is_paused: false,
        }
    }
}

impl<T> Locks<T> {
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.locks.is_empty() && !self.is_paused
    }

    /// Whether a slot can be used now, without a lock and without overtaking a waiter.
    #[inline]
    pub(super) fn allows(&self, slot: Slot, is_exclusive: bool) -> bool {
        self.is_idle() || (self.is_open() && self.is_free(slot, is_exclusive))
    }

    /// Whether the core is not paused, and no lock holds or awaits the whole store.
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.gate.is_empty() && !self.is_paused
    }

    /// Whether a transaction holds a slot.
    pub(super) fn is_held(&self, slot: Slot) -> bool {
        self.slots.get(slot.index()).is_some_and(|lock| lock.holders > 0)
    }

    /// Whether no lock holds a slot or waits in the slot's queue. Unlike [`allows`](Self::allows), this ignores a pause and the locks that
    /// wait at the gate.
    pub(super) fn is_unheld(&self, slot: Slot) -> bool {
        self.is_free(slot, true)
    }

    #[inline]
    fn is_free(&self, slot: Slot, is_exclusive: bool) -> bool {
        self.slots.get(slot.index()).is_none_or(|lock| !lock.has_queue && lock.admits(is_exclusive))
    }

    /// Requests a lock on `slots`, which must not contain duplicates. Once the lock is granted, [`next_granted`](Self::next_granted)
    /// returns `waiter`.
    pub(super) fn request(&mut self, access: Access, slots: SlotList, waiter: T) {
        let key = self.locks.insert(Lock {
            access,
            slots,
            missing: 1,
            waiter: Some(waiter),
            claim: None,
            parts: SmallVec::new(),
        });
        self.gate.push_back(key);
        self.open_gate();
    }

    /// Requests an exclusive lock on distinct slots, ahead of all waiting locks, including those at the gate. Returns `waiter` if more
    /// than one of the slots is in use, because skipping ahead in several queues could cause a deadlock.
    pub(super) fn request_first(&mut self, slots: &[Slot], waiter: T) -> Result<(), T> {
        if slots.iter().filter(|slot| !self.is_unheld(**slot)).count() > 1 {
            return Err(waiter);
        }
        let key = self.locks.insert(Lock {
            access: Access::Exclusive,
            slots: slots.into(),
            missing: slots.len(),
            waiter: Some(waiter),
            claim: None,
            parts: SmallVec::new(),
        });
        self.slots.resize(Slot::COUNT, SlotLock::default());
        for &slot in slots {
            self.slots[slot.index()].has_queue = true;
            self.queues.entry(slot).or_default().push_front(key);
            self.advance_queue(slot);
        }
        Ok(())
    }

    /// Whether a claim can lock `parts` of a slot without overtaking a waiter. The core must be [open](Self::is_open).
    pub(super) fn allows_claim(&self, slot: Slot, parts: Parts, access: Access) -> bool {
        self.is_free(slot, access == Access::Exclusive) || {
            let SlotLock { has_queue, written, .. } = self.slots[slot.index()];
            !has_queue && written != 0 && written & parts == 0
        }
    }

    /// Locks slots for a claim. [`allows_claim`](Self::allows_claim) must be true for each of them.
    pub(super) fn grant_claim(&mut self, id: ClaimId, access: Access, footprint: Footprint) -> Key {
        self.slots.resize(Slot::COUNT, SlotLock::default());
        for (slot, parts) in footprint.iter() {
            let state = &mut self.slots[slot.index()];
            state.acquire(access == Access::Exclusive);
            if state.is_exclusive {
                state.written |= parts;
            }
        }
        self.recallable += 1;
        let Footprint { slots, parts } = footprint;
        self.locks.insert(Lock { access, slots, missing: 0, waiter: None, claim: Some(id), parts })
    }

    pub(super) fn has_recallable(&self) -> bool {
        self.recallable > 0
    }

    /// Returns the granted claims that `is_selected` chooses by their ID and slots. Each lock is returned only once, and stays held.
    pub(super) fn recall(&mut self, is_selected: impl Fn(ClaimId, &[Slot]) -> bool) -> Vec<ClaimId> {
        let claimed = self.locks.iter_mut().filter(|(_, lock)| lock.claim.is_some()).take(self.recallable);
        let recalled: Vec<_> =
            claimed.filter_map(|(_, lock)| lock.claim.take_if(|id| is_selected(*id, &lock.slots))).collect();
        self.recallable -= recalled.len();
        recalled
    }

    pub(super) fn is_claimed(&self, slot: Slot) -> bool {
        self.slots.get(slot.index()).is_some_and(|lock| lock.is_claimed)
    }

    /// Records whether a claim waits for a slot. Each release of such a slot adds it to `freed`.
    pub(super) fn set_claimed(&mut self, slot: Slot, is_claimed: bool) {
        self.slots[slot.index()].is_claimed = is_claimed;
    }

    pub(super) fn prefetch(&self, slot: Slot) {
        prefetch_index(&self.slots, slot.index());
    }

    pub(super) fn next_granted(&mut self) -> Option<(Key, T)> {
        let key = self.granted.pop_front_if(|_| !self.is_paused)?;
        Some((key, self.locks.get_mut(key)?.waiter.take()?))
    }

    /// Cancels the locks at the gate whose waiters match `is_selected`, and returns those waiters. The first lock at the gate is never
    /// cancelled.
    pub(super) fn withdraw(&mut self, is_selected: impl Fn(&T) -> bool) -> Vec<T> {
        let mut withdrawn = Vec::new();
        for key in self.gate.split_off(self.gate.len().min(1)) {
            if self.locks.get(key).and_then(|lock| lock.waiter.as_ref()).is_some_and(&is_selected) {
                withdrawn.extend(self.locks.remove(key).and_then(|lock| lock.waiter));
            } else {
                self.gate.push_back(key);
            }
        }
        withdrawn
    }

    pub(super) fn release(&mut self, key: Key) {
        let lock = self.locks.remove(key).expect("a lock is released once");
        self.recallable -= usize::from(lock.claim.is_some());
        if lock.access == Access::Store {
            assert_eq!(
                self.gate.pop_front(),
                Some(key),
                "a lock on the store is granted at the front of the gate"
            );
        } else {
            for (slot, parts) in lock.slots.iter().zip(&lock.parts) {
                self.slots[slot.index()].written &= !parts;
            }
            for slot in lock.slots {
                self.slots[slot.index()].holders -= 1;
                if self.is_claimed(slot) {
                    self.freed.push(slot);
                }
                self.advance_queue(slot);
            }
        }
        self.open_gate();
    }

    /// Moves locks from the front of the gate to their slots, and stops at the first lock on the whole store. That lock is granted once no
    /// older lock remains.
    fn open_gate(&mut self) {
        while let Some(&key) = self.gate.front() {
            let is_oldest = self.locks.len() == self.gate.len();
            let lock = self.locks.get_mut(key).expect("the gate has only existing locks");
            if lock.access == Access::Store {
                if is_oldest && core::mem::take(&mut lock.missing) > 0 {
                    self.granted.push_back(key);
                }
                return;
            }
            self.gate.pop_front();
            self.slots.resize(Slot::COUNT, SlotLock::default());
            lock.missing = 0;
            for slot in &lock.slots {
                let state = &mut self.slots[slot.index()];
                if !state.has_queue && state.admits(lock.access == Access::Exclusive) {
                    state.acquire(lock.access == Access::Exclusive);
                } else {
                    state.has_queue = true;
                    self.queues.entry(*slot).or_default().push_back(key);
                    lock.missing += 1;
                }
            }
            if lock.missing == 0 {
                self.granted.push_back(key);
            }
        }
    }

    /// Gives a slot to the waiters at the front of its queue that can hold it now.
    fn advance_queue(&mut self, slot: Slot) {
        let state = &mut self.slots[slot.index()];
        let Some(queue) = state.has_queue.then(|| self.queues.get_mut(&slot)).flatten() else { return };
        while let Some(&key) = queue.front() {
            let lock = self.locks.get_mut(key).expect("a queue has only existing locks");
            if !state.admits(lock.access == Access::Exclusive) {
                return;
            }
            state.acquire(lock.access == Access::Exclusive);
            queue.pop_front();
            lock.missing -= 1;
            if lock.missing == 0 {
                self.granted.push_back(key);
            }
        }
        state.has_queue = false;
        self.queues.remove(&slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    fn conflict(one: &(Access, Vec<Slot>), other: &(Access, Vec<Slot>)) -> bool {
        let access = one.0.max(other.0);
        access == Access::Store
            || (access == Access::Exclusive && one.1.iter().any(|slot| other.1.contains(slot)))
    }

    #[test]
    fn a_lock_is_granted_exactly_when_no_earlier_lock_conflicts_with_it() {
        for seed in 0..200 {
            let mut random = Seed::new(seed).stream("locks");
            let mut locks = Locks::default();
            let mut requests = BTreeMap::new();
            let mut held = BTreeMap::new();
            for number in 0..100 {
                if random.below(2) == 0 && !held.is_empty() {
                    let released = *held.keys().nth(random.below(held.len() as u64) as usize).unwrap();
                    locks.release(held.remove(&released).unwrap());
                    requests.remove(&released);
                } else {
                    let access = [Access::Store, Access::Shared, Access::Exclusive]
                        [random.below(15).div_ceil(7) as usize];
                    let slots: Vec<Slot> =
                        (0..6).filter(|_| random.below(3) == 0).filter_map(Slot::new).collect();
                    requests.insert(number, (access, slots.clone()));
                    locks.request(access, slots.into(), number);
                }
                held.extend(core::iter::from_fn(|| locks.next_granted()).map(|(key, number)| (number, key)));
                for (number, request) in &requests {
                    let is_free = !requests.range(..number).any(|(_, earlier)| conflict(earlier, request));
                    assert_eq!(
                        held.contains_key(number),
                        is_free,
                        "seed {seed}, request {number} of {requests:?}"
                    );
                }
                let read = (Access::Shared, vec![Slot::default()]);
                assert_eq!(
                    locks.allows(Slot::default(), false),
                    !requests.values().any(|other| conflict(other, &read))
                );
            }
        }
    }
}
