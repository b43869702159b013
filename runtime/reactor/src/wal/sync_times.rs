//! Measures how long the disk takes to store log records, and reports a slow disk. A disk that hangs completes nothing, so the operation in
//! progress is reported too.

use super::Operation;
use machine::{CoreId, Instant, Metrics};
use std::time::Duration;

/// A write or sync that takes this long is slow. Even a busy rotating disk usually needs only tens of milliseconds.
const SLOW: Duration = Duration::from_millis(250);
/// An operation that has not completed after this long is logged without waiting for its end.
const OVERDUE: Duration = Duration::from_secs(1);
/// A core logs at most one warning in this time.
const WARN_EVERY: Duration = Duration::from_secs(60);

pub(crate) struct SyncTimes {
    core: CoreId,
    running: Option<Running>,
    syncs: u64,
    total: Duration,
    last: Duration,
    slow: u64,
    warned_at: Option<Instant>,
    warn: fn(&str),
}

#[derive(Clone, Copy)]
struct Running {
    since: Instant,
    is_sync: bool,
}

impl SyncTimes {
    pub(super) fn new(core: CoreId, warn: fn(&str)) -> Self {
        Self {
            core,
            running: None,
            syncs: 0,
            total: Duration::ZERO,
            last: Duration::ZERO,
            slow: 0,
            warned_at: None,
            warn,
        }
    }

    pub(super) fn begin(&mut self, operation: &Operation<'_>, now: Instant) {
        let is_sync = !matches!(operation, Operation::Write { is_synced: false, .. });
        self.running = Some(Running { since: now, is_sync });
    }

    pub(super) fn end(&mut self, now: Instant) {
        let Running { since, is_sync } = self.running.take().expect("an operation has begun");
        if is_sync {
            self.syncs += 1;
            self.last = now.since(since);
            self.total += self.last;
        }
        self.count_if_slow(since, now);
    }

    pub(super) fn count_if_slow(&mut self, began: Instant, now: Instant) {
        if now.since(began) >= SLOW {
            self.slow += 1;
            self.warn("took", now.since(began), now);
        }
    }

    pub(super) fn warn_if_overdue(&mut self, now: Instant) {
        if self.running_for(now) >= OVERDUE {
            self.warn("has not finished after", self.running_for(now), now);
        }
    }

    fn running_for(&self, now: Instant) -> Duration {
        self.running.map_or(Duration::ZERO, |running| now.since(running.since))
    }

    fn warn(&mut self, outcome: &str, time: Duration, now: Instant) {
        if self.warned_at.is_none_or(|at| now.since(at) >= WARN_EVERY) {
            self.warned_at = Some(now);
            (self.warn)(&format!(
                "core {}: the disk is slow: a write or sync of the log {outcome} {} ms",
                self.core.0,
                time.as_millis()
            ));
        }
    }

    pub(crate) fn write_metrics(&self, now: Instant, into: &mut Metrics) {
        let running = self.running_for(now);
        into.counter("reactor_log_syncs_total", "completed syncs of the log", self.syncs);
        into.counter(
            "reactor_log_sync_us_total",
            "duration of all completed syncs of the log",
            self.total.as_micros() as u64,
        );
        into.counter(
            "reactor_log_slow_syncs_total",
            "writes and syncs of the log that have taken 250 ms or more, including one in progress",
            self.slow + u64::from(running >= SLOW),
        );
        into.gauge(
            "reactor_log_last_sync_us",
            "duration of the latest sync of the log",
            self.last.as_micros() as i64,
        );
        into.gauge(
            "reactor_log_current_sync_us",
            "age of the log's write or sync in progress, or 0",
            running.as_micros() as i64,
        );
    }
}
