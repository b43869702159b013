//! The deadlines of a core's sleeping tasks.
//!
//! They expire at the end of a turn, up to the time at which the turn began. A task therefore sees the input that has arrived during a
//! stall of its core before it sees its timeout.
//!
//! On a real core, sleeps with almost the same deadline share a *list*, so most of them need no entry in the tree. A sleep may also end a
//! little late if that lets one wake-up of the core serve several lists. The lists always expire in the order of their deadlines.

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

/// A doubly linked list of sleeps, in the order of their registration.
struct List {
    first: Key,
    last: Key,
    /// The latest deadline.
    due: Instant,
    /// The list should expire by this time.
    limit: Instant,
}

struct Entry {
    waker: Waker,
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
    pub(super) fn register(&self, deadline: Instant, waker: Waker) -> Registration {
        let slack = (deadline.nanos_since(self.now.get()) / SLACK_DIVISOR).min(SLACK_NANOS_MAX);
        let limit = Instant::from_nanos(deadline.nanos().saturating_add(slack));
        Registration { timers: self.id, entry: Some(self.lists.borrow_mut().insert(deadline, limit, waker)) }
    }

    /// Removes an entry. The entry of another core stays there until its deadline.
    pub(super) fn cancel(&self, deadline: Instant, registration: Registration) -> Option<Waker> {
        let entry = registration.entry.filter(|_| registration.timers == self.id)?;
        self.lists.borrow_mut().remove(deadline, entry)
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
    fn insert(&mut self, deadline: Instant, limit: Instant, waker: Waker) -> Key {
        let (time, key) = (self.time_of(deadline), self.entries.next_key());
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
        self.entries.insert(Entry { waker, previous, next: None })
    }

    #[inline]
    fn remove(&mut self, deadline: Instant, key: Key) -> Option<Waker> {
        let Entry { waker, previous, next } = self.entries.remove(key)?;
        match (previous, next) {
            (None, None) => _ = self.by_time.remove(&self.time_of(deadline)),
            (None, Some(next)) => self.list(deadline).first = next,
            (Some(previous), None) => self.list(deadline).last = previous,
            (Some(_), Some(_)) => {}
        }
        if let Some(previous) = previous {
            self.entry(previous).next = next;
        }
        if let Some(next) = next {
            self.entry(next).previous = previous;
        }
        Some(waker)
    }

    #[inline]
    fn pop_due(&mut self, until: Instant) -> Option<Waker> {
        let mut list = self.by_time.first_entry().filter(|list| list.get().due <= until)?;
        let Entry { waker, next, .. } = self.entries.remove(list.get().first)?;
        match next {
            Some(next) => {
                list.get_mut().first = next;
                self.entry(next).previous = None;
            }
            None => _ = list.remove(),
        }
        Some(waker)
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
    fn list(&mut self, deadline: Instant) -> &mut List {
        self.by_time.get_mut(&self.time_of(deadline)).expect("an entry belongs to a list")
    }

    #[inline]
    fn entry(&mut self, key: Key) -> &mut Entry {
        self.entries.get_mut(key).expect("a list links only to its entries")
    }
}
