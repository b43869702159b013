//! Requests about existing tasks: status, result, cancellation and retry. The core that owns the task answers.

use super::broadcast_query::Topic;
use super::responses::{self, DISK_FULL, TaskView, refusal};
use super::routes::Endpoint;
use super::{Api, Reader, arguments, requests, validation};
use crate::dispatch::Dispatcher;
use crate::message::{Cancellation, Cx, Message, Requester, Response, TaskRequest};
use crate::persistence::{AfterCommit, Store};
use crate::tasks::{StateName, TaskState};
use crate::uuid::Uuid;
use core::time::Duration;
use machine::CoreId;
use web::Request;

/// The maximum number of tasks in one cancellation request.
pub(super) const CANCEL_MAX: usize = 10_000;

/// The maximum number of tasks in one cancellation message to the core that owns them. Messages are kept small because
/// the owner may have to send a further message for each task that it cancels.
const CANCEL_STEP: usize = 1000;

impl Api {
    /// Passes a client's request on to the core that owns the task.
    pub(super) fn task_request(
        &mut self,
        request: &Request<'_, Endpoint>,
        wanted: TaskRequest,
        dispatcher: &mut Dispatcher,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let id = validation::path_id(&request.parameters.get("id"), "task_id")?;
        let requester = Requester { is_raw: requests::is_raw(request), ..Requester::new(request.id, cx) };
        let owner = dispatcher.store.ownership.owner(id);
        if owner == cx.core() {
            self.on_task_request(requester, wanted, id, dispatcher, cx);
        } else {
            cx.send_to_core(owner, Message::TaskRequest { requester, request: wanted, task: id.0 });
        }
        Ok(())
    }

    /// Answers a request about a task that this core owns.
    pub(crate) fn on_task_request(
        &mut self,
        requester: Requester,
        wanted: TaskRequest,
        id: Uuid,
        dispatcher: &mut Dispatcher,
        cx: &mut impl Cx,
    ) {
        let compatibility = &self.config.compatibility;
        let Some((task, state)) = dispatcher.store.tasks.find(id) else {
            return self.respond(requester, responses::unknown_task(compatibility, id), cx);
        };
        let response = match wanted {
            TaskRequest::Status => {
                let missing = dispatcher.missing_worker().or_else(|| dispatcher.store.missing_kind(task));
                let view = TaskView::new(task, state, &dispatcher.store, cx.clocks());
                let missing = missing.or_else(|| dispatcher.store.missing_permit(task));
                let inputs = dispatcher.store.tasks.inputs.waiting_for(id);
                let waiting_for: Vec<Uuid> = inputs.take(responses::LISTED_INPUTS_MAX).collect();
                responses::status(compatibility, &view, &waiting_for, missing)
            }
            TaskRequest::Result(wait_ms) => {
                return self.respond_or_wait(id, requester, wait_ms, &mut dispatcher.store, cx);
            }
            TaskRequest::Output(query) => return self.respond_output(id, (requester, query), dispatcher, cx),
            TaskRequest::Arguments => arguments::response(state.name(), &task.call.payload),
            TaskRequest::Payload => arguments::payload(state.result().is_none().then_some(&task.call)),
            TaskRequest::Retry => {
                let inputs = task.call.inputs().to_vec();
                return self.on_retry(requester, id, inputs, &mut dispatcher.store, cx);
            }
            TaskRequest::Cancel if dispatcher.cancel_task(id, cx) => {
                let then = AfterCommit::Respond(requester, responses::changed(id, "FAILED"));
                return dispatcher.store.log.after_all(then);
            }
            TaskRequest::Cancel => responses::already_ended(),
        };
        self.respond(requester, response, cx);
    }

