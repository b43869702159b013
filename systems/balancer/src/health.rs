//! Health checks of replicas: those that core 0 makes by [`Probes`] as a [schedule](CheckSchedule) says, and requests of clients
//! that [fail](FailureCounts) on any core. What follows from them is in `replicas/health_checks.rs`.
//!
//! A replica to which requests fail one after another is *ejected*: it gets none for a while. Never more than half of all are:
//! when everything fails, the fault is not the replicas'.

mod probes;

pub use probes::{CheckFailure, ProbeResult, Probes};

use crate::config::HealthConfig;
use machine::Instant;
use std::time::Duration;

/// The time of an ejection grows up to so many times the first.
const EJECTIONS_COUNTED_MAX: u32 = 30;

/// What failed in a row at a replica, as one core saw it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FailureCounts {
    connections: u32,
    responses: u32,
}

impl FailureCounts {
    pub(crate) fn on_connected(&mut self) {
        self.connections = 0;
    }

    pub(crate) fn on_connect_failed(&mut self, config: &HealthConfig) -> bool {
        count(&mut self.connections, config.eject_after)
    }

    /// A response came; one of 500 or more is an error. True when the replica should be ejected.
    pub(crate) fn on_response(&mut self, is_error: bool, config: &HealthConfig) -> bool {
        if !is_error {
            self.responses = 0;
        }
        is_error && count(&mut self.responses, config.eject_after_5xx)
    }
}

/// Counts one more, and begins anew at the limit.
fn count(failures: &mut u32, limit: u32) -> bool {
    *failures = failures.saturating_add(1);
    // A reload may have lowered the limit below the count.
    let is_reached = limit > 0 && *failures >= limit;
    if is_reached {
        *failures = 0;
    }
    is_reached
}

/// Whether one more of so many replicas can be ejected.
pub(crate) fn can_eject(ejected: usize, replicas: usize) -> bool {
    (ejected + 1) * 2 <= replicas
}

/// Counts one more ejection of a replica, and gives its time.
pub(crate) fn ejection_time(ejections: &mut u32, config: &HealthConfig) -> Duration {
    *ejections = (*ejections + 1).min(EJECTIONS_COUNTED_MAX);
    config.eject_for.saturating_mul(*ejections)
}

/// When the health of one replica is checked.
#[derive(Clone, Debug)]
pub(crate) struct CheckSchedule {
    /// When the next check is due; or until when the one under way may take.
    pub(crate) next_tick: Instant,
    /// When the check that is under way began.
    begun_at: Option<Instant>,
    /// Failed in a row.
    pub(crate) misses: u32,
}

impl CheckSchedule {
    pub(crate) fn new(first: Instant) -> Self {
        Self { next_tick: first, begun_at: None, misses: 0 }
    }

    /// Ends the check that is under way, if any, and schedules the next one.
    pub(crate) fn schedule(&mut self, at: Instant) {
        (self.next_tick, self.begun_at) = (at, None);
    }

    /// Brings the next check forward to `at`, unless it is under way or due earlier.
    pub(crate) fn schedule_by(&mut self, at: Instant) {
        if self.begun_at.is_none() {
            self.next_tick = self.next_tick.min(at);
        }
    }

    /// Records the start of a check that fails at `deadline`.
    pub(crate) fn begin(&mut self, now: Instant, deadline: Instant) {
        (self.next_tick, self.begun_at) = (deadline, Some(now));
    }

    /// How long the current check has been under way; zero if there is none.
    pub(crate) fn elapsed(&self, now: Instant) -> Duration {
        self.begun_at.map_or(Duration::ZERO, |at| now.since(at))
    }

    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.begun_at.is_none() && self.next_tick <= now
    }

    /// Whether the current check has timed out.
    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        self.begun_at.is_some() && self.next_tick <= now
    }

    /// Counts a failed check and schedules the next one. Returns whether the replica is unhealthy.
    pub(crate) fn fail(&mut self, now: Instant, config: &HealthConfig) -> bool {
        self.misses = self.misses.saturating_add(1);
        self.schedule(now + config.interval.saturating_sub(self.elapsed(now)));
        self.misses >= config.max_fail
    }
}

/// Between two checks of a replica that is not healthy yet, by the time since its start.
///
/// A process takes some milliseconds until it listens, and for each of them a replica is missing; a slow one is not checked that
/// often for ever.
pub(crate) fn start_interval(since_start: Duration) -> Duration {
    match since_start.as_millis() {
        0..200 => Duration::from_millis(2),
        200..1000 => Duration::from_millis(10),
        _ => Duration::from_millis(50),
    }
}
