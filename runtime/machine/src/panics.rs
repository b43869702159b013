//! Catches the panics of code whose failure must not end the process.

use core::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

thread_local! {
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
}

/// Calls `f`, and returns the panic message if it panics. The runtime's panic hook reports such a panic without exiting.
/// Data that `f` has borrowed may be left partly updated.
#[inline]
pub fn catch_panic<R>(f: impl FnOnce() -> R) -> Result<R, String> {
    let was_catching = IS_CATCHING.replace(true);
    let result = catch_unwind(AssertUnwindSafe(f));
    IS_CATCHING.set(was_catching);
    result.map_err(|payload| match payload.downcast::<String>() {
        Ok(message) => *message,
        Err(payload) => payload.downcast_ref::<&str>().copied().unwrap_or("no message").to_owned(),
    })
}

/// Returns whether this thread is inside [`catch_panic`], so that a panic would be caught. Always returns false in a
/// build in which panics abort.
#[must_use]
pub fn is_catching_panics() -> bool {
    cfg!(panic = "unwind") && IS_CATCHING.get()
}
