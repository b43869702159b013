//! The deadlines of a core's sleeping tasks.
//!
//! They expire at the end of a turn, up to the time at which the turn began. A task therefore sees the input that has arrived during a
//! stall of its core before it sees its timeout.
//!
//! On a real core, sleeps with almost the same deadline share a *list*, so most of them need no entry in the tree. A sleep may also end a
//! little late if that lets one wake-up of the core serve several lists. The lists always expire in the order of their deadlines. A sleep
//! that is postponed moves only when its old list expires, because a timeout is usually postponed many times before then.

use machine::id::Key;
use machine::{Instant, Slab};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Poll, Waker};

/// The number of sleeps that may end without waiting in one turn. It makes a loop yield that has fallen behind its schedule.
const OVERDUE_MAX: u32 = 32;
/// The deadlines of a list differ only in this many low bits of their nanoseconds, so by at most 33 µs.
const LIST_BITS: u32 = 15;
/// A sleep may be late by its length divided by this number, and by at most 1 ms, to which tokio rounds.
const SLACK_DIVISOR: u64 = 16;
const SLACK_NANOS_MAX: u64 = 1_000_000;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

pub(super) struct Timers {
    /// Unique in the process, because a sleep may move to another core.
    id: u64,
    lists: RefCell<Lists>,
    /// The time of the current event.
    now: Cell<Instant>,
    expired_until: Cell<Instant>,
    overdue: Cell<u32>,
}

/// Identifies the entry of a sleep. The sleep has ended if there is none.
#[derive(Clone, Copy, Debug)]
pub(super) struct Registration {
    timers: u64,
    entry: Option<Key>,
}

#[derive(Default)]
struct Lists {
    /// Whether deadlines are met exactly, as they are in a simulation.
    is_exact: bool,
    by_time: BTreeMap<u64, List>,
    entries: Slab<Entry>,
    /// The planned wake-up of a real core. A cancelled sleep does not postpone it, because a needless turn costs less than new plans.
    wake_at: Option<Instant>,
}

/// A doubly linked list of sleeps, in the order in which they have joined it.
struct List {
    first: Key,
    last: Key,
    /// The latest deadline with which a sleep has joined the list.
    due: Instant,
    /// The list should expire by this time.
    limit: Instant,
}

struct Entry {
    waker: Waker,
    deadline: Instant,
    /// The key of its list.
    time: u64,
    previous: Option<Key>,
    next: Option<Key>,
}

impl Registration {
    #[inline]
    pub(super) fn has_entry(&self) -> bool {
        self.entry.is_some()
    }
}

impl Timers {
    pub(super) fn new(now: Instant, is_exact: bool) -> Self {
        Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            lists: RefCell::new(Lists { is_exact, ..Lists::default() }),
            now: Cell::new(now),
            expired_until: Cell::new(now),
            overdue: Cell::new(0),
        }
    }

    #[inline]
    pub(super) fn begin_event(&self, now: Instant) {
        self.now.set(now);
    }

    #[inline]
    pub(super) fn poll(
        &self,
        deadline: Instant,
        registration: &mut Option<Registration>,
        waker: &Waker,
    ) -> Poll<()> {
        if let Some(Registration { entry, .. }) = registration.filter(|known| known.timers == self.id) {
            let mut lists = self.lists.borrow_mut();
            let Some(entry) = entry.and_then(|key| lists.entries.get_mut(key)) else {
                *registration = Some(Registration { timers: self.id, entry: None });
                return Poll::Ready(());
            };
            entry.waker.clone_from(waker);
        } else if deadline < self.expired_until.get() && self.overdue.get() < OVERDUE_MAX {
            self.overdue.update(|count| count + 1);
            *registration = Some(Registration { timers: self.id, entry: None });
            return Poll::Ready(());
        } else {
            *registration = Some(self.register(deadline, waker.clone()));
        }
        Poll::Pending
    }

    #[inline(always)]
    fn register(&self, deadline: Instant, waker: Waker) -> Registration {
        let mut lists = self.lists.borrow_mut();
        let key = lists.entries.insert(Entry { waker, deadline, time: 0, previous: None, next: None });
        lists.link(key, self.now.get());
        Registration { timers: self.id, entry: Some(key) }
    }

    /// Changes the deadline of an entry. Returns `None` if it has expired, or belongs to another core.
    #[inline]
    pub(super) fn reset(&self, registration: Registration, deadline: Instant) -> Option<Registration> {
        let key = registration.entry.filter(|_| registration.timers == self.id)?;
        let mut lists = self.lists.borrow_mut();
        let earlier = std::mem::replace(&mut lists.entries.get_mut(key)?.deadline, deadline);
        if deadline < earlier || lists.is_exact {
            lists.unlink(key);
            lists.link(key, self.now.get());
        }
        Some(registration)
    }

    /// Removes an entry. The entry of another core stays there until its deadline.
    pub(super) fn cancel(&self, registration: Registration) -> Option<Waker> {
        let mut lists = self.lists.borrow_mut();
        let key = registration
            .entry
            .filter(|key| registration.timers == self.id && lists.entries.get(*key).is_some())?;
        lists.unlink(key);
        lists.entries.remove(key).map(|entry| entry.waker)
    }

    /// Returns the time at which the core must call [`expire`](Self::expire).
    #[inline]
    pub(super) fn wake_at(&self) -> Option<Instant> {
        let lists = self.lists.borrow();
        if lists.is_exact { lists.by_time.values().next().map(|first| first.due) } else { lists.wake_at }
    }

    /// Wakes the tasks whose deadlines have passed, and returns whether there were any.
    #[inline]
    pub(super) fn expire(&self, until: Instant) -> bool {
        self.expired_until.set(until);
        self.overdue.set(0);
        let next_due = || self.lists.borrow_mut().pop_due(until);
        let mut has_woken = false;
        while let Some(waker) = next_due() {
            waker.wake();
            has_woken = true;
        }
        let mut lists = self.lists.borrow_mut();
        if lists.wake_at.is_some_and(|wake_at| wake_at <= until) {
            lists.plan_wake_up();
        }
        has_woken
    }
}

