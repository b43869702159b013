//! A node's monotonic clock, which has its own origin and may run faster or slower than the simulation's clock.

use core::time::Duration;
use machine::Instant;

const MILLION: u128 = 1_000_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeClock {
    /// The simulation's time when the rate was last set.
    set_at: Instant,
    /// This clock's reading at `set_at`.
    reading: Instant,
    /// How many nanoseconds this clock advances while the simulation's clock advances by a million nanoseconds.
    rate: u128,
}

impl NodeClock {
    /// Creates a clock without drift that is `offset` ahead of the simulation's clock.
    pub(crate) fn new(offset: Duration) -> Self {
        Self { set_at: Instant::ZERO, reading: Instant::ZERO + offset, rate: MILLION }
    }

    /// Changes the rate from `now` on, without a jump.
    pub(crate) fn set_drift(&mut self, now: Instant, parts_per_million: i32) {
        let rate = MILLION.saturating_add_signed(parts_per_million.into());
        *self = Self { set_at: now, reading: self.reading_at(now), rate };
    }

    /// Returns this clock's reading at the moment when the simulation's clock shows `time`.
    pub(crate) fn reading_at(&self, time: Instant) -> Instant {
        self.reading + nanos(u128::from(time.nanos_since(self.set_at)) * self.rate / MILLION)
    }

    /// Returns the time of the simulation at which this clock reaches `reading`.
    pub(crate) fn time_of(&self, reading: Instant) -> Instant {
        self.set_at + nanos((u128::from(reading.nanos_since(self.reading)) * MILLION).div_ceil(self.rate))
    }
}

fn nanos(count: u128) -> Duration {
    Duration::from_nanos(u64::try_from(count).unwrap_or(u64::MAX))
}