    /// Checks that this core still has the results of its tasks among the `unchecked` inputs, and passes the request on. Once all inputs
    /// are checked, the owner of the task retries it.
    pub(crate) fn on_retry(
        &mut self,
        requester: Requester,
        id: Uuid,
        unchecked: Vec<Uuid>,
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        let (own, others): (Vec<Uuid>, Vec<Uuid>) =
            unchecked.into_iter().partition(|input| store.ownership.owner(*input) == cx.core());
        let has_inputs = own.into_iter().all(|input| {
            store.tasks.find(input).is_some_and(|(_, state)| state.name() == StateName::Completed)
        });
        let next = store.ownership.owner(others.first().copied().unwrap_or(id));
        if has_inputs && next != cx.core() {
            let unchecked = others.iter().map(|input| input.0).collect();
            return cx.send_to_core(next, Message::Retry { requester, task: id.0, unchecked });
        }
        let then = AfterCommit::Respond(requester, responses::changed(id, "QUEUED"));
        if !(has_inputs && store.retry(id, then, cx)) {
            self.respond(requester, responses::not_retriable(), cx);
        }
    }

    /// Handles `POST /cancel`, `/cancel/queued` and `/revoke`.
    pub(super) fn cancel_tasks(
        &mut self,
        request: &Request<'_, Endpoint>,
        cancellation: Cancellation,
        store: &Store,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let (tasks, _) = validation::task_ids(&request.body, CANCEL_MAX)?;
        let steps: Vec<(CoreId, Vec<u128>)> = store
            .ownership
            .by_owner(tasks)
            .iter()
            .flat_map(|(owner, tasks)| tasks.chunks(CANCEL_STEP).map(move |step| (*owner, step.to_vec())))
            .collect();
        let topic = if cancellation == Cancellation::All { Topic::Cancelled } else { Topic::CancelledQueued };
        let number = self.begin_query(request.id, topic, steps.len().max(1) as u16);
        if steps.is_empty() {
            self.on_query_part(number, 0, "", store, cx);
        }
        for (owner, tasks) in steps {
            cx.send_to_core(owner, Message::CancelTasks { number, cancellation, tasks });
        }
        Ok(())
    }

    /// Cancels tasks that this core owns, and reports the outcome to the core that received the request.
    pub(crate) fn on_cancel_tasks(
        &self,
        (core, query): (CoreId, u64),
        tasks: impl Iterator<Item = Uuid>,
        cancellation: Cancellation,
        dispatcher: &mut Dispatcher,
        cx: &mut impl Cx,
    ) {
        let mut cancelled = Vec::new();
        for id in tasks {
            let is_cancelled = match cancellation {
                Cancellation::Queued if dispatcher.store.tasks.is_dispatched(id) => false,
                Cancellation::All | Cancellation::Queued => dispatcher.cancel_task(id, cx),
                Cancellation::Revoke => dispatcher.store.revoke(id, cx),
            };
            if is_cancelled {
                cancelled.push(format!("\"{id}\""));
            }
        }
        let count = cancelled.len() as u64;
        let ids = if cancellation == Cancellation::All { String::new() } else { cancelled.join(",") };
        dispatcher.store.log.after_all(AfterCommit::Changed { core, query, count, ids });
    }

    /// Responds with a task's result, or lets the client wait up to `wait_ms` for it.
    pub(super) fn respond_or_wait(
        &mut self,
        id: Uuid,
        requester: Requester,
        wait_ms: u64,
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        if wait_ms > 0 && store.is_stalled(id) {
            return self.respond(requester, refusal(503, DISK_FULL), cx);
        }
        let has_ended = matches!(store.tasks.find(id), Some((_, TaskState::Ended(_))) | None);
        if wait_ms == 0 || has_ended || self.answer_by.is_some() {
            self.respond_result(id, requester, store, cx);
        } else {
            self.waiters.add(id, requester, cx.now() + Duration::from_millis(wait_ms));
        }
    }

    /// Responds with the result of a task, or with only its status if the task has not ended.
    pub(super) fn respond_result(
        &mut self,
        id: Uuid,
        requester: Requester,
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        let value = match store.result_value(id) {
            Ok(Ok(value)) => value,
            Ok(Err(why)) => return self.respond(requester, refusal(500, &why), cx),
            Err(data) => return self.readers.entry(data).or_default().push(Reader::Result(id, requester)),
        };
        let compatibility = &self.config.compatibility;
        let response = match store.tasks.find(id) {
            Some((_, state)) => responses::result(compatibility, id, state, &value, requester.is_raw),
            None => responses::unknown_task(compatibility, id),
        };
        store.tasks.set_fetched(id);
        self.respond(requester, response, cx);
    }
}
