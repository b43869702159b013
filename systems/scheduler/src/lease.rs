//! Leases, which limit how long a worker may run programs without an acknowledgement from the leader.
//!
//! The lease makes it safe to reassign a job. The worker measures its timeout from when it *sent* its last acknowledged heartbeat
//! ([`OwnLease`]). When the timeout expires, the worker's process supervisor stops the programs. The leader measures the same timeout from
//! when the last heartbeat *arrived* (`WorkerStatus`), and also waits for the job's grace period (the time from SIGTERM to SIGKILL) and a
//! margin. Provided that the two clocks' rates differ by less than 5 %, the programs therefore stop before the leader reassigns their jobs,
//! however long messages take.
//!
//! An attempt can have a longer timeout than its worker. The entry that assigns the attempt records it, so both sides use the same value.
//!
//! A deposed leader must not extend a lease, because the new leader measures a silent worker's timeout from the time of the election, and
//! would not know of the extension. An acknowledgement therefore states how long ago a majority last confirmed the leader's term
//! ([`Confirmations`]), and the worker shortens the lease accordingly.

use core::time::Duration;
use machine::Instant;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// A worker must be silent for at least this long before its lease counts as expired and its jobs are reassigned. A node that is silent for
/// this long is shown as dead.
pub(crate) const LEASE: Duration = Duration::from_millis(1500);

/// The minimum time for which a worker keeps running its programs without an acknowledgement from the leader. It is long enough
/// for a new leader to be elected.
pub(crate) const STOP_AFTER: Duration = Duration::from_millis(1000);

/// If a majority confirmed the leader's term at most this long ago, the worker gets a full lease. If the confirmation is older, the lease
/// is shortened by the excess. The value is half of the margin between `STOP_AFTER` and `LEASE`.
const CONFIRMATION_LASTS: Duration = Duration::from_millis(250);

/// The maximum number of unacknowledged heartbeats that are tracked. Beyond that, the oldest is forgotten, and an acknowledgement for it is
/// ignored.
const UNACKNOWLEDGED_MAX: usize = 64;

/// How long a worker keeps running its programs without an acknowledgement.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WorkerTimeout(Duration);

impl WorkerTimeout {
    pub(crate) const MIN: Self = Self(STOP_AFTER);

    /// The default. A stall of a few seconds is far more common than a dead machine, and must not make a job run twice.
    pub(crate) const SCHEDULED: Self = Self(Duration::from_secs(300));

    pub(crate) fn get(self) -> Duration {
        self.0
    }

    pub(crate) fn new(timeout: Duration) -> Self {
        Self(timeout.max(STOP_AFTER))
    }

    /// Returns how much of a job's grace period applies when the lease expires. The grace period is capped at the amount by which this
    /// timeout exceeds `STOP_AFTER`, because an operator who sets a short timeout wants a fast failover, which a long grace period would
    /// defeat.
    pub(crate) fn limit_grace(self, grace: Duration) -> Duration {
        grace.min(self.0.saturating_sub(STOP_AFTER))
    }

    /// Returns how long a worker must be silent before a job with this grace period is certain to have been killed.
    pub(crate) fn lost_after(self, grace: Duration) -> Duration {
        LEASE + (self.0.saturating_sub(STOP_AFTER) + self.limit_grace(grace)) * 21 / 20
    }
}

/// Tracks the latest time at which this leader is certain not to have been replaced.
#[derive(Debug, Default)]
pub(crate) struct Confirmations {
    /// For each node, the time at which the leader sent the last `ConfirmTerm` request that the node has confirmed.
    asked_at: BTreeMap<u16, Instant>,
    /// The last time at which no job depended on the leases that this leader grants. That moment counts as a confirmation by a majority.
    /// This is safe even if the leader had already been replaced: a replaced leader cannot commit new assignments, so no job can start
    /// under its leases.
    pub(crate) unneeded_at: Option<Instant>,
}

impl Confirmations {
    pub(crate) fn add(&mut self, node: u16, asked_at: Instant) {
        self.asked_at.insert(node, asked_at);
    }

    /// Returns the latest time at which a majority of `voters` had confirmed the leader's term, or `unneeded_at` if that is later.
    pub(crate) fn latest(&self, voters: impl Iterator<Item = u16>) -> Option<Instant> {
        let mut times: Vec<_> = voters.map(|node| self.asked_at.get(&node).copied()).collect();
        times.sort_unstable();
        times.iter().nth_back(times.len() / 2).copied().flatten().max(self.unneeded_at)
    }
}

/// The worker's side of the lease, which determines until when it may run programs.
#[derive(Clone, Debug)]
pub(crate) struct OwnLease {
    pub(crate) timeout: WorkerTimeout,
    /// The number and send time of each unacknowledged heartbeat.
    unacknowledged: VecDeque<(u64, Instant)>,
    pub(crate) until: Instant,
    /// The lease has ended permanently, regardless of further acknowledgements.
    is_over: bool,
}

impl OwnLease {
    pub(crate) fn new(timeout: WorkerTimeout) -> Self {
        Self { timeout, unacknowledged: VecDeque::new(), until: Instant::ZERO, is_over: false }
    }

    pub(crate) fn on_heartbeat_sent(&mut self, number: u64, now: Instant) {
        if self.unacknowledged.len() >= UNACKNOWLEDGED_MAX {
            self.unacknowledged.pop_front();
        }
        self.unacknowledged.push_back((number, now));
    }

    /// Renews the lease. `unconfirmed` is the age of the last confirmation of the leader's term.
    pub(crate) fn on_heartbeat_ack(&mut self, number: u64, unconfirmed: Duration) {
        let Some(at) = self.unacknowledged.iter().position(|(known, _)| *known == number) else { return };
        let (_, sent) = self.unacknowledged[at];
        let length = self.timeout.0.saturating_sub(unconfirmed.saturating_sub(CONFIRMATION_LASTS));
        if !length.is_zero() {
            self.until = self.until.max(sent + length);
        }
        self.unacknowledged.drain(..=at);
    }

    /// Ends the lease permanently, because this node is shutting down.
    pub(crate) fn end(&mut self) {
        self.is_over = true;
    }

    /// Whether programs may start.
    pub(crate) fn is_valid(&self, now: Instant) -> bool {
        !self.is_over && now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_begins_when_the_heartbeat_was_sent_and_not_when_it_was_acknowledged() {
        let at = |ms| Instant::ZERO + Duration::from_millis(ms);
        let just_before = |at: Instant| Instant::from_nanos(at.nanos() - 1);
        let mut lease = OwnLease::new(WorkerTimeout::MIN);
        assert!(!lease.is_valid(at(0)));
        lease.on_heartbeat_sent(1, at(100));
        lease.on_heartbeat_sent(2, at(200));
        lease.on_heartbeat_ack(1, Duration::ZERO);
        assert!(lease.is_valid(at(900)) && lease.is_valid(just_before(at(100) + STOP_AFTER)));
        lease.on_heartbeat_ack(1, Duration::ZERO);
        lease.on_heartbeat_ack(7, Duration::ZERO);
        assert!(!lease.is_valid(at(100) + STOP_AFTER));
        lease.on_heartbeat_ack(2, Duration::ZERO);
        assert!(lease.is_valid(at(100) + STOP_AFTER) && lease.is_valid(just_before(at(200) + STOP_AFTER)));
        assert!(!lease.is_valid(at(200) + STOP_AFTER));
        lease.end();
        assert!(!lease.is_valid(at(300)), "an ended lease should be invalid");
    }
}
