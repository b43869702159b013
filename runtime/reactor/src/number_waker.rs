//! A waker that is only a number, so that cloning and dropping it cost nothing.

use std::task::{RawWaker, RawWakerVTable, Waker};

/// Gives a meaning to the numbers of [`number_waker`].
pub trait WakeByNumber {
    /// Called on any thread for each wake-up, even long after the owner of the number has ended.
    fn wake(number: usize);
}

/// Returns a waker that passes this number to `W`.
#[must_use]
#[inline]
pub fn number_waker<W: WakeByNumber>(number: usize) -> Waker {
    // SAFETY: the functions of the table never dereference the pointer, and own nothing. `W::wake` is safe to call on any thread.
    unsafe { Waker::from_raw(raw::<W>(std::ptr::without_provenance(number))) }
}

/// Inlining could copy the table, and `Waker::will_wake` compares its address.
#[inline(never)]
fn raw<W: WakeByNumber>(number: *const ()) -> RawWaker {
    RawWaker::new(number, &const { RawWakerVTable::new(raw::<W>, wake::<W>, wake::<W>, drop) })
}

fn wake<W: WakeByNumber>(number: *const ()) {
    W::wake(number.addr());
}
