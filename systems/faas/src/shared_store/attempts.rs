//! The attempts that this core holds, and the reports about them that the store has not confirmed yet.
//!
//! A report is repeated until the store confirms it, so results survive an outage. Reports are sent in an *exchange*, the same request that
//! claims new tasks. An exchange claims tasks only if it includes all pending reports. The number of pending reports is therefore bounded
//! by the workers' capacity.

use super::script::{Operation, Reply, STEP};
use super::session::{Session, Ticket};
use super::transfers::Transfers;
use crate::config::Config;
use crate::data::DataId;
use crate::dispatch::{Dispatcher, LeaseEvent};
use crate::functions::requested_payload;
use crate::message::Cx;
use crate::persistence::Store;
use crate::pickle::ErrorClass;
use crate::tasks::{Attempt, AttemptResult, Outcome, TaskOutput, given_up};
use crate::uuid::Uuid;
use machine::Instant;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// No more reports are added to an exchange once the result values and output in that exchange reach this many bytes.
const BATCH_BYTES: usize = 4 * 1024 * 1024;

/// Live output is dropped while this many reports are waiting.
const OUTPUT_BACKLOG_MAX: usize = 1000;

/// See `lua/attempts.lua` for the effect of each report.
#[derive(Debug)]
enum Report {
    Event(LeaseEvent),
    Kept,
}

/// The function and the large data that an attempt needs from this core's cache.
#[derive(Debug, Default)]
struct Held {
    function: Option<Uuid>,
    data: Vec<DataId>,
    /// Whether the store counts the attempt as running, as opposed to prefetched.
    is_running: bool,
}

#[derive(Debug, Default)]
pub(super) struct Attempts {
    held: BTreeMap<Attempt, Held>,
    reports: VecDeque<(Attempt, Report)>,
    /// The number of reports at the front of `reports` that the latest exchange included.
    sent: usize,
    /// The results whose data is being uploaded, each with the index in `AttemptResult::data` of the item that is being uploaded.
    uploads: BTreeMap<Ticket, (AttemptResult, usize)>,
}

