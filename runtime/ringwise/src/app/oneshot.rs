//! Passes the result of one operation to the task that awaits it, within a core.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

struct Slot<T> {
    value: Cell<Option<T>>,
    waker: Cell<Option<Waker>>,
}

pub(super) struct Sender<T>(Rc<Slot<T>>);

/// Returns a sender and the future of its value. The future never completes if the sender is dropped.
pub(super) fn channel<T>() -> (Sender<T>, impl Future<Output = T> + Unpin) {
    let slot = Rc::new(Slot { value: Cell::new(None), waker: Cell::new(None) });
    let sender = Sender(slot.clone());
    let receiver = poll_fn(move |cx| match slot.value.take() {
        Some(value) => Poll::Ready(value),
        None => {
            slot.waker.set(Some(cx.waker().clone()));
            Poll::Pending
        }
    });
    (sender, receiver)
}

impl<T> Sender<T> {
    pub(super) fn is_awaited(&self) -> bool {
        Rc::strong_count(&self.0) > 1
    }

    pub(super) fn send(self, value: T) {
        self.0.value.set(Some(value));
        if let Some(waker) = self.0.waker.take() {
            waker.wake();
        }
    }
}
