//! Acknowledges a remote worker's results once they are durable. The worker keeps each result until then, so that it can resend the result
//! if the service crashes.
//!
//! A result is logged by the core that owns its task. The worker's core therefore sends that owner a `ConfirmResults` message, which the
//! owner answers once the results are durable. Messages between two cores arrive in order, so one `ConfirmResults` covers all results that
//! were delivered to the owner before it.

use super::Dispatcher;
use super::protocol::write_reports_ack;
use crate::message::{Cx, DispatchMessage, Message};
use crate::tasks::Attempt;
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{ConnId, Context, CoreId, Instant};
use std::collections::{BTreeMap, VecDeque};

/// How long this core collects results before it sends `ConfirmResults`. The delay does not affect clients.
const CONFIRM_DELAY: Duration = Duration::from_millis(10);

/// A worker gets no tasks while it keeps more than this many bytes of unacknowledged results.
const UNACKED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Each result counts as at least this many bytes, which limits a worker to 65,536 unacknowledged results.
const RESULT_BYTES_MIN: usize = 4096;

/// The results that one worker must keep, because this core has not acknowledged them yet.
#[derive(Debug, Default)]
pub(super) struct UnackedResults {
    sizes: BTreeMap<Attempt, usize>,
    bytes: usize,
    /// The number of bytes that have arrived in DATA frames since the last result. They count towards the size of the next result.
    pub data_bytes: usize,
    /// The acknowledgements to send at the end of this event.
    due: Vec<(Uuid, u32)>,
}

impl UnackedResults {
    pub(super) fn add(&mut self, attempt: Attempt, bytes: usize) {
        let size = RESULT_BYTES_MIN.max(bytes + core::mem::take(&mut self.data_bytes));
        self.bytes += size;
        self.bytes -= self.sizes.insert(attempt, size).unwrap_or(0);
    }

    /// Schedules the acknowledgement of a worker's report on a task, after the report has been handled. If the report has a result that
    /// must first become durable, does nothing, because `acknowledge` is called later.
    pub(super) fn on_report(&mut self, attempt: Attempt) {
        if !self.sizes.contains_key(&attempt) {
            self.due.push((attempt.task, attempt.number));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sizes.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes > UNACKED_BYTES_MAX
    }

    fn acknowledge(&mut self, attempt: Attempt) {
        if let Some(size) = self.sizes.remove(&attempt) {
            self.bytes -= size;
            self.due.push((attempt.task, attempt.number));
        }
    }
}

type Results = Vec<(ConnId, Attempt)>;

/// The results that this core has delivered to each owner, and that are not known to be durable.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    unrequested: BTreeMap<CoreId, Results>,
    /// The results whose confirmation has been requested. There is one list for each unanswered `ConfirmResults`, oldest first.
    requested: BTreeMap<CoreId, VecDeque<Results>>,
    request_at: Option<Instant>,
}

impl Confirmations {
    pub(super) fn add(&mut self, owner: CoreId, conn: ConnId, attempt: Attempt, now: Instant) {
        self.unrequested.entry(owner).or_default().push((conn, attempt));
        self.request_at.get_or_insert(now + CONFIRM_DELAY);
    }

    /// Requests the confirmations that are due. Returns when to call this again.
    pub(super) fn poll(&mut self, cx: &mut impl Cx) -> Option<Instant> {
        if self.request_at.take_if(|at| *at <= cx.now()).is_some() {
            for (owner, results) in core::mem::take(&mut self.unrequested) {
                self.requested.entry(owner).or_default().push_back(results);
                cx.send_to_core(owner, Message::Dispatch(DispatchMessage::ConfirmResults));
            }
        }
        self.request_at
    }
}

impl Dispatcher {
    /// Lets the worker forget a result that the shared store has committed or rejected.
    pub(crate) fn acknowledge(&mut self, attempt: Attempt) {
        self.workers.values_mut().for_each(|worker| worker.unacked.acknowledge(attempt));
    }

    pub(super) fn on_results_stored(&mut self, owner: CoreId) {
        let results = self.confirmations.requested.get_mut(&owner).and_then(VecDeque::pop_front);
        for (conn, attempt) in results.into_iter().flatten() {
            if let Some(worker) = self.workers.get_mut(&conn) {
                worker.unacked.acknowledge(attempt);
            }
        }
    }

    pub(super) fn send_acknowledgements(&mut self, cx: &mut impl Context) {
        for worker in self.workers.values_mut().filter(|worker| !worker.unacked.due.is_empty()) {
            self.scratch.clear();
            write_reports_ack(&mut self.scratch, &worker.unacked.due);
            worker.unacked.due.clear();
            cx.write(worker.conn, &self.scratch);
        }
    }
}