impl Attempts {
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty() && self.reports.is_empty() && self.uploads.is_empty()
    }

    pub(super) fn has_reports(&self) -> bool {
        !self.reports.is_empty()
    }

    pub(super) fn uploads(&self) -> usize {
        self.uploads.len()
    }

    pub(super) fn holds(&self, attempt: Attempt) -> bool {
        self.held.contains_key(&attempt)
    }

    pub(super) fn functions(&self) -> BTreeSet<Uuid> {
        self.held.values().filter_map(|held| held.function).collect()
    }

    pub(super) fn hold(&mut self, attempt: Attempt, function: Option<Uuid>) {
        self.held.entry(attempt).or_default().function = function;
    }

    /// Records that the store counts the attempt as running. Returns `false` if that was known, or if the attempt is not held.
    pub(super) fn mark_running(&mut self, attempt: Attempt) -> bool {
        self.held.get_mut(&attempt).is_some_and(|held| !core::mem::replace(&mut held.is_running, true))
    }

    /// Keeps data in the cache for as long as the attempt is held.
    pub(super) fn pin(&mut self, attempt: Attempt, data: &[DataId], cache: &mut Store) {
        if let Some(held) = self.held.get_mut(&attempt) {
            held.data.extend_from_slice(data);
            cache.tasks.data_uses.add(data);
        }
    }

    /// Stops holding the attempt and unpins its data. Returns whether the attempt was held.
    fn release(&mut self, attempt: Attempt, cache: &mut Store, now: Instant) -> bool {
        let Some(held) = self.held.remove(&attempt) else { return false };
        cache.tasks.data_uses.remove(&held.data);
        if let Some(function) = held.function {
            cache.functions.mark_used(function, now);
        }
        true
    }

    /// Queues the report of an event, unless the store has taken the attempt away from this core.
    pub(super) fn report(&mut self, event: LeaseEvent, dispatcher: &mut Dispatcher, now: Instant) {
        let cache = &mut dispatcher.store;
        let (attempt, is_wanted) = match &event {
            LeaseEvent::Resume(attempt) => {
                self.held.entry(*attempt).or_default();
                (*attempt, true)
            }
            LeaseEvent::Started(attempt) => (*attempt, self.mark_running(*attempt)),
            LeaseEvent::Output(piece) => (piece.attempt, self.reports.len() < OUTPUT_BACKLOG_MAX),
            LeaseEvent::Result(result) => {
                if !self.release(result.attempt, cache, now) {
                    return dispatcher.acknowledge(result.attempt);
                }
                cache.tasks.data_uses.add(&result.data);
                (result.attempt, true)
            }
            LeaseEvent::Lost(attempt, _)
            | LeaseEvent::Returned(attempt)
            | LeaseEvent::Abandoned(attempt)
            | LeaseEvent::Detached(attempt) => (*attempt, self.release(*attempt, cache, now)),
        };
        if is_wanted {
            self.reports.push_back((attempt, Report::Event(event)));
        }
    }

    /// Withdraws each `Resume` request whose worker disconnected from this core while the store was unreachable. The worker may have moved
    /// to another service since. Sending the request would then take the attempt away from that service.
    pub(super) fn drop_stale_resumes(&mut self, dispatcher: &mut Dispatcher, now: Instant) {
        self.sent = 0;
        for (attempt, report) in core::mem::take(&mut self.reports) {
            if matches!(report, Report::Event(LeaseEvent::Resume(_))) && !dispatcher.is_resuming(attempt) {
                // The store may have granted the request just before the outage, so report that the worker has left.
                self.report(LeaseEvent::Detached(attempt), dispatcher, now);
            } else {
                self.reports.push_back((attempt, report));
            }
        }
    }

    /// For each attempt that this core holds for one of `tasks`, queues a report that asks the store whether the attempt is still this
    /// core's.
    pub(super) fn verify(&mut self, tasks: impl IntoIterator<Item = Uuid>) {
        for task in tasks {
            let held = self.held.range(Attempt { task, number: 0 }..=Attempt { task, number: u32::MAX });
            self.reports.extend(held.map(|(attempt, _)| (*attempt, Report::Kept)));
        }
    }

    /// Compares the attempts that this core holds with `stored`, the attempts that the store has recorded for this core. Queues a report
    /// for each difference.
    pub(super) fn reconcile(&mut self, mut stored: BTreeSet<Attempt>) {
        let unknown = self.held.keys().filter(|attempt| !stored.remove(attempt));
        self.reports.extend(unknown.map(|attempt| (*attempt, Report::Kept)));
        let uploading = self.uploads.values().map(|(result, _)| &result.attempt);
        for attempt in self.reports.iter().map(|(attempt, _)| attempt).chain(uploading) {
            stored.remove(attempt);
        }
        self.reports.extend(
            stored.into_iter().map(|attempt| (attempt, Report::Event(LeaseEvent::Abandoned(attempt)))),
        );
    }

    /// Selects the reports of the next exchange. Returns whether all reports fit into it.
    pub(super) fn begin_batch(&mut self) -> bool {
        let mut bytes = 0;
        let batch = self.reports.iter().take(STEP).take_while(|(_, report)| {
            let fits = bytes < BATCH_BYTES;
            bytes += match report {
                Report::Event(LeaseEvent::Result(result)) => {
                    let TaskOutput { output, traceback, error } = &result.output;
                    // Each data ID is sent once as bytes and once as hexadecimal text, which is twice as long.
                    let data = 3 * size_of_val(&*result.data);
                    result.value.len() + output.len() + traceback.len() + error.len() + data
                }
                Report::Event(LeaseEvent::Output(piece)) => piece.text.len(),
                _ => 0,
            };
            fits
        });
        self.sent = batch.count();
        self.sent == self.reports.len()
    }

    /// Returns the tasks whose results the latest exchange included.
    pub(super) fn ending(&self) -> Vec<Uuid> {
        let batch = self.reports.range(..self.sent);
        let results = batch.filter(|(_, report)| matches!(report, Report::Event(LeaseEvent::Result(_))));
        results.map(|(attempt, _)| attempt.task).collect()
    }

    pub(super) fn write_batch(&self, operation: Operation, config: &Config) -> Operation {
        let batch = self.reports.range(..self.sent);
        let operation = operation.joined(batch.clone().map(|(attempt, _)| attempt.task));
        batch.fold(operation, |operation, (attempt, report)| {
            let begin = |kind: &str| operation.bytes(kind).text(attempt.number);
            match report {
                Report::Event(LeaseEvent::Result(result)) if result.outcome == Outcome::Completed => {
                    begin("result").bytes("completed").result(result)
                }
                Report::Event(LeaseEvent::Result(result)) => {
                    let payload = requested_payload(&result.classes, &result.value).unwrap_or_default();
                    begin("result").bytes("failed").result(result).text(&result.classes).bytes(payload)
                }
                Report::Event(LeaseEvent::Lost(_, reason)) => {
                    let limit = config.limits.retries.attempts_max;
                    begin("lost")
                        .failure(ErrorClass::ProcessEnded, &given_up(limit, limit, reason), config)
                        .text(reason)
                }
                Report::Event(LeaseEvent::Output(piece)) => {
                    begin("output").text(piece.offset).bytes(&piece.text)
                }
                Report::Event(LeaseEvent::Started(_)) => begin("started"),
                Report::Event(LeaseEvent::Returned(_)) => begin("returned"),
                Report::Event(LeaseEvent::Detached(_)) => begin("detached"),
                Report::Event(LeaseEvent::Resume(_)) => begin("resumed"),
                Report::Kept => begin("kept"),
                Report::Event(LeaseEvent::Abandoned(_)) => begin("abandoned"),
            }
        })
    }

    /// Removes the reports of the latest exchange from the queue. `refused` lists the indexes of the reports that the store refused.
    /// Returns the refused results, whose data must be uploaded before they are reported again.
    pub(super) fn confirm_batch(
        &mut self,
        refused: Reply,
        dispatcher: &mut Dispatcher,
        cx: &mut impl Cx,
    ) -> Vec<AttemptResult> {
        let refused: BTreeSet<u64> = refused.each(Reply::number).collect();
        let batch: Vec<_> = self.reports.drain(..core::mem::take(&mut self.sent)).collect();
        let mut lacking_data = Vec::new();
        for (index, (attempt, report)) in (0..).zip(batch) {
            let is_refused = refused.contains(&index);
            let was_held = is_refused && self.release(attempt, &mut dispatcher.store, cx.now());
            match report {
                Report::Event(LeaseEvent::Result(result)) if is_refused => lacking_data.push(result),
                Report::Event(LeaseEvent::Result(result)) => discard(&result, dispatcher),
                Report::Event(LeaseEvent::Resume(_)) => dispatcher.on_resume_answer(attempt, !is_refused, cx),
                Report::Kept if was_held => dispatcher.cancel_attempt(attempt, cx),
                Report::Event(_) | Report::Kept => {}
            }
        }
        lacking_data
    }

    /// Starts to upload item `index` of the result's data. If `index` is past the last item, queues the result's report again instead.
    pub(super) fn upload(
        &mut self,
        (result, index): (AttemptResult, usize),
        transfers: &mut Transfers,
        session: &mut Session,
        dispatcher: &mut Dispatcher,
    ) {
        let attempt = result.attempt;
        let Some(id) = result.data.get(index) else {
            return self.reports.push_back((attempt, Report::Event(LeaseEvent::Result(result))));
        };
        if let Some(bytes) = dispatcher.store.data.get(id) {
            self.uploads.insert(transfers.upload(*id, bytes, true, session), (result, index));
        } else {
            discard(&result, dispatcher);
            let event = LeaseEvent::Lost(attempt, "a part of the result was lost".to_owned());
            self.reports.push_back((attempt, Report::Event(event)));
        }
    }

    /// If the ticket belongs to the upload of a result, returns that result and the index of the next data item to upload. A failed upload
    /// needs no handling: the store refuses the result again, which restarts the uploads.
    pub(super) fn end_upload(&mut self, ticket: Ticket) -> Option<(AttemptResult, usize)> {
        self.uploads.remove(&ticket).map(|(result, index)| (result, index + 1))
    }
}

/// Lets the cache and the worker drop their copies of a result.
fn discard(result: &AttemptResult, dispatcher: &mut Dispatcher) {
    dispatcher.store.tasks.data_uses.remove(&result.data);
    dispatcher.acknowledge(result.attempt);
}
