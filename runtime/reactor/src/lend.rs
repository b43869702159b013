//! Lends a future that borrows variables to a service, which can store only `'static` values.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

type Slot<'a> = Rc<RefCell<Option<Pin<Box<dyn Future<Output = ()> + 'a>>>>>;

/// Polls a lent future, and drops it on drop. After the end of the loan, it is always ready.
pub struct Lent(Slot<'static>);

/// Calls `borrower` with a `'static` handle of `future`. The future is dropped when this function ends, even if the handle still exists.
pub fn lend<R>(future: impl Future<Output = ()>, borrower: impl FnOnce(Lent) -> R) -> R {
    let slot: Slot<'_> = Rc::new(RefCell::new(Some(Box::pin(future))));
    // SAFETY: only the lifetime changes. `guard` empties the slot before this function returns or unwinds. No poll or drop can be in
    // progress then, because a handle cannot leave this thread.
    let guard = Lent(unsafe { std::mem::transmute::<Slot<'_>, Slot<'static>>(slot) });
    borrower(Lent(guard.0.clone()))
}

impl Future for Lent {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.borrow_mut().as_mut().map_or(Poll::Ready(()), |future| future.as_mut().poll(cx))
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        drop(self.0.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    #[test]
    fn a_handle_that_escapes_cannot_reach_the_future() {
        let mut has_run = false;
        let mut escaped = lend(async { has_run = true }, |lent| lent);
        assert!(Pin::new(&mut escaped).poll(&mut Context::from_waker(Waker::noop())).is_ready());
        assert!(!has_run);
    }
}
