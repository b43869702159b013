//! Passes wake-ups from other threads and cores to a [run queue](super::run_queue).
//!
//! The waker of a task holds only the id of its inbox, which other threads look up in a table of the process.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::Waker;

/// The number of inboxes that a thread finds without locking the table, which all cores would contend for.
const CACHED_MAX: usize = 256;

static TABLE: Mutex<Table> = Mutex::new(Table { inboxes: BTreeMap::new(), last_id: 0 });

thread_local! {
    /// Parts of the table. The index of an inbox is the remainder of its id.
    static CACHE: RefCell<[Weak<Inbox>; CACHED_MAX]> =
        const { RefCell::new([const { Weak::new() }; CACHED_MAX]) };
}

struct Table {
    inboxes: BTreeMap<u32, Weak<Inbox>>,
    /// An id is reused only after all others, so that the waker of a runtime that has ended does not disturb a later simulation.
    last_id: u32,
}

pub(super) struct Inbox {
    pub(super) id: u32,
    arrivals: Mutex<Arrivals>,
    /// Whether there are arrivals. It is written under the lock, and lets the core skip the lock.
    has_arrivals: AtomicBool,
    /// Wakes the core itself, which may be asleep.
    core: Waker,
}

/// The values are the [bits](machine::id::Key::to_bits) of a task's key or of a connection's id. An entry then travels in two registers.
#[derive(Clone, Copy)]
pub(super) enum Woken {
    Task(u64),
    /// A task that belongs to a group.
    Grouped(u64),
    /// A task has work for this connection of the executor's user.
    Connection(u64),
    /// A blob that counted towards the buffers of this stream has been dropped.
    Buffers(u64),
}

#[derive(Clone, Copy)]
pub(super) enum Arrival {
    /// Wakes the task in this slot, if there is one.
    Slot(u32),
    Entry(Woken),
}

#[derive(Default)]
struct Arrivals {
    list: Vec<Arrival>,
    /// Whether each slot is in the list. A thread that wakes a task again and again must not make the list grow.
    is_listed: Vec<bool>,
}

impl Inbox {
    pub(super) fn new(core: Waker) -> Arc<Self> {
        let mut table = lock(&TABLE);
        let mut id = table.last_id.wrapping_add(1);
        while table.inboxes.contains_key(&id) {
            id = id.wrapping_add(1);
        }
        let inbox =
            Arc::new(Self { id, arrivals: Mutex::default(), has_arrivals: AtomicBool::new(false), core });
        table.last_id = id;
        table.inboxes.insert(id, Arc::downgrade(&inbox));
        inbox
    }

    /// Wakes the task in a slot of the core with this inbox, unless the core has ended.
    #[inline(never)]
    pub(super) fn wake_slot(id: u32, slot: u32) {
        let look_up = || lock(&TABLE).inboxes.get(&id).and_then(Weak::upgrade);
        let found = CACHE.try_with(|cache| {
            let cached = &mut cache.borrow_mut()[id as usize % CACHED_MAX];
            let hit = cached.upgrade().filter(|inbox| inbox.id == id);
            hit.or_else(|| look_up().inspect(|inbox| *cached = Arc::downgrade(inbox)))
        });
        if let Some(inbox) = found.unwrap_or_else(|_| look_up()) {
            inbox.push(Arrival::Slot(slot));
        }
    }

    /// Queues an entry from any thread.
    pub(super) fn send(&self, entry: Woken) {
        self.push(Arrival::Entry(entry));
    }

    pub(super) fn len(&self) -> usize {
        lock(&self.arrivals).list.len()
    }

    #[inline]
    pub(super) fn has_arrivals(&self) -> bool {
        self.has_arrivals.load(Ordering::Acquire)
    }

    pub(super) fn drain(&self, mut receive: impl FnMut(Arrival)) {
        let Arrivals { list, is_listed } = &mut *lock(&self.arrivals);
        for arrival in list.drain(..) {
            if let Arrival::Slot(slot) = arrival {
                is_listed[slot as usize] = false;
            }
            receive(arrival);
        }
        self.has_arrivals.store(false, Ordering::Release);
    }

    /// Causes an event on the core. A burst costs at most one system call.
    fn push(&self, arrival: Arrival) {
        let mut arrivals = lock(&self.arrivals);
        let is_first = arrivals.list.is_empty();
        arrivals.push(arrival);
        self.has_arrivals.store(true, Ordering::Release);
        drop(arrivals);
        if is_first {
            self.core.wake_by_ref();
        }
    }
}

impl Arrivals {
    fn push(&mut self, arrival: Arrival) {
        if let Arrival::Slot(slot) = arrival {
            self.is_listed.resize(self.is_listed.len().max(slot as usize + 1), false);
            if std::mem::replace(&mut self.is_listed[slot as usize], true) {
                return;
            }
        }
        self.list.push(arrival);
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        lock(&TABLE).inboxes.remove(&self.id);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics while an inbox or their table is locked")
}
