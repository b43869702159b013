//! Lets the waker of a task and its result share one allocation, although a waker is `Send` and the result need not be.
//!
//! The cell counts its own references, because atomic instructions are most of the cost of a short task. With an `Arc`, a task would
//! execute about twice as many.

use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{RawWaker, RawWakerVTable, Waker};

/// The part of a [`WakerCell`] that any thread may use.
pub trait WakeHeader: Send + Sync + 'static {
    /// Called for each wake-up through the cell's wakers.
    fn wake(&self);
}

/// Like an `Arc<(H, B)>`, but the header can also be shared without the body.
///
/// The body is never dropped, because the last reference may be a waker on any thread. Its owners must empty it, or its contents leak.
pub struct WakerCell<H, B>(NonNull<Parts<H, B>>, PhantomData<Parts<H, B>>);

/// A waker of a [`WakerCell`] that also gives access to the header.
pub struct HeaderWaker<H> {
    waker: Waker,
    header: NonNull<H>,
}

struct Parts<H, B> {
    /// The number of cells and wakers that point here.
    references: AtomicUsize,
    header: H,
    body: ManuallyDrop<B>,
}

// SAFETY: these are the bounds of `Arc<(H, B)>`.
unsafe impl<H: Send + Sync, B: Send + Sync> Send for WakerCell<H, B> {}
// SAFETY: as for `Send`.
unsafe impl<H: Send + Sync, B: Send + Sync> Sync for WakerCell<H, B> {}

impl<H, B> WakerCell<H, B> {
    /// Allocates a cell, and returns `N` references to it.
    #[inline]
    pub fn new<const N: usize>(header: H, body: B) -> [Self; N] {
        let parts = Parts { references: AtomicUsize::new(N), header, body: ManuallyDrop::new(body) };
        let parts = NonNull::from(Box::leak(Box::new(parts)));
        std::array::from_fn(|_| Self(parts, PhantomData))
    }

    /// Returns the header.
    #[must_use]
    pub fn header(&self) -> &H {
        // SAFETY: this reference keeps the allocation alive, and nothing borrows the header mutably.
        unsafe { &(*self.0.as_ptr()).header }
    }

    /// Returns the body.
    #[must_use]
    pub fn body(&self) -> &B {
        // SAFETY: this reference keeps the allocation alive, and `body_mut` cannot succeed while it is shared.
        unsafe { &(*self.0.as_ptr()).body }
    }

    /// Returns the body if this is the only reference.
    pub fn body_mut(&mut self) -> Option<&mut B> {
        // SAFETY: there is no other reference, and none can be created while this one is borrowed.
        self.is_unique().then(|| unsafe { &mut *(*self.0.as_ptr()).body })
    }

    fn references(&self) -> &AtomicUsize {
        // SAFETY: this reference keeps the allocation alive.
        unsafe { &(*self.0.as_ptr()).references }
    }

    /// If it returns true, all uses of other references have happened before.
    fn is_unique(&self) -> bool {
        self.references().load(Ordering::Acquire) == 1
    }
}

impl<H: WakeHeader, B: 'static> WakerCell<H, B> {
    const VTABLE: RawWakerVTable = RawWakerVTable::new(
        // SAFETY: `into_raw` has created the pointer, and the waker keeps its reference.
        |parts| Self::clone(&ManuallyDrop::new(unsafe { Self::from_raw(parts) })).into_raw(),
        // SAFETY: as above, but the waker gives up its reference.
        |parts| unsafe { Self::from_raw(parts) }.header().wake(),
        // SAFETY: as above, and the waker keeps its reference.
        |parts| ManuallyDrop::new(unsafe { Self::from_raw(parts) }).header().wake(),
        // SAFETY: as above, but the waker gives up its reference.
        |parts| drop(unsafe { Self::from_raw(parts) }),
    );

    /// Turns this reference into a waker that calls the header.
    #[must_use]
    pub fn into_waker(self) -> HeaderWaker<H> {
        let header = NonNull::from(self.header());
        // SAFETY: the functions of the table can run on any thread, because they use only the count and the header, which is `Send` and
        // `Sync`. The body is neither accessed nor dropped.
        HeaderWaker { waker: unsafe { Waker::from_raw(self.into_raw()) }, header }
    }

    fn into_raw(self) -> RawWaker {
        RawWaker::new(ManuallyDrop::new(self).0.as_ptr().cast(), &Self::VTABLE)
    }

    /// # Safety
    /// `parts` must come from [`into_raw`](Self::into_raw) of this type, whose reference the result takes over.
    unsafe fn from_raw(parts: *const ()) -> Self {
        // SAFETY: the pointer comes from a `NonNull`.
        Self(unsafe { NonNull::new_unchecked(parts.cast_mut().cast()) }, PhantomData)
    }
}

impl<H, B> Clone for WakerCell<H, B> {
    fn clone(&self) -> Self {
        // Only leaked references can make the count this high. It must not wrap around.
        if self.references().fetch_add(1, Ordering::Relaxed) > usize::MAX / 2 {
            std::process::abort();
        }
        Self(self.0, PhantomData)
    }
}

impl<H, B> Drop for WakerCell<H, B> {
    fn drop(&mut self) {
        if self.is_unique() || self.references().fetch_sub(1, Ordering::AcqRel) == 1 {
            // SAFETY: `new` has leaked this box, and this was its last reference.
            drop(unsafe { Box::from_raw(self.0.as_ptr()) });
        }
    }
}

impl<H> HeaderWaker<H> {
    /// Returns the waker.
    #[must_use]
    pub fn waker(&self) -> &Waker {
        &self.waker
    }

    /// Returns the header.
    #[must_use]
    pub fn header(&self) -> &H {
        // SAFETY: the waker keeps the allocation alive, and nothing borrows the header mutably.
        unsafe { self.header.as_ref() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::AtomicU32;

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
        let [cell] = WakerCell::new(wakes.clone(), Local(PhantomData));
        let waker = cell.into_waker().waker().clone();
        std::thread::spawn(|| waker.wake()).join().unwrap();
        assert_eq!(Arc::into_inner(wakes).map(AtomicU32::into_inner), Some(1));
    }

    #[test]
    fn body_is_mutable_only_through_the_last_reference() {
        let wakes = Arc::new(AtomicU32::new(0));
        let [mut cell, other] = WakerCell::new(wakes.clone(), 7);
        assert_eq!(cell.body_mut(), None);
        let waker = other.into_waker().waker().clone();
        waker.wake_by_ref();
        assert_eq!(cell.body_mut(), None);
        drop(waker);
        assert_eq!(cell.body_mut(), Some(&mut 7));
        drop(cell);
        assert_eq!(Arc::into_inner(wakes).map(AtomicU32::into_inner), Some(1));
    }
}
