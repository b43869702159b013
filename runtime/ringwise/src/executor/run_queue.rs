//! The queue of a core's woken tasks. A wake-up on the same core takes no lock. Other threads and cores use the queue's inbox.

use super::entered::Entered;
use machine::id::Key;
use machine::{ConnId, Rng};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Wake, Waker};

/// One in this many wake-ups is denied its priority, so that the other tasks cannot starve.
const PRIORITY_PERIOD: u32 = 128;
/// In a simulation that varies the order, one in this many turns is [busy](RunQueue::draws_busy_turn).
const BUSY_TURN_PERIOD: u64 = 8;
/// The maximum number of spare references to an inbox. They take 32 KiB.
const SPARE_INBOXES_MAX: usize = 4096;

thread_local! {
    static RUNNING: RefCell<Option<Rc<RunQueue>>> = const { RefCell::new(None) };
}

#[derive(Clone, Copy)]
pub(super) enum Woken {
    Task(Key),
    /// A task that belongs to a group.
    Grouped(Key),
    /// A task has work for this connection of the executor's user.
    Connection(ConnId),
    /// A blob that counted towards the buffers of this stream has been dropped.
    Buffers(ConnId),
}

pub(super) struct RunQueue {
    woken: RefCell<VecDeque<Woken>>,
    /// The tasks of groups, which bypass `woken` on their way to the scheduler.
    grouped: RefCell<VecDeque<Key>>,
    ignores_groups: Cell<bool>,
    /// The number of wake-ups with priority since the last denial.
    prioritized: Cell<u32>,
    /// Chooses the next task in a simulation that varies their order.
    shuffler: RefCell<Option<Rng>>,
    pub(super) inbox: Arc<Inbox>,
    /// The references of tasks that have ended. A new task that reuses one saves two atomic instructions.
    spare_inboxes: RefCell<Vec<Arc<Inbox>>>,
}

/// The part of a queue that wakers refer to.
pub(super) struct Inbox {
    woken: Mutex<Vec<Woken>>,
    /// Whether `woken` has entries. It is written under the lock, and lets the core skip the lock.
    has_woken: AtomicBool,
    /// Wakes the core itself, which may be asleep.
    core: Waker,
}

struct ConnectionWaker {
    conn: ConnId,
    inbox: Arc<Inbox>,
}

impl RunQueue {
    pub(super) fn new(core: Waker, shuffler: Option<Rng>) -> Rc<Self> {
        let inbox = Inbox { woken: Mutex::default(), has_woken: AtomicBool::new(false), core };
        Rc::new(Self {
            woken: RefCell::default(),
            grouped: RefCell::default(),
            ignores_groups: Cell::new(false),
            prioritized: Cell::new(0),
            shuffler: RefCell::new(shuffler),
            inbox: Arc::new(inbox),
            spare_inboxes: RefCell::default(),
        })
    }

    /// Lets this thread's wake-ups bypass the inbox. They do not wake the core, so it must check the queue before it sleeps.
    pub(super) fn enter(self: &Rc<Self>) -> Entered<Rc<Self>> {
        Entered::new(&RUNNING, self.clone())
    }

    #[inline]
    pub(super) fn share_inbox(&self) -> Arc<Inbox> {
        self.spare_inboxes.borrow_mut().pop().unwrap_or_else(|| self.inbox.clone())
    }

    /// Returns a waker that queues [`Woken::Connection`] each time that it is woken.
    pub(super) fn connection_waker(&self, conn: ConnId) -> Waker {
        Arc::new(ConnectionWaker { conn, inbox: self.inbox.clone() }).into()
    }

    #[inline]
    pub(super) fn push(&self, entry: Woken) {
        self.empty_inbox();
        self.append(entry);
    }

    #[inline]
    fn append(&self, entry: Woken) {
        match entry {
            Woken::Grouped(task) if !self.ignores_groups.get() => self.grouped.borrow_mut().push_back(task),
            _ => self.woken.borrow_mut().push_back(entry),
        }
    }

