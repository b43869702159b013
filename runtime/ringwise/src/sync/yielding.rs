//! Wraps the operations of channels and locks, so that their task yields when its core asks for that.

use crate::executor::LocalCore;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};

/// Polls an operation, unless the task must yield first. It has no limit on a thread that is not a core.
pub(crate) fn poll_cooperatively<T>(
    cx: &mut Context<'_>,
    poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
) -> Poll<T> {
    let Some(core) = LocalCore::try_current() else { return poll(cx) };
    if core.cooperation.must_yield(|| core.read_clock()) {
        cx.waker().wake_by_ref();
        return Poll::Pending;
    }
    let result = poll(cx);
    if result.is_ready() {
        core.cooperation.count(|| core.read_clock());
    }
    result
}

/// Awaits an operation. The task never yields after the operation has completed, so its cancel safety is unchanged.
pub(super) async fn cooperate<F: Future>(operation: F) -> F::Output {
    let mut operation = pin!(operation);
    poll_fn(|cx| poll_cooperatively(cx, |cx| operation.as_mut().poll(cx))).await
}
