//! The monotonic clock and the wall clock. All cores measure instants from the same origin, which is the time at which
//! the process first reads the monotonic clock.

use machine::{Instant, Now, WallTime};
use std::sync::OnceLock;
use std::time::Duration;

/// After a part of an event, such as the poll of a task, the core reads its clocks again if their readings are this old.
pub(crate) const STALENESS_MAX: Duration = Duration::from_micros(250);

/// Returns the time that `Instant::ZERO` stands for.
#[must_use]
pub fn origin() -> std::time::Instant {
    static ORIGIN: OnceLock<std::time::Instant> = OnceLock::new();
    *ORIGIN.get_or_init(std::time::Instant::now)
}

/// Reads both clocks (two vDSO calls, about 40 ns).
#[must_use]
pub fn now() -> Now {
    let wall = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Now { at: instant(), wall: WallTime::from_micros(wall.as_micros() as u64) }
}

/// Reads the monotonic clock.
#[must_use]
pub fn instant() -> Instant {
    Instant::from_nanos(origin().elapsed().as_nanos() as u64)
}

/// Reads a monotonic clock that advances only at the kernel's ticks, which are 1 to 10 ms apart. It costs a fraction of [`instant`], and
/// has its own origin.
#[must_use]
#[inline]
pub fn coarse() -> Instant {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes only to `time`.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC_COARSE, &raw mut time) };
    Instant::from_nanos(time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)
}
