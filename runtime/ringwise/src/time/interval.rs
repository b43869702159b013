//! A timer that repeats.

use super::instant::Instant;
use super::sleep::{Sleep, sleep_until};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// A tick counts as missed if it is later than this. Every tick is slightly late, which must not shift the schedule.
const LATENESS_MAX: Duration = Duration::from_millis(5);

/// Returns a timer that ticks at once, and then once in each period.
///
/// # Panics
/// Panics if the period is zero.
#[track_caller]
pub fn interval(period: Duration) -> Interval {
    interval_at(Instant::now(), period)
}

/// Like [`interval()`], with the first tick at `start`.
#[track_caller]
pub fn interval_at(start: Instant, period: Duration) -> Interval {
    assert!(!period.is_zero(), "the period of an interval must not be zero");
    Interval { next: sleep_until(start), period, missed: MissedTickBehavior::default() }
}

/// The timer from [`interval()`]. The time that a task spends between ticks does not make it drift.
#[derive(Debug)]
#[must_use = "await `tick`"]
pub struct Interval {
    next: Sleep,
    period: Duration,
    missed: MissedTickBehavior,
}

/// How an [`Interval`] continues after a tick that was more than 5 ms late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum MissedTickBehavior {
    /// It ticks without waiting until it has caught up.
    #[default]
    Burst,
    /// It waits for a whole period, which shifts the schedule.
    Delay,
    /// It waits for the next time on the original schedule.
    Skip,
}

impl Interval {
    /// Waits for the next tick, and returns the time for which it was scheduled. Dropping the future loses no tick.
    pub fn tick(&mut self) -> impl Future<Output = Instant> {
        poll_fn(|cx| self.poll_tick(cx))
    }

    /// The form of [`tick`](Self::tick) for implementations of `Future` and `Stream`.
    pub fn poll_tick(&mut self, cx: &mut Context<'_>) -> Poll<Instant> {
        ready!(Pin::new(&mut self.next).poll(cx));
        let scheduled = self.next.deadline();
        let lateness = || Some(scheduled.elapsed()).filter(|late| *late > LATENESS_MAX).unwrap_or_default();
        let shift = match self.missed {
            MissedTickBehavior::Burst => Duration::ZERO,
            MissedTickBehavior::Delay => lateness(),
            MissedTickBehavior::Skip => {
                let lateness = lateness();
                lateness - Duration::from_nanos_u128(lateness.as_nanos() % self.period.as_nanos())
            }
        };
        self.next.postpone(shift.saturating_add(self.period));
        Poll::Ready(scheduled)
    }

    /// Moves the next tick to one period from now.
    pub fn reset(&mut self) {
        self.schedule_after(Instant::now());
    }

    /// Makes the next tick due now.
    pub fn reset_immediately(&mut self) {
        self.reset_at(Instant::now());
    }

    /// Moves the next tick to this long from now.
    pub fn reset_after(&mut self, duration: Duration) {
        self.reset_at(Instant::now().saturating_add(duration));
    }

    /// Moves the next tick to this time.
    pub fn reset_at(&mut self, deadline: Instant) {
        Pin::new(&mut self.next).reset(deadline);
    }

    /// Returns the time between two ticks.
    #[must_use]
    pub fn period(&self) -> Duration {
        self.period
    }

    /// Sets how the interval continues after a late tick.
    pub fn set_missed_tick_behavior(&mut self, behavior: MissedTickBehavior) {
        self.missed = behavior;
    }

    fn schedule_after(&mut self, start: Instant) {
        self.reset_at(start.saturating_add(self.period));
    }
}
