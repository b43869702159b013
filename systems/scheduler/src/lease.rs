//! Leases, which limit how long a worker may run programs without an acknowledgement from the leader.
//!
//! The lease makes it safe to reassign a job. The leader measures the lease from when a heartbeat *arrived*
//! ([`WorkerStatus`]). The worker measures the lease from when it *sent* that heartbeat ([`OwnLease`]), and stops its
//! programs after two thirds of the lease. The programs therefore stop before the leader reassigns their jobs, however
//! long messages take, provided that the two clock rates differ by less than a third.

use crate::message::Heartbeat;
use core::time::Duration;
use machine::Instant;
use std::collections::VecDeque;

/// The leader considers a worker dead after this long without a heartbeat.
pub(crate) const LEASE: Duration = Duration::from_millis(1500);

/// A worker stops its programs this long after it sent its last acknowledged heartbeat.
const STOP_AFTER: Duration = Duration::from_millis(1000);

/// A worker whose connection has closed is considered dead after this long without a heartbeat. The kernel closes a
/// dead process's connections immediately, so the leader need not wait for the lease to expire.
const RECONNECT_WITHIN: Duration = Duration::from_millis(150);

/// The maximum number of unacknowledged heartbeats that are tracked. Older ones no longer matter.
const UNACKNOWLEDGED_MAX: usize = 64;

/// The leader's view of a worker.
#[derive(Clone, Debug)]
pub(crate) struct WorkerStatus {
    pub(crate) heartbeat_at: Instant,
    pub(crate) heartbeat: Heartbeat,
    pub(crate) disconnected_at: Option<Instant>,
    /// Whether the worker's death has been logged.
    pub(crate) is_reported_dead: bool,
}

impl WorkerStatus {
    /// Creates the status of a worker whose heartbeat has just arrived.
    pub(crate) fn new(now: Instant, heartbeat: Heartbeat) -> Self {
        Self { heartbeat_at: now, heartbeat, disconnected_at: None, is_reported_dead: false }
    }

    /// Returns why the worker is considered dead, or `None` if it is alive.
    pub(crate) fn dead_reason(&self, now: Instant) -> Option<String> {
        let silence = now.since(self.heartbeat_at);
        if silence >= LEASE {
            return Some(format!("its lease ended: it sent no heartbeat for {} ms", silence.as_millis()));
        }
        let disconnected = now.since(self.disconnected_at?);
        (disconnected >= RECONNECT_WITHIN).then(|| {
            format!("its connection ended {} ms ago and it has not reconnected", disconnected.as_millis())
        })
    }

    /// Whether the worker may be given a job. The worker must be connected, have a recent heartbeat, and report
    /// resources. The age limit for the heartbeat allows for idle workers, which send heartbeats less often. A worker
    /// whose disk is full reports no resources.
    pub(crate) fn is_available(&self, now: Instant) -> bool {
        let is_live = self.disconnected_at.is_none() && now.since(self.heartbeat_at) < LEASE * 2 / 3;
        is_live && self.heartbeat.resources.cpu_milli > 0
    }
}

/// The worker's side of the lease, which determines until when it may run programs.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnLease {
    /// The number and send time of each unacknowledged heartbeat.
    unacknowledged: VecDeque<(u64, Instant)>,
    /// When the last acknowledged heartbeat was sent.
    since: Option<Instant>,
    /// The lease has ended permanently, regardless of further acknowledgements.
    is_over: bool,
}

impl OwnLease {
    pub(crate) fn on_heartbeat_sent(&mut self, number: u64, now: Instant) {
        if self.unacknowledged.len() >= UNACKNOWLEDGED_MAX {
            self.unacknowledged.pop_front();
        }
        self.unacknowledged.push_back((number, now));
    }

    pub(crate) fn on_heartbeat_ack(&mut self, number: u64) {
        let Some(at) = self.unacknowledged.iter().position(|(known, _)| *known == number) else { return };
        let (_, sent) = self.unacknowledged[at];
        self.since = Some(self.since.map_or(sent, |since| since.max(sent)));
        self.unacknowledged.drain(..=at);
    }

    /// Ends the lease permanently, because this node is shutting down.
    pub(crate) fn end(&mut self) {
        self.is_over = true;
    }

    /// Whether programs may run.
    pub(crate) fn is_valid(&self, now: Instant) -> bool {
        !self.is_over && self.since.is_some_and(|since| since + STOP_AFTER > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_begins_when_the_heartbeat_was_sent_and_not_when_it_was_acknowledged() {
        let at = |ms| Instant::ZERO + Duration::from_millis(ms);
        let just_before = |at: Instant| Instant::from_nanos(at.nanos() - 1);
        let mut lease = OwnLease::default();
        assert!(!lease.is_valid(at(0)));
        lease.on_heartbeat_sent(1, at(100));
        lease.on_heartbeat_sent(2, at(200));
        lease.on_heartbeat_ack(1);
        assert!(lease.is_valid(at(900)) && lease.is_valid(just_before(at(100) + STOP_AFTER)));
        lease.on_heartbeat_ack(1);
        lease.on_heartbeat_ack(7);
        assert!(!lease.is_valid(at(100) + STOP_AFTER));
        lease.on_heartbeat_ack(2);
        assert!(lease.is_valid(at(100) + STOP_AFTER) && lease.is_valid(just_before(at(200) + STOP_AFTER)));
        assert!(!lease.is_valid(at(200) + STOP_AFTER));
        lease.end();
        assert!(!lease.is_valid(at(300)), "an ended lease should be invalid");
    }
}
