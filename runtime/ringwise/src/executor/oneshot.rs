//! Passes the result of one operation to the task that awaits it, within a core.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

struct Slot<T> {
    value: Cell<Option<T>>,
    waker: Cell<Option<Waker>>,
}

pub(crate) struct Sender<T>(Rc<Slot<T>>);

/// The future of the value. It never completes if the sender is dropped.
pub(crate) struct Receiver<T>(Rc<Slot<T>>);

pub(crate) fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let slot = Rc::new(Slot { value: Cell::new(None), waker: Cell::new(None) });
    (Sender(slot.clone()), Receiver(slot))
}

impl<T> Future for Receiver<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        if let Some(value) = self.0.value.take() {
            return Poll::Ready(value);
        }
        let known = self.0.waker.take().filter(|known| known.will_wake(cx.waker()));
        self.0.waker.set(known.or_else(|| Some(cx.waker().clone())));
        Poll::Pending
    }
}

impl<T> Sender<T> {
    pub(crate) fn is_awaited(&self) -> bool {
        Rc::strong_count(&self.0) > 1
    }

    pub(crate) fn send(self, value: T) {
        self.0.value.set(Some(value));
        if let Some(waker) = self.0.waker.take() {
            waker.wake();
        }
    }
}
