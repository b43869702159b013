//! A timer that expires once.

use super::instant::Instant;
use crate::executor::Timer;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// Waits for at least this long, counted from the call.
pub fn sleep(duration: Duration) -> Sleep {
    sleep_until(Instant::now().saturating_add(duration))
}

/// Waits until the deadline has passed.
pub fn sleep_until(deadline: Instant) -> Sleep {
    Sleep { deadline, timer: Timer::new(deadline.to_core()) }
}

/// The future of [`sleep()`] and [`sleep_until`]. Dropping it releases its timer.
#[derive(Debug)]
#[must_use = "a sleep does nothing unless it is awaited"]
pub struct Sleep {
    deadline: Instant,
    timer: Timer,
}

impl Sleep {
    /// Returns the time at which the sleep ends.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Changes the deadline. A sleep that has ended can then be awaited again. After a move to another core, the sleep
    /// must be polled there.
    pub fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.deadline = deadline;
        self.timer.reset(deadline.to_core());
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.timer).poll(cx)
    }
}
