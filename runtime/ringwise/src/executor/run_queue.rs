//! The queue of a core's woken tasks. A wake-up on the same core takes no lock. Other threads and cores use the queue's [inbox](super::inbox).
//!
//! The waker of a task is a number, which consists of the inbox's id and the task's slot. A waker that has outlived its task causes at most
//! a needless poll of the next task in that slot.

use super::entered::{Entered, Variable};
use super::inbox::{Arrival, Inbox, Woken};
use machine::id::Key;
use machine::{ConnId, Rng};
use reactor::{WakeByNumber, number_waker};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Wake, Waker};

/// One in this many wake-ups is denied its priority, so that the other tasks cannot starve.
const PRIORITY_PERIOD: u32 = 128;
/// In a simulation that varies the order, one in this many turns is [busy](RunQueue::draws_busy_turn).
const BUSY_TURN_PERIOD: u64 = 8;

thread_local! {
    static RUNNING: Variable<Rc<RunQueue>> = const { Variable::new() };
}

pub(super) struct RunQueue {
    woken: RefCell<VecDeque<Woken>>,
    /// The tasks of groups, which bypass `woken` on their way to the scheduler.
    grouped: RefCell<VecDeque<Key>>,
    /// The wakers of the tasks that have yielded, and are not in `woken` yet.
    yielded: RefCell<VecDeque<Waker>>,
    /// For each slot, the entry that a wake-up queues. There is none if the slot is free, or if its task is already queued.
    waiting: RefCell<Vec<Option<Woken>>>,
    ignores_groups: Cell<bool>,
    /// The number of wake-ups with priority since the last denial.
    prioritized: Cell<u32>,
    /// Chooses the next task in a simulation that varies their order.
    shuffler: Option<RefCell<Rng>>,
    pub(super) inbox: Arc<Inbox>,
    /// A copy, which saves each poll and each wake-up a dependent load.
    inbox_id: u32,
}

struct ConnectionWaker {
    conn: ConnId,
    inbox: Arc<Inbox>,
}

impl RunQueue {
    pub(super) fn new(core: Waker, shuffler: Option<Rng>) -> Rc<Self> {
        let inbox = Inbox::new(core);
        Rc::new(Self {
            woken: RefCell::default(),
            grouped: RefCell::default(),
            yielded: RefCell::default(),
            waiting: RefCell::default(),
            ignores_groups: Cell::new(false),
            prioritized: Cell::new(0),
            shuffler: shuffler.map(RefCell::new),
            inbox_id: inbox.id,
            inbox,
        })
    }

    /// Lets this thread's wake-ups bypass the inbox. They do not wake the core, so it must check the queue before it sleeps.
    pub(super) fn enter(self: &Rc<Self>) -> Entered<Rc<Self>> {
        Entered::new(&RUNNING, Some(self.clone()))
    }

    /// Returns the waker of a task.
    #[inline(never)]
    pub(super) fn waker(&self, task: Key) -> Waker {
        number_waker::<Self>((self.inbox_id as usize) << u32::BITS | task.index as usize)
    }

    /// Sets the entry that the next wake-up of a task queues.
    #[inline(always)]
    pub(super) fn set_waiting(&self, task: Key, entry: Option<Woken>) {
        let mut waiting = self.waiting.borrow_mut();
        if waiting.len() <= task.index as usize {
            std::hint::cold_path();
            waiting.resize(task.index as usize + 1, None);
        }
        waiting[task.index as usize] = entry;
    }

    pub(super) fn is_waiting(&self, task: Key) -> bool {
        self.waiting.borrow().get(task.index as usize).is_some_and(Option::is_some)
    }

    #[inline(always)]
    fn wake_slot(&self, slot: u32) {
        let entry = self.waiting.borrow_mut().get_mut(slot as usize).and_then(Option::take);
        match entry {
            Some(entry @ Woken::Task(_)) => self.woken.borrow_mut().push_back(entry),
            Some(entry) => self.append_rare(entry),
            None => {}
        }
    }

