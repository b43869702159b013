//! A timer that expires once.

use super::instant::Instant;
use crate::executor::{LocalCore, Timer};
use reactor::fast_clock;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// Waits for at least this long, counted from the call.
#[inline]
pub fn sleep(duration: Duration) -> Sleep {
    let now = LocalCore::simulated_time().map_or_else(
        || fast_clock::estimate() + fast_clock::ESTIMATE_ERROR_MAX,
        |now| now + sim::host::timer_lead(),
    );
    Sleep { deadline: None, timer: Timer::new(now + duration) }
}

/// Waits until the deadline has passed.
pub fn sleep_until(deadline: Instant) -> Sleep {
    Sleep { deadline: Some(deadline), timer: Timer::new(deadline.to_core()) }
}

/// The future of [`sleep()`] and [`sleep_until`]. Dropping it releases its timer.
#[derive(Debug)]
#[must_use = "a sleep does nothing unless it is awaited"]
pub struct Sleep {
    /// The deadline that the program has given. The timer cannot represent one before the start of the process.
    deadline: Option<Instant>,
    timer: Timer,
}

impl Sleep {
    /// Returns the time at which the sleep ends.
    #[must_use]
    #[inline]
    pub fn deadline(&self) -> Instant {
        self.deadline.unwrap_or_else(|| Instant::from_core(self.timer.deadline()))
    }

    /// Returns whether the deadline has passed.
    #[must_use]
    pub fn is_elapsed(&self) -> bool {
        Instant::now() >= self.deadline()
    }

    /// Changes the deadline. A sleep that has ended can then be awaited again. After a move to another core, the sleep
    /// must be polled there.
    pub fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.deadline = Some(deadline);
        self.timer.reset(deadline.to_core());
    }

    /// Moves the deadline. That is cheaper than a reset, which converts between the clocks.
    #[inline]
    pub(super) fn postpone(&mut self, duration: Duration) {
        let deadline = self.deadline().saturating_add(duration);
        let current = self.timer.deadline();
        self.deadline = Some(deadline);
        self.timer.reset(if current > machine::Instant::ZERO {
            current + duration
        } else {
            deadline.to_core()
        });
    }
}

impl Future for Sleep {
    type Output = ();

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.timer).poll(cx)
    }
}
