//! Linearizable reads with Raft's read index (Ongaro's thesis, section 6.4).
//!
//! The leader confirms its leadership with a majority and then returns its commit index. Once the local node has
//! applied all entries up to that index, the local state may be read. Only one read index request is in flight at a
//! time. Reads that arrive in the meantime share the next request.

use crate::group::ReadId;
use machine::Instant;
use std::collections::VecDeque;

#[derive(Debug)]
pub(crate) struct Reads {
    next_read: u64,
    next_context: u64,
    waiting: Vec<ReadId>,
    in_flight: Option<Request>,
    /// Batches of reads that the leader has confirmed. Each batch is stored with the log index that must be applied
    /// before its reads are served.
    confirmed: VecDeque<(u64, Vec<ReadId>)>,
}

#[derive(Debug)]
struct Request {
    context: u64,
    reads: Vec<ReadId>,
    /// The leader that the request was sent to. If the leader changes, the request is repeated.
    leader: LeaderView,
    /// The time at which the request is repeated.
    retry_at: Instant,
}

/// The leader's member ID, its term, and whether it can answer a read index request. A new leader cannot answer until it has committed an
/// entry.
pub(crate) type LeaderView = (u64, u64, bool);

impl Reads {
    /// Creates the state with no pending reads. Each read index request is identified by a number, called its context.
    /// Contexts must differ across nodes and restarts, so `first_context` should be random.
    pub(crate) fn new(first_context: u64) -> Self {
        Self {
            next_read: 1,
            next_context: first_context,
            waiting: Vec::new(),
            in_flight: None,
            confirmed: VecDeque::new(),
        }
    }

    pub(crate) fn begin(&mut self) -> ReadId {
        let id = ReadId(self.next_read);
        self.next_read += 1;
        self.waiting.push(id);
        id
    }

    /// Returns the context of a read index request if one must be sent now.
    pub(crate) fn next_request(
        &mut self,
        now: Instant,
        retry_at: Instant,
        leader: LeaderView,
    ) -> Option<u64> {
        match &mut self.in_flight {
            Some(in_flight) if in_flight.leader == leader && in_flight.retry_at > now => return None,
            Some(in_flight) => {
                // Retry with a new context. A late response to the old request is then ignored, and its reads wait for
                // the response to the new request.
                in_flight.reads.append(&mut self.waiting);
                (in_flight.context, in_flight.leader, in_flight.retry_at) =
                    (self.next_context, leader, retry_at);
            }
            None if self.waiting.is_empty() => return None,
            None => {
                let reads = core::mem::take(&mut self.waiting);
                self.in_flight = Some(Request { context: self.next_context, reads, leader, retry_at });
            }
        }
        self.next_context = self.next_context.wrapping_add(1);
        Some(self.next_context.wrapping_sub(1))
    }

    /// Records the leader's response to a request.
    pub(crate) fn on_response(&mut self, context: u64, index: u64) {
        if let Some(in_flight) = self.in_flight.take_if(|in_flight| in_flight.context == context) {
            self.confirmed.push_back((index, in_flight.reads));
        }
    }

    /// Removes and returns the reads that may be served. `applied` is the index of the last applied entry.
    pub(crate) fn ready(&mut self, applied: u64) -> Vec<ReadId> {
        let mut ready = Vec::new();
        while let Some((_, reads)) = self.confirmed.pop_front_if(|(index, _)| *index <= applied) {
            ready.extend(reads);
        }
        ready
    }

    pub(crate) fn next_wake(&self) -> Option<Instant> {
        self.in_flight.as_ref().map(|in_flight| in_flight.retry_at)
    }
}
