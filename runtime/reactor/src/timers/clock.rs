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
