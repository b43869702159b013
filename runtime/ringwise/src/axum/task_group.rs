//! The tasks of one server on one core: one for each connection, and one for each request of HTTP/2.
//!
//! Each task registers its waker once, so watching for the end of the server costs a request only the read of a `Cell`.

use machine::Slab;
use machine::id::Key;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

#[derive(Clone)]
pub(super) struct TaskGroup(Rc<Shared>);

/// Cancels the tasks of a group on drop.
pub(super) struct CancelGuard(TaskGroup);

struct Shared {
    phase: Cell<Phase>,
    /// A task has no waker before its first poll.
    tasks: RefCell<Slab<Option<Waker>>>,
    /// The task that waits until the group is empty.
    drainer: Cell<Option<Waker>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    Draining,
    Cancelled,
}

/// Removes a task from its group on drop, even after a panic.
struct Member {
    group: Rc<Shared>,
    key: Key,
    has_waker: bool,
}

impl TaskGroup {
    pub(super) fn new() -> (Self, CancelGuard) {
        let shared =
            Shared { phase: Cell::new(Phase::Serving), tasks: RefCell::default(), drainer: Cell::new(None) };
        let group = Self(Rc::new(shared));
        (group.clone(), CancelGuard(group))
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let key = self.0.tasks.borrow_mut().insert(None);
        let mut member = Member { group: self.0.clone(), key, has_waker: false };
        let mut task = Box::pin(task);
        crate::spawn(poll_fn(move |cx| {
            member.register(cx.waker());
            match member.group.phase.get() {
                Phase::Serving | Phase::Draining => task.as_mut().poll(cx),
                Phase::Cancelled => Poll::Ready(()),
            }
        }));
    }

    /// Returns whether the tasks should finish their requests and end. They are woken when this becomes true.
    #[inline]
    pub(super) fn is_draining(&self) -> bool {
        self.0.phase.get() == Phase::Draining
    }

    /// Asks all tasks to end, and waits until they have.
    pub(super) async fn drain(&self) {
        self.enter(Phase::Draining);
        poll_fn(|cx| {
            self.0.drainer.set(Some(cx.waker().clone()));
            if self.0.tasks.borrow().is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    fn enter(&self, phase: Phase) {
        self.0.phase.set(phase);
        let tasks = self.0.tasks.borrow();
        tasks.keys().into_iter().filter_map(|key| tasks.get(key)?.as_ref()).for_each(Waker::wake_by_ref);
    }
}

impl<F: Future<Output = ()> + 'static> hyper::rt::Executor<F> for TaskGroup {
    fn execute(&self, task: F) {
        self.spawn(task);
    }
}

impl Drop for CancelGuard {
    fn drop(&mut self) {
        self.0.enter(Phase::Cancelled);
    }
}

impl Member {
    #[inline]
    fn register(&mut self, waker: &Waker) {
        if !self.has_waker {
            self.has_waker = true;
            *self.group.tasks.borrow_mut().get_mut(self.key).expect("a member has an entry") =
                Some(waker.clone());
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.group.tasks.borrow_mut().remove(self.key);
        if let Some(drainer) = self.group.drainer.take() {
            drainer.wake();
        }
    }
}
