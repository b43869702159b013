//! Lets the library run a *guest*, which is the event loop of another runtime, within a visit. The guest reads the virtual clock like any
//! other code. Only the timeout of its `epoll_wait` reveals when its next timer is due.

use super::{VISIT, current, visit};
use core::cell::Cell;
use core::future::poll_fn;
use core::task::{Poll, Waker};
use core::time::Duration;
use std::rc::Rc;

/// The progress of [`next_wait`].
#[derive(Default)]
pub(super) struct Waits {
    observer: Cell<Option<Waker>>,
    /// The timeout of the skipped call in milliseconds. It is negative if the call had none.
    skipped: Cell<Option<i32>>,
}

fn sandbox() -> Option<Rc<super::Sandbox>> {
    VISIT.get().and_then(|_| current())
}

/// Returns whether this is code of a node, and the C library is intercepted for it.
#[must_use]
pub fn can_host_guest() -> bool {
    cfg!(all(target_env = "gnu", not(target_feature = "crt-static"))) && sandbox().is_some()
}

/// Makes the next `epoll_wait` of this thread return at once, and returns its timeout.
///
/// # Panics
/// Panics outside the code of a node.
pub async fn next_wait() -> Option<Duration> {
    let sandbox = sandbox().expect("a guest runs only within a visit");
    let millis = poll_fn(|cx| {
        let skipped = sandbox.waits.skipped.take();
        sandbox.waits.observer.set(skipped.is_none().then(|| cx.waker().clone()));
        skipped.map_or(Poll::Pending, Poll::Ready)
    });
    millis.await.try_into().ok().map(Duration::from_millis)
}

/// Returns whether a call of `epoll_wait` with this timeout must return at once.
pub(super) fn skip_wait(millis: i32) -> bool {
    let Some(sandbox) = sandbox() else { return false };
    let Some(observer) = sandbox.waits.observer.take() else { return false };
    sandbox.waits.skipped.set(Some(millis));
    observer.wake();
    true
}

/// Makes the next choices of tokio on this thread follow the seed. Each `block_on` of tokio undoes that.
pub fn seed_tokio() {
    if let Some(state) = sandbox().and_then(|sandbox| sandbox.tokio_state.get()) {
        visit(|visit| state.set(visit.next_entropy().next_u64()));
    }
}
