//! Lends borrowed futures and bytes to services and tasks, which can store only `'static` values.

use std::cell::{Cell, RefCell};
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

thread_local! {
    static BYTES: Cell<*const [u8]> = const { Cell::new(&[]) };
}

/// Lets the code within `borrower` read `bytes` through [`consume_lent_bytes`].
#[inline]
pub fn lend_bytes<R>(bytes: &[u8], borrower: impl FnOnce() -> R) -> R {
    struct Restore(*const [u8]);
    impl Drop for Restore {
        #[inline]
        fn drop(&mut self) {
            BYTES.set(self.0);
        }
    }
    let _outer = Restore(BYTES.replace(bytes));
    borrower()
}

/// Removes up to `count_max` bytes from the innermost loan, and passes them to `read`. Also returns whether any are left.
#[inline]
pub fn consume_lent_bytes<R>(count_max: usize, read: impl FnOnce(&[u8]) -> R) -> (R, bool) {
    // SAFETY: the slice is empty, or a `lend_bytes` further up this thread's stack borrows it. `read` cannot keep the reference.
    let bytes = unsafe { &*BYTES.get() };
    let (part, rest) = bytes.split_at(count_max.min(bytes.len()));
    BYTES.set(rest);
    (read(part), !rest.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    #[test]
    fn bytes_can_be_read_only_during_their_loan() {
        let consume = |count| consume_lent_bytes(count, <[u8]>::to_vec);
        lend_bytes(b"outer", || {
            assert_eq!(consume(2), (b"ou".into(), true));
            assert!(std::panic::catch_unwind(|| lend_bytes(b"inner", || panic!("planted"))).is_err());
            assert_eq!(consume(2), (b"te".into(), true));
        });
        assert_eq!(consume(2), (Vec::new(), false));
    }

    #[test]
    fn a_handle_that_escapes_cannot_reach_the_future() {
        let mut has_run = false;
        let mut escaped = lend(async { has_run = true }, |lent| lent);
        assert!(Pin::new(&mut escaped).poll(&mut Context::from_waker(Waker::noop())).is_ready());
        assert!(!has_run);
    }
}
