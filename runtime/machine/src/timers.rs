//! The timers of a core, ordered by deadline.
//!
//! Most timers, such as idle timeouts and leases, are postponed repeatedly and rarely expire. Postponing therefore
//! costs only a hash lookup: the new deadline is stored in a hash map, and the heap keeps its entry with the old
//! deadline. When that entry reaches the top of the heap, it is reinserted with the new deadline.

use crate::id::TimerId;
use crate::time::Instant;
use core::cmp::Reverse;
use core::hash::{BuildHasherDefault, Hasher};
use std::collections::BinaryHeap;
use std::collections::hash_map::{Entry, HashMap};

/// A set of timers with one deadline each. Timers expire in order of deadline and then of id, so the reactor and the
/// simulator agree on the order.
#[derive(Debug, Default)]
pub struct Timers {
    /// The timers, earliest first. An entry is live if its time equals the [`Deadline::queued`] of its timer in `pending`. Any other
    /// entry is stale and is skipped: its timer was cancelled or moved to an earlier time.
    heap: BinaryHeap<Reverse<(Instant, TimerId)>>,
    pending: HashMap<TimerId, Deadline, BuildHasherDefault<IdHasher>>,
}

#[derive(Clone, Copy, Debug)]
struct Deadline {
    at: Instant,
    /// The time stored in the timer's heap entry. That time is never later than `at`.
    queued: Instant,
}

impl Timers {
    /// Creates an empty set of timers.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets or replaces the timer's deadline. `None` cancels the timer.
    pub fn set(&mut self, timer: TimerId, at: Option<Instant>) {
        let Some(at) = at else {
            self.pending.remove(&timer);
            self.shrink();
            return;
        };
        match self.pending.entry(timer) {
            Entry::Occupied(mut entry) if entry.get().queued <= at => entry.get_mut().at = at,
            entry => {
                entry.insert_entry(Deadline { at, queued: at });
                self.heap.push(Reverse((at, timer)));
            }
        }
        self.shrink();
    }

    /// Removes and returns the next timer that has expired at `now`.
    #[inline]
    pub fn due(&mut self, now: Instant) -> Option<TimerId> {
        self.heap.peek().filter(|Reverse((at, _))| *at <= now)?;
        self.refresh_top();
        let Reverse((at, timer)) = *self.heap.peek()?;
        if at > now {
            return None;
        }
        self.heap.pop();
        self.pending.remove(&timer);
        Some(timer)
    }

    /// Returns the earliest deadline.
    #[inline]
    pub fn earliest(&mut self) -> Option<Instant> {
        self.heap.peek()?;
        self.refresh_top();
        self.heap.peek().map(|Reverse((at, _))| *at)
    }

    /// Returns the number of pending timers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.pending.len()
    }

    /// Returns whether no timer is pending.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Removes stale entries and requeues postponed timers until the top entry of the heap holds its timer's actual deadline.
    fn refresh_top(&mut self) {
        while let Some(&Reverse((at, timer))) = self.heap.peek() {
            match self.pending.get_mut(&timer) {
                Some(deadline) if deadline.queued == at && deadline.at == at => return,
                Some(deadline) if deadline.queued == at => {
                    deadline.queued = deadline.at;
                    let later = deadline.at;
                    self.heap.pop();
                    self.heap.push(Reverse((later, timer)));
                }
                _ => {
                    self.heap.pop();
                }
            }
        }
    }

    /// Rebuilds the heap when stale entries outnumber the timers by more than 64.
    fn shrink(&mut self) {
        if self.heap.len() > 2 * self.pending.len() + 64 {
            let mut live = core::mem::take(&mut self.heap).into_sorted_vec();
            live.dedup();
            live.retain(|Reverse((at, timer))| {
                self.pending.get(timer).is_some_and(|deadline| deadline.queued == *at)
            });
            self.heap = BinaryHeap::from(live);
        }
    }
}

/// A cheap multiplicative hasher. It need not resist deliberate collisions, because timer ids are chosen by the service
/// and not by clients.
#[derive(Debug, Default, Clone, Copy)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }
    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(26);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Seed;
    use std::collections::BTreeMap;

    fn at(nanos: u64) -> Instant {
        Instant::from_nanos(nanos)
    }

    #[test]
    fn postponed_timer_expires_only_at_its_new_deadline() {
        let mut timers = Timers::new();
        timers.set(TimerId(1), Some(at(10)));
        timers.set(TimerId(1), Some(at(30)));
        timers.set(TimerId(2), Some(at(20)));
        assert_eq!(timers.earliest(), Some(at(20)));
        assert_eq!(timers.due(at(25)), Some(TimerId(2)));
        assert_eq!(timers.due(at(25)), None);
        assert_eq!(timers.due(at(30)), Some(TimerId(1)));
        assert!(timers.is_empty());
    }

    #[test]
    fn matches_a_sorted_map_under_random_operations() {
        for seed in 0..200 {
            let mut stream = Seed::new(seed).stream("work");
            let mut timers = Timers::new();
            let mut model: BTreeMap<u64, u64> = BTreeMap::new();
            let mut now = 0;
            for _ in 0..400 {
                let timer = stream.below(12);
                match stream.below(4) {
                    0 => {
                        timers.set(TimerId(timer), None);
                        model.remove(&timer);
                    }
                    1 | 2 => {
                        let when = now + stream.below(50);
                        timers.set(TimerId(timer), Some(at(when)));
                        model.insert(timer, when);
                    }
                    _ => {
                        now += stream.below(20);
                        while let Some(due) = timers.due(at(now)) {
                            let first = model.iter().map(|(id, when)| (*when, *id)).min().unwrap();
                            assert_eq!(first.1, due.0, "seed {seed}");
                            assert!(first.0 <= now);
                            model.remove(&due.0);
                        }
                    }
                }
                assert_eq!(timers.earliest(), model.values().min().map(|when| at(*when)), "seed {seed}");
                assert_eq!(timers.len(), model.len());
            }
        }
    }
}
