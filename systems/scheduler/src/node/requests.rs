//! Client requests. A write is answered once it has been applied on this node. A read is answered once this node's copy of the jobs
//! includes everything committed before the request. A request that cannot be served is rejected with a reason.

use super::Node;
use super::proposals::{PENDING_MAX, Proposal};
use crate::job::{JobId, JobState};
use crate::state_machine::{ApplyResult, Change, OPERATION_BYTES_MAX, Operation, Reply};
use consensus::ReadId;
use core::time::Duration;
use machine::Instant;
use std::collections::BTreeMap;
use web::RequestId;

/// How long a request waits for a majority.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// After this long without a leader, requests are rejected immediately.
const LEADERLESS_MAX: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadKind {
    Job,
    Result,
    Files,
    /// Reads the number of the job's last attempt, which the node needs in order to propose a retry of the job.
    Retry,
}

#[derive(Clone, Debug)]
pub(crate) enum RequestOutcome {
    /// The entry that submits the request's job was applied.
    Submitted(ApplyResult),
    /// The entry that changes the request's job was applied.
    Changed(ApplyResult),
    /// The job can be read from this node's copy now.
    Readable(JobId, ReadKind),
    /// This node's copy includes everything that was committed before the request.
    CaughtUp,
    /// The request's operation was applied, or was rejected because it is too large.
    Replied(Reply),
    /// This node cannot reach a majority, or the request timed out while it waited for one.
    Unavailable(String),
}

/// Reads that are waiting for this node's copy to catch up.
pub(super) type PendingReads = BTreeMap<ReadId, PendingRead>;

#[derive(Clone, Debug)]
pub(super) struct PendingRead {
    pub(super) request: RequestId,
    pub(super) outcome: RequestOutcome,
    since: Instant,
}

impl Node {
    pub(crate) fn request_change(&mut self, now: Instant, request: RequestId, change: Change) {
        self.request_proposal(now, request, change.into());
    }

    /// Proposes an operation whose reply goes to a client.
    pub(crate) fn request_operation(&mut self, now: Instant, request: RequestId, operation: &Operation) {
        let json = operation.to_json();
        if json.len() > OPERATION_BYTES_MAX {
            let why =
                format!("the change takes {} bytes; at most {OPERATION_BYTES_MAX} are allowed", json.len());
            return self.outcomes.push((request, RequestOutcome::Replied(Reply::error(413, why))));
        }
        self.request_proposal(now, request, Proposal::Operation(json));
    }

    /// Proposes an operation on this node's own behalf, with no client waiting for it. Does nothing if an equal operation is already
    /// pending. The proposal can time out, so the caller must repeat it until the store shows its effect.
    pub(crate) fn propose_operation(&mut self, now: Instant, operation: &Operation) {
        self.proposals.add_report(now, Proposal::Operation(operation.to_json()));
    }

    fn request_proposal(&mut self, now: Instant, request: RequestId, change: Proposal) {
        let is_full = self.proposals.pending.len() >= PENDING_MAX;
        let full = || "too many requests are waiting for a majority of nodes: retry later".to_owned();
        match is_full.then(full).or_else(|| self.refusal_of_changes(now)) {
            Some(why) => self.outcomes.push((request, RequestOutcome::Unavailable(why))),
            None => self.proposals.add(now, change, Some(request)),
        }
    }

    /// Starts a linearizable read of a job for a client.
    pub(crate) fn request_read(&mut self, now: Instant, request: RequestId, job: JobId, kind: ReadKind) {
        // `Finished` is the only state that can never change. Any other state may be out of date, for example after a
        // retry that this node has not applied yet.
        if self.store.job(job).is_some_and(|job| job.state == JobState::Finished) {
            self.outcomes.push((request, RequestOutcome::Readable(job, kind)));
        } else {
            self.start_read(now, request, RequestOutcome::Readable(job, kind));
        }
    }

    /// Starts a linearizable read of the whole store, whose outcome is [`RequestOutcome::CaughtUp`].
    pub(crate) fn request_barrier(&mut self, now: Instant, request: RequestId) {
        self.start_read(now, request, RequestOutcome::CaughtUp);
    }

    fn start_read(&mut self, now: Instant, request: RequestId, outcome: RequestOutcome) {
        if let Some(why) = self.minority_reason(now) {
            self.outcomes.push((request, RequestOutcome::Unavailable(why)));
        } else {
            let id = self.raft.read_index(now);
            self.reads.insert(id, PendingRead { request, outcome, since: now });
        }
    }

    /// Generates an idempotency key for a job that was submitted without one.
    pub(crate) fn new_key(&mut self) -> String {
        format!("{}-{:016x}{:016x}", self.me.name, self.rng.next_u64(), self.rng.next_u64())
    }

    /// All requests that wait for an outcome.
    pub(crate) fn waiting_requests(&self) -> Vec<RequestId> {
        self.reads.values().map(|read| read.request).chain(self.proposals.requests()).collect()
    }

    /// Returns why this node cannot reach a majority, or `None` if it can reach one or may soon be able to.
    pub(crate) fn minority_reason(&self, now: Instant) -> Option<String> {
        let disk = match (self.storage.has_failed, self.storage.is_full) {
            (true, _) => Some("failed"),
            (false, true) => Some("is full"),
            (false, false) => self.raft.is_disk_hung().then_some("hangs"),
        };
        if let Some(problem) = disk {
            return Some(format!("the disk of {} {problem}: send the request to another node", self.me.name));
        }
        let since = self.leaderless_since.filter(|since| now.since(*since) >= LEADERLESS_MAX)?;
        if let Some(reason) = self.joining_reason(now) {
            return Some(reason);
        }
        let alive = 1 + self.alive_voters(now).count();
        let nodes = self.member_list().joined().count();
        Some(format!(
            "no leader for {} ms: {} can reach {alive} of {nodes} nodes, and a majority is {}",
            now.since(since).as_millis(),
            self.me.name,
            nodes / 2 + 1,
        ))
    }

    /// Returns why this node cannot store a client's change.
    pub(crate) fn refusal_of_changes(&self, now: Instant) -> Option<String> {
        let is_full =
            || format!("the disk of {} is full: jobs still run, but changes are refused", self.me.name);
        self.minority_reason(now).or_else(|| self.storage.is_deferring().then(is_full))
    }

    /// Returns why this node cannot serve requests right now.
    pub(crate) fn unavailable_reason(&self, now: Instant) -> Option<String> {
        let no_leader = || "there is no leader at this moment".to_owned();
        self.incomplete_reason(now)
            .or_else(|| self.refusal_of_changes(now))
            .or_else(|| self.raft.leader().is_none().then(no_leader))
    }

    pub(super) fn refuse_expired_requests(&mut self, now: Instant) {
        let (why, timeout) = match self.minority_reason(now) {
            Some(why) => (why, Duration::ZERO),
            None => (
                "a majority of nodes did not commit the request in time, but may still do so: retry with the same Idempotency-Key"
                    .to_owned(),
                REQUEST_TIMEOUT,
            ),
        };
        let reads = self.reads.extract_if(.., |_, read| now.since(read.since) >= timeout);
        let changes = self.proposals.take_expired(now, timeout).into_iter();
        for request in changes.chain(reads.map(|(_, read)| read.request)) {
            self.outcomes.push((request, RequestOutcome::Unavailable(why.clone())));
        }
    }
}