impl Lists {
    #[inline]
    fn time_of(&self, deadline: Instant) -> u64 {
        if self.is_exact { deadline.nanos() } else { deadline.nanos() >> LIST_BITS }
    }

    #[inline]
    fn link(&mut self, key: Key, now: Instant) {
        let deadline = self.entry(key).deadline;
        let slack = (deadline.nanos_since(now) / SLACK_DIVISOR).min(SLACK_NANOS_MAX);
        let limit = Instant::from_nanos(deadline.nanos().saturating_add(slack));
        let time = self.time_of(deadline);
        let list = self.by_time.entry(time).or_insert(List { first: key, last: key, due: deadline, limit });
        let previous = (list.last != key).then_some(list.last);
        *list =
            List { first: list.first, last: key, due: list.due.max(deadline), limit: list.limit.min(limit) };
        if self.wake_at.is_none_or(|wake_at| limit < wake_at) {
            self.wake_at = Some(list.due);
        }
        if let Some(previous) = previous {
            self.entry(previous).next = Some(key);
        }
        let entry = self.entry(key);
        (entry.time, entry.previous, entry.next) = (time, previous, None);
    }

    #[inline]
    fn unlink(&mut self, key: Key) {
        let Entry { time, previous, next, .. } = *self.entry(key);
        match (previous, next) {
            (None, None) => _ = self.by_time.remove(&time),
            (None, Some(next)) => self.list(time).first = next,
            (Some(previous), None) => self.list(time).last = previous,
            (Some(_), Some(_)) => {}
        }
        if let Some(previous) = previous {
            self.entry(previous).next = next;
        }
        if let Some(next) = next {
            self.entry(next).previous = previous;
        }
    }

    #[inline]
    fn pop_due(&mut self, until: Instant) -> Option<Waker> {
        loop {
            let mut list = self.by_time.first_entry().filter(|list| list.get().due <= until)?;
            let List { first, due, .. } = *list.get();
            let Entry { deadline, next, .. } = *self.entries.get(first)?;
            match next {
                Some(next) => {
                    list.get_mut().first = next;
                    self.entry(next).previous = None;
                }
                None => _ = list.remove(),
            }
            if deadline <= due {
                return self.entries.remove(first).map(|entry| entry.waker);
            }
            self.link(first, until);
        }
    }

    /// Chooses the latest deadline that exceeds the limit of no earlier list. It visits at most the lists of one slack.
    fn plan_wake_up(&mut self) {
        let mut limit = Instant::from_nanos(u64::MAX);
        self.wake_at = None;
        for list in self.by_time.values() {
            if list.due > limit {
                break;
            }
            self.wake_at = Some(list.due);
            limit = limit.min(list.limit);
        }
    }

    #[inline]
    fn list(&mut self, time: u64) -> &mut List {
        self.by_time.get_mut(&time).expect("an entry belongs to a list")
    }

    #[inline]
    fn entry(&mut self, key: Key) -> &mut Entry {
        self.entries.get_mut(key).expect("a list links only to its entries")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;
    use std::sync::{Arc, Mutex};
    use std::task::Wake;

    struct Report(usize, Arc<Mutex<Vec<usize>>>);

    impl Wake for Report {
        fn wake(self: Arc<Self>) {
            self.1.lock().unwrap().push(self.0);
        }
    }

    #[test]
    fn sleeps_that_are_reset_end_in_order_and_on_time() {
        let (list_nanos, at) = (1 << LIST_BITS, Instant::from_nanos);
        for seed in 0..200 {
            let rng = &mut Seed::new(seed).stream("timers");
            let (timers, woken) = (Timers::new(Instant::ZERO, false), Arc::default());
            let (mut sleeps, mut now) = (BTreeMap::<usize, (u64, Registration)>::new(), 0);
            for _ in 0..300 {
                let (sleep, deadline) = (rng.below(20) as usize, now + rng.below(20 * list_nanos));
                let registration = match sleeps.get(&sleep) {
                    Some((_, known)) => timers.reset(*known, at(deadline)).unwrap(),
                    None => timers.register(at(deadline), Arc::new(Report(sleep, Arc::clone(&woken))).into()),
                };
                sleeps.insert(sleep, (deadline, registration));
                now += rng.below(2) * rng.below(4 * list_nanos);
                timers.expire(at(now));
                let ended = Vec::from_iter(
                    woken.lock().unwrap().drain(..).map(|sleep| sleeps.remove(&sleep).unwrap().0),
                );
                assert!(ended.iter().all(|deadline| *deadline <= now), "seed {seed}");
                assert!(ended.is_sorted_by_key(|deadline| deadline >> LIST_BITS), "seed {seed}");
                for (deadline, _) in sleeps.values() {
                    assert!(deadline + list_nanos > now, "seed {seed}");
                    assert!(
                        timers.wake_at().unwrap() <= at(deadline + list_nanos + SLACK_NANOS_MAX),
                        "seed {seed}"
                    );
                }
            }
        }
    }
}
