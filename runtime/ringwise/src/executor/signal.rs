//! An event that any number of tasks on a core can await.

use super::oneshot::{self, Sender};
use machine::Slab;
use machine::id::Key;
use std::cell::{Cell, RefCell};

#[derive(Default)]
pub(super) struct Signal {
    is_raised: Cell<bool>,
    was_noticed: Cell<bool>,
    waiters: RefCell<Slab<Sender<()>>>,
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
        waiters.keys().into_iter().filter_map(|key| waiters.remove(key)).for_each(|waiter| waiter.send(()));
    }

    pub(super) async fn wait(&self) {
        if !self.is_raised.get() {
            let (sender, raised) = oneshot::channel();
            let _waiting = Waiting(self, self.waiters.borrow_mut().insert(sender));
            raised.await;
        }
        self.was_noticed.set(true);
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
