//! Makes a task yield whose channels and locks are always ready. It would otherwise never return to the executor.

use super::group::Group;
use super::scheduler::SLICE_NANOS;
use machine::Instant;
use std::cell::Cell;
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

    /// Gives a closure a limit of its own, and then continues with the current one.
    #[inline]
    pub(super) fn separately<R>(&self, work: impl FnOnce() -> R) -> R {
        let (operations, first_at) = (self.operations.take(), self.first_at.get());
        let result = work();
        self.operations.set(operations);
        self.first_at.set(first_at);
        result
    }

    /// Once this is true, it stays true for the rest of the poll. Otherwise, another branch of a `select!` could continue the loop.
    pub(crate) fn must_yield(&self, now: impl FnOnce() -> Instant) -> bool {
        let operations = self.operations.get();
        let time_max = if Group::current().is_some() { Duration::from_nanos(SLICE_NANOS) } else { TIME_MAX };
        // The clock is read only at powers of two, because that takes about as long as an operation.
        operations >= OPERATIONS_MAX
            || operations.is_power_of_two() && now() - self.first_at.get() >= time_max
    }

    pub(crate) fn count(&self, now: impl FnOnce() -> Instant) {
        if self.operations.replace(self.operations.get() + 1) == 0 {
            self.first_at.set(now());
        }
    }
}
