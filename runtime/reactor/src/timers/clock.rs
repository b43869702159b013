//! The monotonic clock and the wall clock. All cores measure instants from the same origin, which is the time at which
//! the process first reads the monotonic clock.

use machine::{Instant, Now, WallTime};
use std::sync::OnceLock;

fn origin() -> std::time::Instant {
    static ORIGIN: OnceLock<std::time::Instant> = OnceLock::new();
    *ORIGIN.get_or_init(std::time::Instant::now)
}

/// Reads both clocks (two vDSO calls, about 40 ns).
pub(crate) fn now() -> Now {
    let wall = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Now { at: instant(), wall: WallTime::from_micros(wall.as_micros() as u64) }
}

/// Reads the monotonic clock.
pub(crate) fn instant() -> Instant {
    Instant::from_nanos(origin().elapsed().as_nanos() as u64)
}
