//! Lets a program's final work outlast the shutdown timeout for as long as it makes progress.

use crate::timers::clock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A time of the cores' clock, in nanoseconds.
static POSTPONED_UNTIL: AtomicU64 = AtomicU64::new(0);

/// Keeps an unfinished shutdown from timing out within the next `duration`. This replaces any earlier postponement. A second signal still
/// ends the process at once.
pub fn postpone_exit(duration: Duration) {
    POSTPONED_UNTIL.store((clock::instant() + duration).nanos(), Ordering::Relaxed);
}

pub(super) fn is_exit_postponed() -> bool {
    clock::instant().nanos() < POSTPONED_UNTIL.load(Ordering::Relaxed)
}
