//! Limits the rate at which keys are copied when slots move to another shard.

use core::time::Duration;
use machine::Instant;

/// The copy may run this far ahead of the schedule that the rate limit sets, so that late timers do not slow it down.
const LEAD_MAX: Duration = Duration::from_millis(2);
/// Small keys cost far more CPU time per byte than large values. The copy is therefore also limited to
/// `max(rate, REFERENCE_RATE) / KEY_COST` keys per second, where both rates are in bytes per second.
const KEY_COST: u64 = 128;
const REFERENCE_RATE: u64 = 16 * 1024 * 1024;

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Bytes per second, or 0 for no limit.
    rate: u64,
    /// The time at which the data copied so far would have been complete if it had been copied at exactly `rate`.
    paid_at: Instant,
}

impl Pace {
    /// Sets the rate for the current step. A new rate does not apply to the data that were already copied.
    pub(super) fn set_rate(&mut self, rate: u64) {
        if rate != self.rate {
            *self = Self { rate, ..Self::default() };
        }
    }

    /// Returns the bytes that the rate allows in `period`, but at least 1 and at most `bytes_max`.
    pub(super) fn bytes_in(&self, period: Duration, bytes_max: usize) -> usize {
        match self.rate {
            0 => bytes_max,
            rate => ((rate as f64 * period.as_secs_f64()) as usize).clamp(1, bytes_max),
        }
    }

    pub(super) fn charge(&mut self, bytes: u64, keys: u64, now: Instant) {
        if self.rate > 0 {
            let for_bytes = bytes as f64 / self.rate as f64;
            let for_keys = (keys * KEY_COST) as f64 / self.rate.max(REFERENCE_RATE) as f64;
            self.paid_at = self.paid_at.max(now) + Duration::from_secs_f64(for_bytes.max(for_keys));
        }
    }

    /// Returns the time at which the copy may continue.
    pub(super) fn next_copy(&self, now: Instant) -> Instant {
        now + self.paid_at.since(now).saturating_sub(LEAD_MAX)
    }
}
