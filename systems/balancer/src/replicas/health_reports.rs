//! Reports the overall health of the replicas. The operator gets log messages, and each core is notified whether
//! requests should wait for a replica.
//!
//! Repeated failures of a replica usually have one cause, so the log messages about them are rate-limited.

use super::{Action, ReplicaRegistry};
use machine::Instant;
use std::time::Duration;

/// The minimum time between two messages about a replica's failed starts.
const FAILED_START_INTERVAL: Duration = Duration::from_secs(10);

/// The warning that no replica is healthy lists at most this many replicas, and only counts the rest.
const NAMED_MAX: usize = 5;

/// The state that was last reported.
#[derive(Debug)]
pub(super) struct Reported {
    /// The value that was last sent to the cores: whether some replica is serving or will serve soon. It is initially true.
    is_expected: bool,
    /// At least one replica has been healthy at some point.
    has_served: bool,
    /// The warning that no replica is healthy has been logged.
    is_down: bool,
}

impl Reported {
    pub(super) const NOTHING: Self = Self { is_expected: true, has_served: false, is_down: false };
}

impl ReplicaRegistry {
    /// Reports changes in the overall health of the replicas.
    pub(super) fn report_health(&mut self) {
        let is_expected =
            self.is_held || self.replicas.iter().chain(&self.exported).any(|replica| replica.is_expected());
        if is_expected != self.reported.is_expected {
            self.reported.is_expected = is_expected;
            self.actions.push(Action::SendExpected(is_expected));
        }
        if self.is_stopping
            || self.is_retiring
            || self.has_exported()
            || self.is_held
            || !self.serves_requests
        {
            return;
        }
        let healthy = self.listed().filter(|replica| replica.state.is_available()).count();
        if healthy > 0 {
            self.reported.has_served = true;
            if core::mem::take(&mut self.reported.is_down) {
                let message = format!("{healthy} of {} replicas are healthy again", self.listed().count());
                self.actions.push(Action::Inform(message));
            }
        } else if !self.reported.is_down && (self.reported.has_served || !is_expected) {
            self.reported.is_down = true;
            let message = self.why_none_is_healthy();
            self.actions.extend(message.map(Action::Warn));
        }
    }

    /// Returns a message that explains why no replica is healthy. Returns `None` if a replica is healthy, or if another
    /// balancer process has taken over the replicas.
    pub(crate) fn why_none_is_healthy(&self) -> Option<String> {
        self.why_none_is_healthy_with(|why| why)
    }

    /// Like [`Self::why_none_is_healthy`], but includes only the part of each replica's problem that `shorten` returns.
    pub(crate) fn why_none_is_healthy_with(&self, shorten: impl Fn(&str) -> &str) -> Option<String> {
        if self.has_exported() || self.listed().any(|replica| replica.state.is_available()) {
            return None;
        }
        let mut reasons: Vec<String> = Vec::new();
        for replica in self.listed().take(NAMED_MAX) {
            let why = replica.last_error.as_deref().map_or("is starting", &shorten);
            reasons.push(format!("{} {why}", replica.name));
        }
        match self.listed().count() {
            0 if self.config.is_incomplete => reasons.push("the application is not started".to_owned()),
            0 => reasons
                .push("there are no replicas; use /add, or `balancer scale` for an application".to_owned()),
            count if count > NAMED_MAX => reasons.push(format!("and {} more", count - NAMED_MAX)),
            _ => {}
        }
        Some(format!("no replica is healthy: {}", reasons.join("; ")))
    }

    /// Logs that a previously serving replica has exited or become unhealthy.
    pub(super) fn report_death(&mut self, index: usize, why: &str) {
        let message = format!("{} is not healthy any more: it {why}", self.replicas[index].name);
        self.actions.push(Action::Warn(message));
    }

    /// Logs a failed start. Consecutive failures are logged at most once per [`FAILED_START_INTERVAL`].
    pub(super) fn report_failed_start(&mut self, index: usize, why: &str, now: Instant) {
        let what = if self.is_static() { "is not healthy" } else { "did not start" };
        let replica = &mut self.replicas[index];
        let is_first = replica.failed_starts == 1;
        if !is_first && now.since(replica.reported_at) < FAILED_START_INTERVAL {
            return;
        }
        replica.reported_at = now;
        let count =
            if is_first { String::new() } else { format!(", {} times in a row", replica.failed_starts) };
        self.actions.push(Action::Warn(format!("{} {what}{count}: it {why}", replica.name)));
    }
}
