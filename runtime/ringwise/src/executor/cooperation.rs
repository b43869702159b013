//! Makes a task yield whose channels and locks are always ready. It would otherwise never return to the executor.
//!
//! A poll gets its operations in portions that double in size. The clock is read only between them, because that takes about as long as
//! an operation.

use super::group::Group;
use super::local_core::LocalCore;
use super::scheduler::SLICE_NANOS;
use machine::Instant;
use std::cell::Cell;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The maximum number of operations that complete in one poll. tokio has the same limit.
const OPERATIONS_MAX: u32 = 128;
/// A task that computes between its operations yields earlier, this long after the first one. In a group, the limit is one slice.
const TIME_MAX: Duration = Duration::from_micros(100);
/// The first portion of a task whose last poll was short. It suffices to receive a request, reply, and wait for the next one.
const QUICK_PORTION: u32 = 3;

thread_local! {
    static ALLOWANCE: Allowance =
        const { Allowance { left: Cell::new(0), granted: Cell::new(0), began: Cell::new(None) } };
}

/// The operations of the current poll.
#[derive(Clone)]
struct Allowance {
    /// The rest of the current portion.
    left: Cell<u32>,
    /// The sum of all portions.
    granted: Cell<u32>,
    began: Cell<Option<Instant>>,
}

/// Starts the count of a poll.
#[inline]
pub(super) fn begin_poll() {
    ALLOWANCE.with(|allowance| allowance.reset(0, None));
}

/// Like [`begin_poll`], for a task that is unlikely to compute between its operations.
#[inline]
pub(super) fn begin_quick_poll(now: Instant) {
    ALLOWANCE.with(|allowance| allowance.reset(QUICK_PORTION, Some(now)));
}

/// Gives a closure a limit of its own, and then continues with the current one.
#[inline]
pub(super) fn separately<R>(work: impl FnOnce() -> R) -> R {
    let outer = ALLOWANCE.with(Allowance::clone);
    begin_poll();
    let result = work();
    ALLOWANCE.with(|allowance| {
        allowance.reset(outer.granted.get(), outer.began.get());
        allowance.left.set(outer.left.get());
    });
    result
}

/// Polls an operation, unless the task must yield first. It never yields after the operation has completed, so cancel safety is
/// unchanged. There is no limit on a thread that is not a core.
#[inline(always)]
pub(crate) fn poll_cooperatively<T>(
    cx: &mut Context<'_>,
    poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
) -> Poll<T> {
    if ALLOWANCE.with(|allowance| allowance.left.get() == 0 && !allowance.renew(cx.waker())) {
        return Poll::Pending;
    }
    let result = poll(cx);
    if result.is_ready() {
        ALLOWANCE.with(|allowance| allowance.left.update(|left| left.saturating_sub(1)));
    }
    result
}

/// Tries an operation that does not wait, unless the current portion is used up. Returns whether it has completed.
#[inline(always)]
pub(crate) fn try_cooperatively(attempt: impl FnOnce() -> bool) -> bool {
    let has_completed = ALLOWANCE.with(|allowance| allowance.left.get() > 0) && attempt();
    if has_completed {
        ALLOWANCE.with(|allowance| allowance.left.update(|left| left - 1));
    }
    has_completed
}

impl Allowance {
    #[inline]
    fn reset(&self, portion: u32, began: Option<Instant>) {
        self.left.set(portion);
        self.granted.set(portion);
        self.began.set(began);
    }

    /// Grants the next portion, or makes the task yield. After a refusal, it refuses for the rest of the poll. Otherwise, another branch of
    /// a `select!` could continue the loop.
    #[cold]
    fn renew(&self, waker: &Waker) -> bool {
        let Some(core) = LocalCore::try_current() else {
            self.left.set(u32::MAX);
            return true;
        };
        let granted = self.granted.get();
        let portion = granted.max(1).min(OPERATIONS_MAX - granted);
        if portion == 0 || !self.has_time(core.read_clock()) {
            self.granted.set(OPERATIONS_MAX);
            core.defer(waker);
            return false;
        }
        self.left.set(portion);
        self.granted.set(granted + portion);
        true
    }

    fn has_time(&self, now: Instant) -> bool {
        let began = self.began.get().unwrap_or(now);
        self.began.set(Some(began));
        now - began < if Group::current_id().is_some() { Duration::from_nanos(SLICE_NANOS) } else { TIME_MAX }
    }
}
