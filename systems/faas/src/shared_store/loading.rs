//! Fetches the function, the inputs and the large data of each task that this core has claimed from the shared store. The task is then lent
//! to the dispatcher, which assigns it to a worker. A task's inputs are results of other tasks.

use super::attempts::Attempts;
use super::records::{read_call, read_function, read_result};
use super::script::{Operation, Reply, STEP};
use super::session::{Session, Ticket, Unavailable};
use super::transfers::{Transferred, Transfers};
use crate::data::DataId;
use crate::dispatch::{Dispatcher, LeaseEvent};
use crate::functions::Functions;
use crate::message::Rank;
use crate::persistence::Store;
use crate::tasks::{Attempt, Call, LeasedTask, Outcome, Owner, TaskInput};
use crate::uuid::Uuid;
use machine::{Blob, Context, Instant};
use std::collections::{BTreeMap, BTreeSet};

/// The limits of a core's cache of functions. A function is never evicted while the core holds one of its tasks, even if the cache exceeds
/// these limits.
const FUNCTIONS_MAX: usize = 256;
const FUNCTION_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Something that a task needs from the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Function(Uuid),
    Inputs(Attempt),
    Data(DataId),
}

#[derive(Debug)]
struct Claimed {
    attempt: Attempt,
    retried: u16,
    call: Call,
    values: Vec<TaskInput>,
    /// The large data that the call or its inputs refer to. An ID is removed once its data has been found in the cache.
    data: Vec<DataId>,
}

impl Claimed {
    fn next_part(&mut self, cache: &Store) -> Option<Part> {
        if cache.functions.get(self.call.function).is_none() {
            return Some(Part::Function(self.call.function));
        }
        if self.values.len() < self.call.inputs().len() {
            return Some(Part::Inputs(self.attempt));
        }
        while self.data.pop_if(|id| cache.data.has(id)).is_some() {}
        self.data.last().copied().map(Part::Data)
    }
}

#[derive(Debug, Default)]
pub(super) struct Loader {
    tasks: Vec<Claimed>,
    requests: BTreeMap<Ticket, Part>,
}

impl Loader {
    pub(super) fn len(&self) -> usize {
        self.tasks.len()
    }

    pub(super) fn awaits(&self, ticket: Ticket) -> bool {
        self.requests.contains_key(&ticket)
    }

    pub(super) fn add(
        &mut self,
        attempt: Attempt,
        retried: u16,
        record: &Blob,
        attempts: &mut Attempts,
        dispatcher: &mut Dispatcher,
    ) {
        let call = read_call(record).ok();
        attempts.hold(attempt, call.as_ref().map(|call| call.function));
        let Some(call) = call else { return dispatcher.shared_events.push(lost(attempt)) };
        attempts.pin(attempt, &call.data, &mut dispatcher.store);
        self.tasks.push(Claimed { attempt, retried, data: call.data.to_vec(), call, values: Vec::new() });
    }

    /// Lends each fully loaded task to the dispatcher. For every other task, requests the next missing [`Part`]. The tasks of
    /// applications are lent in the order in which they were claimed.
    pub(super) fn proceed(
        &mut self,
        attempts: &Attempts,
        transfers: &mut Transfers,
        session: &mut Session,
        dispatcher: &mut Dispatcher,
    ) {
        let mut requested: BTreeSet<Part> = self.requests.values().copied().collect();
        let mut is_ordered_waiting = false;
        for mut task in
            core::mem::take(&mut self.tasks).into_iter().filter(|task| attempts.holds(task.attempt))
        {
            let Some(part) = task.next_part(&dispatcher.store) else {
                if is_ordered_waiting && task.call.is_ordered() {
                    self.tasks.push(task);
                    continue;
                }
                // A worker may have resumed the same attempt in the meantime.
                if dispatcher.workers().any(|(worker, _)| worker.has(task.attempt)) {
                    continue;
                }
                let call = task.call.with_values(task.values);
                let rank = Rank::of_priority(call.options.priority);
                dispatcher.borrow(LeasedTask {
                    attempt: task.attempt,
                    owner: Owner::SharedStore,
                    rank,
                    call,
                    retried: task.retried,
                });
                continue;
            };
            is_ordered_waiting |= task.call.is_ordered();
            let is_arriving = matches!(part, Part::Data(id) if dispatcher.store.data.awaits_any(&[id]));
            if !is_arriving && requested.insert(part) {
                let inputs = task.call.inputs()[task.values.len()..].iter().take(STEP);
                let ticket = match part {
                    Part::Function(id) => session.run(Operation::new("code").text(id)),
                    Part::Inputs(_) => session.run(Operation::new("inputs").joined(inputs)),
                    Part::Data(id) => transfers.download(id, session),
                };
                self.requests.insert(ticket, part);
            }
            self.tasks.push(task);
        }
    }

