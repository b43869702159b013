//! Timers for [tasks](crate::guide::tasks), with the names of `tokio::time`. In a simulation, they use virtual time.
//!
//! The futures are `Send`, but panic if they have to wait on a thread that is not a core.

mod instant;
mod interval;
mod sleep;
mod timeout;
mod wall_clock;

pub use instant::Instant;
pub use interval::{Interval, MissedTickBehavior, interval, interval_at};
pub use sleep::{Sleep, sleep, sleep_until};
#[doc(no_inline)]
pub use std::time::Duration;
pub use timeout::{Timeout, timeout, timeout_at};
pub use wall_clock::system_time;

/// The error of a timeout.
pub mod error {
    pub use super::timeout::Elapsed;
}
