//! Detects steps of the wall clock by comparing it with the monotonic clock.
//!
//! A stored timestamp from before a step does not show how old its item is. A service that deletes items of a certain age must therefore
//! wait until the last step is that old too.

use core::time::Duration;
use machine::{Instant, Now};

/// Smaller steps are ignored, because they hardly change retention periods, which last minutes to days.
const STEP_MIN: Duration = Duration::from_secs(10);

/// Remembers when the wall clock was last stepped.
#[derive(Debug, Default)]
pub struct ClockSteps {
    last_reading: Option<Now>,
    stepped_at: Option<Instant>,
}

impl ClockSteps {
    /// Records a reading of both clocks.
    #[inline]
    pub fn observe(&mut self, now: Now) {
        let Some(last) = self.last_reading.replace(now) else { return };
        let expected_us = last.wall.micros() + now.at.nanos().saturating_sub(last.at.nanos()) / 1000;
        if u128::from(now.wall.micros().abs_diff(expected_us)) >= STEP_MIN.as_micros() {
            self.stepped_at = Some(now.at);
        }
    }

    /// Whether no step was observed during `span` before the last reading.
    #[inline]
    #[must_use]
    pub fn is_steady_for(&self, span: Duration) -> bool {
        self.stepped_at
            .zip(self.last_reading)
            .is_none_or(|(stepped_at, now)| now.at.since(stepped_at) >= span)
    }
}
