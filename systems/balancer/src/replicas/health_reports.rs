//! What follows for others from the health of all replicas: the operator gets a sentence, and every core learns whether a request
//! without a replica should wait for one.
//!
//! A replica that fails again and again has one cause, so it gets few lines.

use super::{Action, ReplicaRegistry};
use machine::Instant;
use std::time::Duration;

/// Between two lines about a replica whose starts fail.
const FAILED_START_INTERVAL: Duration = Duration::from_secs(10);

/// Replicas that one sentence names.
const NAMED_MAX: usize = 5;

/// What was reported already.
#[derive(Debug)]
pub(super) struct Reported {
    /// Cores expect a replica, as they do at first.
    is_expected: bool,
    /// A replica has been healthy.
    has_served: bool,
    /// The operator knows that none is.
    is_down: bool,
}

impl Reported {
    pub(super) const NOTHING: Self = Self { is_expected: true, has_served: false, is_down: false };
}

impl ReplicaRegistry {
    /// Reports what has changed for all replicas together.
    pub(super) fn report_health(&mut self) {
        let is_expected = self.replicas.iter().chain(&self.exported).any(|replica| replica.is_expected());
        if is_expected != self.reported.is_expected {
            self.reported.is_expected = is_expected;
            self.actions.push(Action::SendExpected(is_expected));
        }
        if self.is_stopping || self.has_exported() {
            return;
        }
        let healthy = self.listed().filter(|replica| replica.state.is_available()).count();
        if healthy > 0 {
            self.reported.has_served = true;
            if core::mem::take(&mut self.reported.is_down) {
                let sentence = format!("{healthy} of {} replicas are healthy again", self.listed().count());
                self.actions.push(Action::Inform(sentence));
            }
        } else if !self.reported.is_down && (self.reported.has_served || !is_expected) {
            self.reported.is_down = true;
            let sentence = self.why_none_is_healthy();
            self.actions.extend(sentence.map(Action::Warn));
        }
    }

    /// A sentence with the reason of each replica; `None` while one is healthy, or another process has them all.
    pub(crate) fn why_none_is_healthy(&self) -> Option<String> {
        if self.has_exported() || self.listed().any(|replica| replica.state.is_available()) {
            return None;
        }
        let mut reasons: Vec<String> = Vec::new();
        for replica in self.listed().take(NAMED_MAX) {
            let why = replica.last_error.as_deref().unwrap_or("is starting");
            reasons.push(format!("{} {why}", replica.name));
        }
        match self.listed().count() {
            0 => reasons.push("there is none, and /add adds some".to_owned()),
            count if count > NAMED_MAX => reasons.push(format!("and {} more", count - NAMED_MAX)),
            _ => {}
        }
        Some(format!("no replica is healthy: {}", reasons.join("; ")))
    }

    /// Logs that a replica which had served has exited or become unhealthy.
    pub(super) fn report_death(&mut self, index: usize, why: &str) {
        let sentence = format!("{} is not healthy any more: it {why}", self.replicas[index].name);
        self.actions.push(Action::Warn(sentence));
    }

    /// A start failed: the first in a row is reported, and of the others one now and then.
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
