//! The clock of tasks.

use crate::executor::LocalCore;
use reactor::clock;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::time::Duration;

/// A time on the monotonic clock. It works like [`std::time::Instant`], but follows the virtual clock in a simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(std::time::Instant);

impl Instant {
    /// Reads the clock. Outside a task, that is always the real clock.
    #[must_use]
    #[inline]
    pub fn now() -> Self {
        LocalCore::simulated_time().map_or_else(
            || Self(std::time::Instant::now()),
            |now| Self::from_core(now) + sim::host::blocked_time(),
        )
    }

    /// Returns the time that has passed since this instant, or zero if it is in the future.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        Self::now() - *self
    }

    /// Returns the time from `earlier` to this instant, or zero if `earlier` is later.
    #[must_use]
    pub fn duration_since(&self, earlier: Self) -> Duration {
        *self - earlier
    }

    /// The same as [`duration_since`](Self::duration_since).
    #[must_use]
    pub fn saturating_duration_since(&self, earlier: Self) -> Duration {
        *self - earlier
    }

    /// Returns the time from `earlier` to this instant, or `None` if `earlier` is later.
    #[must_use]
    pub fn checked_duration_since(&self, earlier: Self) -> Option<Duration> {
        self.0.checked_duration_since(earlier.0)
    }

    /// Adds a duration, or returns `None` if the result cannot be represented.
    #[must_use]
    pub fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }

    /// Subtracts a duration, or returns `None` if the result cannot be represented.
    #[must_use]
    pub fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }

    /// Converts a time of the standard library, whose clock is virtual too in a seeded test.
    #[must_use]
    pub fn from_std(instant: std::time::Instant) -> Self {
        Self(instant)
    }

    /// The inverse of [`from_std`](Self::from_std).
    #[must_use]
    pub fn into_std(self) -> std::time::Instant {
        self.0
    }

    /// Adds at most 584 years, so that `Duration::MAX` means "never" and does not overflow.
    pub(super) fn saturating_add(self, duration: Duration) -> Self {
        self + duration.min(Duration::from_nanos(u64::MAX))
    }

    pub(crate) fn from_core(instant: machine::Instant) -> Self {
        Self(clock::origin() + instant.since(machine::Instant::ZERO))
    }

    pub(super) fn to_core(self) -> machine::Instant {
        machine::Instant::ZERO + self.0.saturating_duration_since(clock::origin())
    }
}

/// Converts to the time of the runtime, as for the deadline of a [`Dial`](crate::Dial).
impl From<Instant> for machine::Instant {
    fn from(instant: Instant) -> Self {
        instant.to_core()
    }
}

impl From<std::time::Instant> for Instant {
    fn from(instant: std::time::Instant) -> Self {
        Self(instant)
    }
}

impl From<Instant> for std::time::Instant {
    fn from(instant: Instant) -> Self {
        instant.0
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - duration)
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= duration;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }
}
