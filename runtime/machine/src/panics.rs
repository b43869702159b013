//! Catches the panics of code whose failure must not end the process.

use core::any::Any;
use core::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};

thread_local! {
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
    /// The message of the first panic that was caught since the last [`take_caught_panic`].
    static CAUGHT: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Calls `f`, and returns the panic message if it panics. The runtime's panic hook reports such a panic without exiting.
/// Data that `f` has borrowed may be left partly updated.
#[inline]
pub fn catch_panic<R>(f: impl FnOnce() -> R) -> Result<R, String> {
    let was_catching = IS_CATCHING.replace(true);
    let result = catch_unwind(AssertUnwindSafe(f));
    IS_CATCHING.set(was_catching);
    result.map_err(|payload| record_caught_panic(&*payload))
}

/// Records a panic that its catcher keeps from the runtime, so that a simulated test can fail for it. Returns its message.
#[cold]
pub fn record_caught_panic(payload: &(dyn Any + Send)) -> String {
    let message = payload.downcast_ref::<&str>().copied().or(payload.downcast_ref().map(String::as_str));
    let message = message.unwrap_or("no message");
    // The variable is gone while the thread ends.
    let _ = CAUGHT.try_with(|caught| _ = caught.borrow_mut().get_or_insert_with(|| message.into()));
    message.into()
}

/// Returns the message of the first panic that this thread has caught since the last call.
#[must_use]
pub fn take_caught_panic() -> Option<String> {
    CAUGHT.take()
}

/// Returns whether this thread is inside [`catch_panic`], so that a panic would be caught. Always returns false in a
/// build in which panics abort.
#[must_use]
pub fn is_catching_panics() -> bool {
    cfg!(panic = "unwind") && IS_CATCHING.get()
}
