//! Health checks of replicas. Core 0 runs active checks with [`Probes`] on a [schedule](CheckSchedule), and every core
//! counts [failed requests](FailureCounts). `replicas/health_checks.rs` acts on the results.
//!
//! A replica with too many consecutive failed requests is *ejected*: it gets no requests for a while. At most half of
//! the replicas are ejected, because when all replicas fail, the cause is usually something other than the replicas.

mod probes;

pub(crate) use probes::CheckStyle;
pub use probes::{CheckFailure, ProbeResult, Probes};

use crate::config::HealthConfig;
use machine::Instant;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The nth ejection of a replica lasts n times as long as the first. The factor n stops growing at this value.
const EJECTIONS_COUNTED_MAX: u32 = 30;

/// The consecutive failures of a replica, over all cores.
#[derive(Debug, Default)]
pub(crate) struct FailureCounts {
    connections: AtomicU32,
    responses: AtomicU32,
}

impl FailureCounts {
    pub(crate) fn on_connected(&self) {
        reset(&self.connections);
    }

    pub(crate) fn on_connect_failed(&self, config: &HealthConfig) -> bool {
        count(&self.connections, config.eject_after)
    }

    /// Records a response. `is_error` means a 5xx status. Returns true if the replica should be ejected.
    pub(crate) fn on_response(&self, is_error: bool, config: &HealthConfig) -> bool {
        if !is_error {
            reset(&self.responses);
        }
        is_error && count(&self.responses, config.eject_after_5xx)
    }
}

/// Counts a failure. If the count reaches `limit`, resets the count and returns true.
fn count(failures: &AtomicU32, limit: u32) -> bool {
    // A reload may have lowered the limit below the count.
    let next = |count: u32| if limit > 0 && count >= limit - 1 { 0 } else { count.saturating_add(1) };
    failures.try_update(Relaxed, Relaxed, |count| Some(next(count))).map(next) == Ok(0)
}

/// The count of a healthy replica is only read, so the cores do not contend for it.
fn reset(failures: &AtomicU32) {
    if failures.load(Relaxed) > 0 {
        failures.store(0, Relaxed);
    }
}

/// Whether one more replica can be ejected. At most half of the `replicas` may be ejected at a time.
pub(crate) fn can_eject(ejected: usize, replicas: usize) -> bool {
    (ejected + 1) * 2 <= replicas
}

/// Counts another ejection of a replica, and returns how long this ejection lasts.
pub(crate) fn ejection_time(ejections: &mut u32, config: &HealthConfig) -> Duration {
    *ejections = (*ejections + 1).min(EJECTIONS_COUNTED_MAX);
    config.eject_for.saturating_mul(*ejections)
}

/// The health check schedule of one replica.
#[derive(Clone, Debug)]
pub(crate) struct CheckSchedule {
    /// When the next check is due, or the deadline of the check in progress.
    pub(crate) next_tick: Instant,
    /// When the check that is under way began.
    begun_at: Option<Instant>,
    /// The number of consecutive failed checks.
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

    /// Brings the next check forward to `at`, unless a check is in progress or is due earlier.
    pub(crate) fn schedule_by(&mut self, at: Instant) {
        if self.begun_at.is_none() {
            self.next_tick = self.next_tick.min(at);
        }
    }

    /// Records the start of a check that times out at `deadline`.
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

/// Returns the interval between checks of a starting replica.
///
/// A process usually listens within milliseconds, so the first checks are frequent and the replica enters service
/// quickly. The interval then grows for replicas that start slowly.
pub(crate) fn start_interval(since_start: Duration) -> Duration {
    match since_start.as_millis() {
        0..200 => Duration::from_millis(2),
        200..1000 => Duration::from_millis(10),
        _ => Duration::from_millis(50),
    }
}