    pub(super) fn on_answer(
        &mut self,
        (ticket, answer): (Ticket, Result<Reply, Unavailable>),
        attempts: &mut Attempts,
        dispatcher: &mut Dispatcher,
        now: Instant,
    ) {
        let Some(part) = self.requests.remove(&ticket) else { return };
        let Ok(mut reply) = answer else { return self.give_up(part, LeaseEvent::Returned, dispatcher) };
        let cache = &mut dispatcher.store;
        let loaded = if let Part::Function(id) = part {
            trim_functions(&mut cache.functions, &attempts.functions());
            read_function(&reply.bytes().into(), now).map(|function| cache.functions.add(id, function))
        } else {
            let Some(task) = self.tasks.iter_mut().find(|task| part == Part::Inputs(task.attempt)) else {
                return;
            };
            reply.each(Reply::bytes).try_for_each(|record| {
                let (result, _) = read_result(&record.into(), Outcome::Completed)?;
                attempts.pin(task.attempt, &result.data, cache);
                task.data.extend_from_slice(&result.data);
                task.values.push(TaskInput { value: result.value, data: result.data });
                Ok(())
            })
        };
        if loaded.is_err() {
            self.give_up(part, lost, dispatcher);
        }
    }

    pub(super) fn on_download(
        &mut self,
        ticket: Ticket,
        outcome: Transferred,
        dispatcher: &mut Dispatcher,
        cx: &mut impl Context,
    ) {
        let Some(part @ Part::Data(id)) = self.requests.remove(&ticket) else { return };
        match outcome {
            Transferred::Downloaded(bytes) => dispatcher.store.add_data(id, bytes, cx),
            Transferred::Missing => self.give_up(part, lost, dispatcher),
            _ => self.give_up(part, LeaseEvent::Returned, dispatcher),
        }
    }

    /// Ends the attempts that are waiting for `part`.
    fn give_up(&mut self, part: Part, event: fn(Attempt) -> LeaseEvent, dispatcher: &mut Dispatcher) {
        let tasks = self.tasks.extract_if(.., |task| task.next_part(&dispatcher.store) == Some(part));
        dispatcher.shared_events.extend(tasks.map(|task| event(task.attempt)));
    }
}

fn lost(attempt: Attempt) -> LeaseEvent {
    let reason = "the store no longer had the task's function or arguments; check its maxmemory-policy";
    LeaseEvent::Lost(attempt, reason.to_owned())
}

/// Evicts the least recently used functions until the cache is within its limits. Functions in `needed` are never evicted.
fn trim_functions(functions: &mut Functions, needed: &BTreeSet<Uuid>) {
    let mut by_age: Vec<_> =
        functions.iter().map(|(id, function)| (function.used, id, function.code.len())).collect();
    by_age.sort_unstable();
    let mut bytes = 0;
    for (index, (_, id, length)) in by_age.into_iter().rev().enumerate() {
        bytes += length;
        if (index >= FUNCTIONS_MAX || bytes > FUNCTION_BYTES_MAX) && !needed.contains(&id) {
            functions.remove(id);
        }
    }
}