    #[inline(never)]
    fn append_rare(&self, entry: Woken) {
        self.append(entry);
    }

    /// Keeps the waker of a task that yields.
    #[inline]
    pub(super) fn defer(&self, waker: Waker) {
        self.yielded.borrow_mut().push_back(waker);
    }

    #[inline]
    pub(super) fn yielded(&self) -> usize {
        self.yielded.borrow().len()
    }

    /// Wakes at most `count_max` of the tasks that have yielded, in order.
    pub(super) fn resume(&self, count_max: usize) {
        for _ in 0..count_max.min(self.yielded()) {
            self.resume_one();
        }
    }

    /// Wakes the task that has yielded first. Returns whether there was one.
    #[inline(always)]
    pub(super) fn resume_one(&self) -> bool {
        let first = self.yielded.borrow_mut().pop_front();
        first.map(Waker::wake).is_some()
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

    #[inline(always)]
    fn append(&self, entry: Woken) {
        match entry {
            Woken::Grouped(task) if !self.ignores_groups.get() => {
                self.grouped.borrow_mut().push_back(Key::from_bits(task))
            }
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

    #[inline(always)]
    pub(super) fn pop(&self) -> Option<Woken> {
        self.empty_inbox();
        self.take_next(&mut self.woken.borrow_mut())
    }

    /// Returns true for some turns of a simulation that varies the order. Such a turn begins with its polls used up, as on a busy core, so
    /// that a later event can overtake a ready task.
    #[inline]
    pub(super) fn draws_busy_turn(&self) -> bool {
        self.shuffler.as_ref().is_some_and(|rng| rng.borrow_mut().below(BUSY_TURN_PERIOD) == 0)
    }

    /// Takes the first entry, or a random one in a simulation that varies the order.
    #[inline(always)]
    pub(super) fn take_next<T>(&self, queue: &mut VecDeque<T>) -> Option<T> {
        match &self.shuffler {
            Some(rng) if queue.len() > 1 => take_random(queue, &mut rng.borrow_mut()),
            Some(_) | None => queue.pop_front(),
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.empty_inbox();
        self.len() == 0
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.woken.borrow().len()
    }

    #[inline]
    fn empty_inbox(&self) {
        if self.inbox.has_arrivals() {
            self.take_arrivals();
        }
    }

    #[inline(never)]
    fn take_arrivals(&self) {
        self.inbox.drain(|arrival| match arrival {
            Arrival::Slot(slot) => self.wake_slot(slot),
            Arrival::Entry(entry) => self.append(entry),
        });
    }

    /// Calls `wake` if this thread runs the core with this inbox, and returns whether it does.
    #[inline]
    fn wake_locally(inbox: u32, wake: impl FnOnce(&Self)) -> bool {
        let wake_own = |queue: &Rc<Self>| {
            let is_own = queue.inbox_id == inbox;
            if is_own {
                queue.empty_inbox();
                wake(queue);
            }
            is_own
        };
        RUNNING.with(|running| running.read(wake_own)) == Some(true)
    }
}

#[inline(never)]
fn take_random<T>(queue: &mut VecDeque<T>, rng: &mut Rng) -> Option<T> {
    queue.swap_remove_front(rng.below(queue.len() as u64) as usize)
}

impl WakeByNumber for RunQueue {
    #[inline]
    fn wake(number: usize) {
        let (inbox, slot) = ((number >> u32::BITS) as u32, number as u32);
        if !Self::wake_locally(inbox, |queue| queue.wake_slot(slot)) {
            Inbox::wake_slot(inbox, slot);
        }
    }
}

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        let entry = Woken::Connection(self.conn.to_bits());
        if !RunQueue::wake_locally(self.inbox.id, |queue| queue.append(entry)) {
            self.inbox.send(entry);
        }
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