    /// From now on, [`pop`](Self::pop) returns the woken tasks of groups too.
    pub(super) fn ignore_groups(&self) {
        self.ignores_groups.set(true);
        self.grouped.take();
    }

    #[inline]
    pub(super) fn has_grouped(&self) -> bool {
        !self.grouped.borrow().is_empty()
    }

    pub(super) fn pop_grouped(&self) -> Option<Key> {
        self.grouped.borrow_mut().pop_front()
    }

    /// Moves the tasks that `wake` queues to the front.
    pub(super) fn prioritize(&self, wake: impl FnOnce()) {
        self.empty_inbox();
        let before = self.len();
        wake();
        self.empty_inbox();
        let added = self.len() - before;
        self.prioritized.set((self.prioritized.get() + u32::from(added > 0)) % PRIORITY_PERIOD);
        if self.prioritized.get() > 0 {
            self.woken.borrow_mut().rotate_right(added);
        }
    }

    #[inline]
    pub(super) fn pop(&self) -> Option<Woken> {
        self.empty_inbox();
        self.take_next(&mut self.woken.borrow_mut())
    }

    /// Returns true for some turns of a simulation that varies the order. Such a turn begins with its polls used up, as on a busy core, so
    /// that a later event can overtake a ready task.
    #[inline]
    pub(super) fn draws_busy_turn(&self) -> bool {
        self.shuffler.borrow_mut().as_mut().is_some_and(|rng| rng.below(BUSY_TURN_PERIOD) == 0)
    }

    /// Takes the first entry, or a random one in a simulation that varies the order.
    #[inline]
    pub(super) fn take_next<T>(&self, queue: &mut VecDeque<T>) -> Option<T> {
        if queue.len() > 1
            && let Some(rng) = &mut *self.shuffler.borrow_mut()
        {
            return queue.swap_remove_front(rng.below(queue.len() as u64) as usize);
        }
        queue.pop_front()
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.woken.borrow().len()
    }

    #[inline]
    fn empty_inbox(&self) {
        if self.inbox.has_woken.load(Ordering::Acquire) {
            self.take_arrivals();
        }
    }

    #[inline(never)]
    fn take_arrivals(&self) {
        let mut arrived = self.inbox.lock();
        arrived.drain(..).for_each(|entry| self.append(entry));
        self.inbox.has_woken.store(false, Ordering::Release);
    }
}

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        self.inbox.wake(Woken::Connection(self.conn));
    }
}

/// Moves the current task to the end of its queue.
pub(crate) async fn yield_once() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl Inbox {
    /// Queues an entry from any thread.
    #[inline]
    pub(super) fn wake(self: &Arc<Self>, entry: Woken) {
        let is_queued = RUNNING.try_with(|running| {
            let running = running.borrow();
            let own = running.as_ref().filter(|queue| Arc::ptr_eq(&queue.inbox, self));
            own.map(|queue| queue.push(entry)).is_some()
        });
        if is_queued != Ok(true) {
            self.send(entry);
        }
    }

    /// Keeps this reference for [`RunQueue::share_inbox`] if this thread runs the inbox's core, and drops it otherwise.
    #[inline]
    pub(super) fn release(self: Arc<Self>) {
        let _ = RUNNING.try_with(|running| {
            if let Some(queue) = running.borrow().as_ref().filter(|queue| Arc::ptr_eq(&queue.inbox, &self)) {
                let mut spare = queue.spare_inboxes.borrow_mut();
                if spare.len() < SPARE_INBOXES_MAX {
                    spare.push(self);
                }
            }
        });
    }

    /// Queues an entry, and causes an event on the core. A burst costs at most one system call.
    pub(super) fn send(&self, entry: Woken) {
        let mut woken = self.lock();
        woken.push(entry);
        let is_first = !self.has_woken.swap(true, Ordering::Release);
        drop(woken);
        if is_first {
            self.core.wake_by_ref();
        }
    }

    pub(super) fn len(&self) -> usize {
        self.lock().len()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Woken>> {
        self.woken.lock().expect("nothing panics while the inbox is locked")
    }
}
