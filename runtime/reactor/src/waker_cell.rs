//! Lets the waker of a task and its result share one allocation, although a waker is `Send` and the result need not be.

use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::sync::Arc;
use std::task::{Wake, Waker};

/// The part of a [`WakerCell`] that any thread may use.
pub trait WakeHeader: Send + Sync + 'static {
    /// Called for each wake-up through the cell's wakers.
    fn wake(&self);
}

/// Like an `Arc<(H, B)>`, but the header can also be shared without the body.
///
/// The body is never dropped, because the last reference may be a waker on any thread. Its owners must empty it, or its contents leak.
pub struct WakerCell<H, B>(Arc<Parts<H, B>>, PhantomData<Arc<B>>);

struct Parts<H, B> {
    header: H,
    body: ManuallyDrop<B>,
}

// SAFETY: `Parts` never drops its body, and only a `WakerCell` can reach the body. The marker of that type makes it `Send` or `Sync`
// only if `B` is both.
unsafe impl<H: Send, B> Send for Parts<H, B> {}
// SAFETY: as for `Send`.
unsafe impl<H: Sync, B> Sync for Parts<H, B> {}

impl<H: WakeHeader, B> WakerCell<H, B> {
    /// Allocates a cell.
    pub fn new(header: H, body: B) -> Self {
        Self(Arc::new(Parts { header, body: ManuallyDrop::new(body) }), PhantomData)
    }

    /// Returns the header.
    #[must_use]
    pub fn header(&self) -> &H {
        &self.0.header
    }

    /// Returns the body.
    #[must_use]
    pub fn body(&self) -> &B {
        &self.0.body
    }
}

impl<H: WakeHeader, B: 'static> WakerCell<H, B> {
    /// Returns a reference to the header whose type does not depend on the body.
    #[must_use]
    pub fn share_header(&self) -> Arc<dyn AsRef<H>> {
        self.0.clone()
    }

    /// Returns a waker that calls the header.
    #[must_use]
    pub fn waker(&self) -> Waker {
        self.0.clone().into()
    }
}

impl<H, B> Clone for WakerCell<H, B> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<H, B> AsRef<H> for Parts<H, B> {
    fn as_ref(&self) -> &H {
        &self.header
    }
}

impl<H: WakeHeader, B> Wake for Parts<H, B> {
    fn wake(self: Arc<Self>) {
        self.header.wake();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.header.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    impl WakeHeader for Arc<AtomicU32> {
        fn wake(&self) {
            self.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn the_last_waker_drops_the_header_but_not_the_body() {
        struct Local(PhantomData<*const ()>);
        impl Drop for Local {
            fn drop(&mut self) {
                panic!("the body was dropped");
            }
        }
        let wakes = Arc::new(AtomicU32::new(0));
        let waker = WakerCell::new(wakes.clone(), Local(PhantomData)).waker();
        std::thread::spawn(|| waker.wake()).join().unwrap();
        assert_eq!(Arc::into_inner(wakes).map(AtomicU32::into_inner), Some(1));
    }
}
