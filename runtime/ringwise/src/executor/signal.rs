//! An event that any number of tasks on a core can await.

use machine::Slab;
use machine::id::Key;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

#[derive(Default)]
pub(super) struct Signal {
    is_raised: Cell<bool>,
    was_noticed: Cell<bool>,
    waiters: RefCell<Slab<Waker>>,
}

/// A guard that removes its waiter on drop.
struct Waiting<'a>(&'a Signal, Key);

impl Signal {
    pub(super) fn raise(&self) {
        self.is_raised.set(true);
        self.wake_waiters();
    }

    #[inline]
    pub(super) fn is_raised(&self) -> bool {
        self.is_raised.get()
    }

    /// Unlike [`raise`](Self::raise), this does not affect later waits.
    pub(super) fn wake_waiters(&self) {
        let mut waiters = self.waiters.borrow_mut();
        waiters.keys().into_iter().filter_map(|key| waiters.remove(key)).for_each(Waker::wake);
    }

    pub(super) async fn wait(&self) {
        if !self.is_raised.get() {
            let waiting = Waiting(self, self.waiters.borrow_mut().insert(Waker::noop().clone()));
            poll_fn(|cx| {
                let refresh = |waker: &mut Waker| waker.clone_from(cx.waker());
                self.waiters
                    .borrow_mut()
                    .get_mut(waiting.1)
                    .map(refresh)
                    .map_or(Poll::Ready(()), |()| Poll::Pending)
            })
            .await;
        }
        self.was_noticed.set(true);
    }

    #[inline]
    pub(super) fn was_noticed(&self) -> bool {
        self.was_noticed.get()
    }

    /// Returns whether a wait has completed since the last call.
    #[inline]
    pub(super) fn take_was_noticed(&self) -> bool {
        self.was_noticed.take()
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiters.borrow_mut().remove(self.1);
    }
}
