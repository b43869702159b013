//! Makes a task yield whose channels and locks are always ready. It would otherwise never return to the executor.

use super::local_core::LocalCore;
use super::scheduler::SLICE_NANOS;
use machine::Instant;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// The maximum number of operations that complete in one poll. tokio has the same limit.
const OPERATIONS_MAX: u32 = 128;
/// A task that computes between its operations yields earlier, this long after the first one. In a group, the limit is one slice.
const TIME_MAX: Duration = Duration::from_micros(100);

/// The operations that have completed in the current poll.
#[derive(Default)]
pub(crate) struct Cooperation {
    operations: Cell<u32>,
    first_at: Cell<Instant>,
}

impl Cooperation {
    #[inline]
    pub(crate) fn begin_poll(&self) {
        self.operations.set(0);
    }

    /// Once this is true, it stays true for the rest of the poll. Otherwise, another branch of a `select!` could continue the loop.
    fn must_yield(&self, core: &LocalCore) -> bool {
        let operations = self.operations.get();
        let time_max =
            if core.group.borrow().is_some() { Duration::from_nanos(SLICE_NANOS) } else { TIME_MAX };
        // The clock is read only at powers of two, because that takes about as long as an operation.
        operations >= OPERATIONS_MAX
            || operations.is_power_of_two() && core.read_clock() - self.first_at.get() >= time_max
    }

    fn count(&self, core: &LocalCore) {
        if self.operations.replace(self.operations.get() + 1) == 0 {
            self.first_at.set(core.read_clock());
        }
    }
}

/// Polls an operation, unless the task must yield first. It has no limit on a thread that is not a core.
pub(crate) fn poll_cooperatively<T>(
    cx: &mut Context<'_>,
    poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
) -> Poll<T> {
    let Some(core) = LocalCore::try_current() else { return poll(cx) };
    if core.cooperation.must_yield(&core) {
        cx.waker().wake_by_ref();
        return Poll::Pending;
    }
    let result = poll(cx);
    if result.is_ready() {
        core.cooperation.count(&core);
    }
    result
}

/// Awaits an operation. The task never yields after the operation has completed, so its cancel safety is unchanged.
pub(crate) async fn cooperate<F: Future>(operation: F) -> F::Output {
    let mut operation = pin!(operation);
    poll_fn(|cx| poll_cooperatively(cx, |cx| operation.as_mut().poll(cx))).await
}
