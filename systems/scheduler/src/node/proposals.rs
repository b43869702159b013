//! Changes that this node has proposed but not yet applied. They are resent to the leader until they are applied or
//! time out. A duplicate is harmless, because the second entry has no effect.

use crate::state_machine::{Change, Origin};
use core::time::Duration;
use machine::Instant;
use std::collections::BTreeMap;
use web::RequestId;

/// The maximum number of pending proposals. Further requests are rejected.
pub(super) const PENDING_MAX: usize = 20_000;

/// A proposal that has not been applied is resent after this interval.
const REPEAT_AFTER: Duration = Duration::from_millis(400);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Proposal {
    Change(Change),
    /// An operation as JSON.
    Operation(Vec<u8>),
}

impl From<Change> for Proposal {
    fn from(change: Change) -> Self {
        Self::Change(change)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Pending {
    change: Proposal,
    /// The client request that is waiting for this proposal.
    request: Option<RequestId>,
    since: Instant,
    sent_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Proposals {
    node: u16,
    boot_id: u64,
    last_number: u64,
    pub(super) pending: BTreeMap<u64, Pending>,
    /// The proposals to send immediately. With this list, `take_due` need not scan all pending proposals on every call.
    unsent: Vec<u64>,
    /// When all pending proposals were last scanned.
    checked_at: Instant,
}

impl Proposals {
    pub(super) fn new(node: u16, boot_id: u64) -> Self {
        let (pending, unsent) = (BTreeMap::new(), Vec::new());
        Self { node, boot_id, last_number: 0, pending, unsent, checked_at: Instant::ZERO }
    }

    pub(super) fn add(&mut self, now: Instant, change: impl Into<Proposal>, request: Option<RequestId>) {
        let change = change.into();
        self.last_number += 1;
        self.pending.insert(self.last_number, Pending { change, request, since: now, sent_at: None });
        self.unsent.push(self.last_number);
    }

    /// Like [`Self::add`], but skips a change that is already pending. A worker repeats its report of a job's start or result until the job
    /// store shows it. A result can be large, so queuing every repetition would be costly.
    pub(super) fn add_report(&mut self, now: Instant, change: impl Into<Proposal>) {
        let change = change.into();
        if !self.pending.values().any(|each| each.request.is_none() && each.change == change) {
            self.add(now, change, None);
        }
    }

    /// Marks all proposals for resending, because the leader or the link to it has changed.
    pub(super) fn send_all_again(&mut self) {
        self.unsent = self.pending.keys().copied().collect();
    }

    /// Returns the proposals that are due to be sent to the leader.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<(Origin, Proposal)> {
        let mut numbers = core::mem::take(&mut self.unsent);
        if now.since(self.checked_at) >= REPEAT_AFTER / 2 {
            self.checked_at = now;
            let is_old = |each: &Pending| each.sent_at.is_some_and(|at| now.since(at) >= REPEAT_AFTER);
            numbers.extend(self.pending.iter().filter(|(_, each)| is_old(each)).map(|(number, _)| *number));
        }
        let (node, boot_id) = (self.node, self.boot_id);
        let mut due = Vec::new();
        for number in numbers {
            let Some(pending) = self.pending.get_mut(&number) else { continue };
            pending.sent_at = Some(now);
            due.push((Origin { node, boot_id, number }, pending.change.clone()));
        }
        due
    }

    /// Removes an applied proposal, and returns the request that was waiting for it, if any.
    pub(super) fn on_applied(&mut self, origin: Origin) -> Option<RequestId> {
        let is_own = (origin.node, origin.boot_id) == (self.node, self.boot_id);
        is_own.then(|| self.pending.remove(&origin.number))??.request
    }

    /// Drops proposals older than `timeout`, and returns the requests that were waiting for them. A proposal without a
    /// request comes from the leader role or the worker role, and that role proposes it again if it is still needed.
    pub(super) fn take_expired(&mut self, now: Instant, timeout: Duration) -> Vec<RequestId> {
        let expired = self.pending.extract_if(.., |_, each| now.since(each.since) >= timeout);
        expired.filter_map(|(_, pending)| pending.request).collect()
    }

    /// Drops the proposals for which clients are waiting, and returns their requests.
    pub(super) fn take_requests(&mut self) -> Vec<RequestId> {
        self.pending
            .extract_if(.., |_, each| each.request.is_some())
            .filter_map(|(_, each)| each.request)
            .collect()
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = RequestId> {
        self.pending.values().filter_map(|pending| pending.request)
    }

    /// Drops all proposals, because the node is simulating a restart.
    pub(super) fn restart(&mut self, boot_id: u64) {
        self.boot_id = boot_id;
        self.pending.clear();
        self.unsent.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::JobId;

    #[test]
    fn repeated_report_is_queued_once() {
        let mut proposals = Proposals::new(1, 7);
        let started = |pid| Change::Started { id: JobId(1), attempt: 1, worker: 1, pid };
        for pid in [10, 10, 11, 10] {
            proposals.add_report(Instant::ZERO, started(pid));
        }
        assert_eq!(proposals.take_due(Instant::ZERO).len(), 2);
        proposals.take_expired(Instant::ZERO, Duration::ZERO);
        proposals.add_report(Instant::ZERO, started(10));
        assert_eq!(proposals.take_due(Instant::ZERO).len(), 1);
    }
}
