//! Lets a task's result and the handle that aborts the task share one allocation, although the handle is `Send` and the result need not be.
//!
//! The allocation counts its own references, because atomic instructions are most of the cost of a short task. With an `Arc`, a task
//! would execute about twice as many.

use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Like an `Arc<(H, B)>`, but the header can also be shared without the body.
///
/// The body is never dropped, because the last reference may be a [`HeaderArc`] on any thread. Its owners must empty it, or its contents
/// leak.
pub struct SplitArc<H, B>(HeaderArc<H>, PhantomData<Arc<B>>);

/// A reference to the header of a [`SplitArc`].
pub struct HeaderArc<H>(NonNull<Head<H>>, PhantomData<Head<H>>);

/// A pointer to the parts is also one to their head.
#[repr(C)]
struct Parts<H, B> {
    head: Head<H>,
    body: ManuallyDrop<B>,
}

struct Head<H> {
    references: AtomicUsize,
    /// Frees the parts that begin with this head.
    free: unsafe fn(NonNull<()>),
    header: H,
}

// SAFETY: these are the bounds of `Arc<H>`. The body is neither accessed nor dropped through this type.
unsafe impl<H: Send + Sync> Send for HeaderArc<H> {}
// SAFETY: as for `Send`.
unsafe impl<H: Send + Sync> Sync for HeaderArc<H> {}

impl<H, B> SplitArc<H, B> {
    /// Allocates a header and a body, and returns two references to them.
    #[inline]
    pub fn pair(header: H, body: B) -> [Self; 2] {
        let head = Head { references: AtomicUsize::new(2), free: Self::free, header };
        let head = NonNull::from(Box::leak(Box::new(Parts { head, body: ManuallyDrop::new(body) }))).cast();
        [(); 2].map(|()| Self(HeaderArc(head, PhantomData), PhantomData))
    }

    /// Returns the header, whose clones keep the allocation alive.
    #[must_use]
    pub fn header(&self) -> &HeaderArc<H> {
        &self.0
    }

    /// Returns the body.
    #[must_use]
    pub fn body(&self) -> &B {
        // SAFETY: this reference keeps the allocation alive, and `body_mut` cannot succeed while it is shared.
        unsafe { &(*self.parts()).body }
    }

    /// Returns the body if this is the only reference.
    pub fn body_mut(&mut self) -> Option<&mut B> {
        // SAFETY: there is no other reference, and none can be created while this one is borrowed.
        self.0.is_unique().then(|| unsafe { &mut *(*self.parts()).body })
    }

    fn parts(&self) -> *mut Parts<H, B> {
        self.0.0.as_ptr().cast()
    }

    /// # Safety
    /// `parts` must come from [`pair`](Self::pair) of this type, and no reference may be left.
    unsafe fn free(parts: NonNull<()>) {
        // SAFETY: `pair` has leaked this box.
        drop(unsafe { Box::from_raw(parts.cast::<Parts<H, B>>().as_ptr()) });
    }
}

impl<H> HeaderArc<H> {
    fn head(&self) -> &Head<H> {
        // SAFETY: this reference keeps the allocation alive, and nothing borrows the head mutably.
        unsafe { self.0.as_ref() }
    }

    /// If it returns true, all uses of other references have happened before.
    fn is_unique(&self) -> bool {
        self.head().references.load(Ordering::Acquire) == 1
    }
}

impl<H> std::ops::Deref for HeaderArc<H> {
    type Target = H;

    fn deref(&self) -> &H {
        &self.head().header
    }
}

impl<H> Clone for HeaderArc<H> {
    fn clone(&self) -> Self {
        // Only leaked references can make the count this high. It must not wrap around.
        if self.head().references.fetch_add(1, Ordering::Relaxed) > usize::MAX / 2 {
            std::process::abort();
        }
        Self(self.0, PhantomData)
    }
}

impl<H> Drop for HeaderArc<H> {
    #[inline]
    fn drop(&mut self) {
        if self.is_unique() || self.head().references.fetch_sub(1, Ordering::AcqRel) == 1 {
            // SAFETY: `pair` has stored the function for this allocation, and this was its last reference.
            unsafe { (self.head().free)(self.0.cast()) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_reference_drops_the_header_but_not_the_body() {
        struct Local(PhantomData<*const ()>);
        impl Drop for Local {
            fn drop(&mut self) {
                panic!("the body was dropped");
            }
        }
        let witness = Arc::new(());
        let header = SplitArc::pair(witness.clone(), Local(PhantomData))[0].header().clone();
        assert_eq!(Arc::strong_count(&witness), 2);
        std::thread::spawn(|| drop(header)).join().unwrap();
        assert_eq!(Arc::strong_count(&witness), 1);
    }

    #[test]
    fn body_is_mutable_only_through_the_last_reference() {
        let [mut first, second] = SplitArc::pair((), 7);
        assert_eq!(first.body_mut(), None);
        let header = second.header().clone();
        drop(second);
        assert_eq!(first.body_mut(), None);
        drop(header);
        assert_eq!(first.body_mut(), Some(&mut 7));
    }
}
