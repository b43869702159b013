//! The deadlines of a core's sleeping tasks.
//!
//! They expire at the end of a turn, up to the time at which the turn began. A task therefore sees the input that has arrived during a
//! stall of its core before it sees its timeout.

use machine::Instant;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Poll, Waker};

/// The number of sleeps that may end without waiting in one turn. It makes a loop yield that has fallen behind its schedule.
const OVERDUE_MAX: u32 = 32;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

pub(super) struct Timers {
    /// Unique in the process, because a sleep may move to another core.
    id: u64,
    /// A serial number distinguishes equal deadlines.
    wakers: RefCell<BTreeMap<(Instant, u64), Waker>>,
    last_serial: Cell<u64>,
    expired_until: Cell<Instant>,
    overdue: Cell<u32>,
}

/// Identifies the entry of a sleep, together with its deadline.
#[derive(Clone, Copy, Debug)]
pub(super) struct Registration {
    timers: u64,
    serial: u64,
}

impl Timers {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            wakers: RefCell::default(),
            last_serial: Cell::new(0),
            expired_until: Cell::new(now),
            overdue: Cell::new(0),
        }
    }

    pub(super) fn poll(
        &self,
        deadline: Instant,
        registration: &mut Option<Registration>,
        waker: &Waker,
    ) -> Poll<()> {
        if let Some(Registration { serial, .. }) = registration.filter(|known| known.timers == self.id) {
            let mut wakers = self.wakers.borrow_mut();
            let Some(known) = wakers.get_mut(&(deadline, serial)) else { return Poll::Ready(()) };
            known.clone_from(waker);
        } else if deadline < self.expired_until.get() && self.overdue.get() < OVERDUE_MAX {
            self.overdue.update(|count| count + 1);
            // No entry has the serial number 0, so the sleep stays ready.
            *registration = Some(Registration { timers: self.id, serial: 0 });
            return Poll::Ready(());
        } else {
            *registration = Some(self.register(deadline, waker.clone()));
        }
        Poll::Pending
    }

    pub(super) fn register(&self, deadline: Instant, waker: Waker) -> Registration {
        let serial = self.last_serial.get() + 1;
        self.last_serial.set(serial);
        self.wakers.borrow_mut().insert((deadline, serial), waker);
        Registration { timers: self.id, serial }
    }

    /// Removes an entry. The entry of another core stays there until its deadline.
    pub(super) fn cancel(&self, deadline: Instant, registration: Registration) -> Option<Waker> {
        let Registration { timers, serial } = registration;
        if timers == self.id { self.wakers.borrow_mut().remove(&(deadline, serial)) } else { None }
    }

    #[inline]
    pub(super) fn earliest(&self) -> Option<Instant> {
        self.wakers.borrow().first_key_value().map(|((deadline, _), _)| *deadline)
    }

    /// Wakes the tasks whose deadlines have passed, and returns whether there were any.
    #[inline]
    pub(super) fn expire(&self, until: Instant) -> bool {
        self.expired_until.set(until);
        self.overdue.set(0);
        let next_due = || {
            let mut wakers = self.wakers.borrow_mut();
            wakers.first_entry().filter(|first| first.key().0 <= until).map(|first| first.remove())
        };
        let mut has_woken = false;
        while let Some(waker) = next_due() {
            waker.wake();
            has_woken = true;
        }
        has_woken
    }
}
