//! The due times of a replay that follows the captured times.

use super::{Capture, RedisLoad};
use machine::Instant;
use std::sync::Arc;
use std::time::Duration;

/// A capture lasts at least this long when it is repeated, even if all of its commands have the same time.
const PERIOD_MIN: Duration = Duration::from_millis(1);

#[derive(Clone, Debug)]
pub(crate) struct Schedule {
    load: Arc<RedisLoad>,
    start: Instant,
    /// The number of requests taken so far, in all repetitions.
    taken: u64,
    /// When the next request is due.
    pub(crate) at: Instant,
}

impl Capture {
    /// Returns the time from the start of one repetition to the start of the next. The pause between them is the mean gap between requests.
    fn period(&self) -> Duration {
        let gaps = (self.requests.len() as u32 - 1).max(1);
        (self.length() + self.length() / gaps).max(PERIOD_MIN)
    }

    /// Returns the mean number of requests per second, or `None` if the replay ignores the captured times.
    pub(crate) fn rate(&self) -> Option<f64> {
        Some(self.requests.len() as f64 * self.speed? / self.period().as_secs_f64())
    }
}

impl Schedule {
    /// Returns `None` unless the load is a replay that follows the captured times.
    pub(crate) fn new(load: &Arc<RedisLoad>, start: Instant) -> Option<Self> {
        load.capture()?.speed.map(|_| Self { load: load.clone(), start, taken: 0, at: start })
    }

    pub(crate) fn take(&mut self) -> Instant {
        self.taken += 1;
        let next = self.due(self.taken);
        core::mem::replace(&mut self.at, next)
    }

    /// Counts the requests that are due in `[from, until)` and have not been taken.
    pub(crate) fn untaken(&self, from: Instant, until: Instant) -> u64 {
        self.due_before(until).saturating_sub(self.due_before(from).max(self.taken))
    }

    fn capture(&self) -> (&Capture, f64) {
        let capture = self.load.capture().expect("only a capture has a schedule");
        (capture, capture.speed.unwrap_or(1.0))
    }

    fn due(&self, number: u64) -> Instant {
        let (capture, speed) = self.capture();
        let count = capture.requests.len() as u64;
        let offset = capture.requests[(number % count) as usize].offset;
        let nanos = capture.period().as_nanos() * u128::from(number / count) + offset.as_nanos();
        Instant::from_nanos(self.start.nanos().saturating_add((nanos as f64 / speed) as u64))
    }

    fn due_before(&self, end: Instant) -> u64 {
        let (capture, speed) = self.capture();
        let (nanos, period) =
            ((end.nanos_since(self.start) as f64 * speed) as u128, capture.period().as_nanos());
        let in_last = capture.requests.partition_point(|request| request.offset.as_nanos() < nanos % period);
        ((nanos / period) as u64).saturating_mul(capture.requests.len() as u64).saturating_add(in_last as u64)
    }
}
