//! `POST /results`: fetches the results of many tasks, which may belong to different cores.
//!
//! The core that received the request sends a *question* to every core that owns one of the tasks. Each owner replies
//! immediately with the results that it has. If an owner has no results, it keeps the question and replies again when
//! the first of its tasks ends. Once the client has its response, all owners are notified. Each owner then drops the question. If the
//! response included that owner's results, the owner also marks them as fetched.

use super::responses::{self, DISK_FULL, refusal};
use super::routes::Endpoint;
use super::{Api, Reader, validation};
use crate::message::{Cx, Message, Response, pack};
use crate::persistence::Store;
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{Blob, CoreId, Instant, Peer, TimerId, Timers};
use std::collections::{BTreeMap, BTreeSet};
use web::{Request, RequestId};

/// The maximum number of tasks in one request.
pub(super) const TASKS_MAX: usize = 1000;

/// The longest wait in one request, in seconds. To wait longer, a client repeats the request.
pub(super) const WAIT_MAX_S: f64 = 60.0;

/// No more results are added once a response reaches this many bytes. The next request gets the rest.
const RESPONSE_BYTES: usize = 16 * 1024 * 1024;

/// The maximum number of questions about its own tasks that this core answers in one event.
const ANSWERS_MAX: usize = 1000;

/// The maximum number of timed-out clients that this core responds to in one event. It is lower than `ANSWERS_MAX`,
/// because each response also sends a message to every owner, whereas an answer is a single message.
const RESPONSES_MAX: usize = 16;

/// Identifies a question by the core that received the request and a number assigned by that core.
pub(super) type QuestionId = (CoreId, u64);

#[derive(Debug, Default)]
pub(super) struct Questions {
    /// Questions from this core's clients, by number.
    asked: BTreeMap<u64, Asked>,
    deadlines: Timers,
    last_number: u64,
    /// Questions about this core's tasks.
    received: BTreeMap<QuestionId, Received>,
    /// For each task, the questions that wait for it to end.
    by_task: BTreeMap<Uuid, Vec<QuestionId>>,
    /// Waiting questions that can now be answered.
    answerable: BTreeSet<QuestionId>,
}

impl Questions {
    /// Returns the number of clients that are waiting for results.
    pub(super) fn waiting(&self) -> usize {
        self.asked.len()
    }
}

/// A client's question.
#[derive(Debug)]
struct Asked {
    request: RequestId,
    /// The owners of the tasks.
    owners: Vec<CoreId>,
    /// The number of owners that have not answered yet.
    missing: usize,
    /// Whether the deadline has passed. If so, the response is sent as soon as every owner has answered once.
    is_over: bool,
    /// Whether one of the tasks has ended with a result that cannot be stored because the disk is full.
    is_stalled: bool,
    /// The results received so far. Each part is a comma-separated list of JSON objects, with the core that sent it.
    parts: Vec<(CoreId, Blob)>,
}

/// A question about tasks of this core.
#[derive(Debug)]
struct Received {
    tasks: Vec<Uuid>,
    bytes_max: usize,
    /// The size in bytes above which a completed task is reported without its value.
    inline_max: Option<u64>,
    is_answered: bool,
    /// Tasks whose results were sent.
    sent: Vec<Uuid>,
}

impl Api {
    pub(super) fn many_results(
        &mut self,
        request: &Request<'_, Endpoint>,
        store: &Store,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let (tasks, wait_s, inline_max) = validation::results(&request.body, TASKS_MAX)?;
        if tasks.is_empty() {
            self.respond_here(request.id, 200, b"{\"results\":[]}".to_vec(), cx);
            return Ok(());
        }
        let by_owner = store.ownership.by_owner(tasks);
        let wait_s = if self.answer_by.is_some() { 0.0 } else { wait_s.min(WAIT_MAX_S) };
        let questions = &mut self.questions;
        questions.last_number += 1;
        let number = questions.last_number;
        let asked = Asked {
            request: request.id,
            owners: by_owner.keys().copied().collect(),
            missing: by_owner.len(),
            is_over: false,
            is_stalled: false,
            parts: Vec::new(),
        };
        questions.asked.insert(number, asked);
        questions.deadlines.set(TimerId(number), Some(cx.now() + Duration::from_secs_f64(wait_s)));
        let bytes_max = (RESPONSE_BYTES / by_owner.len()) as u64;
        for (owner, tasks) in by_owner {
            cx.send_to_core(owner, Message::Results { number, bytes_max, inline_max, tasks });
        }
        Ok(())
    }

    /// Handles a question about tasks that this core owns.
    pub(crate) fn on_results(
        &mut self,
        from: CoreId,
        number: u64,
        (tasks, bytes_max, inline_max): (Vec<Uuid>, u64, Option<u64>),
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        let id = (from, number);
        let received = Received {
            tasks,
            bytes_max: bytes_max as usize,
            inline_max,
            is_answered: false,
            sent: Vec::new(),
        };
        self.questions.received.insert(id, received);
        if !self.answer(id, store, cx) {
            cx.send_to_core(from, Message::ResultsPart { number, is_stalled: false, results: Vec::new() });
            let Questions { received, by_task, .. } = &mut self.questions;
            for task in received.get(&id).into_iter().flat_map(|question| &question.tasks) {
                by_task.entry(*task).or_default().push(id);
            }
        }
    }

    /// Sends the available results for a question. Returns `false` if there is nothing to send.
    ///
    /// Some results must first be read from a file. If such a result comes first in the answer, the answer is delayed until the read
    /// completes. If it comes later, the answer ends before it, and the client gets it with its next request.
    fn answer(&mut self, id: QuestionId, store: &mut Store, cx: &mut impl Cx) -> bool {
        let Some(question) = self.questions.received.get_mut(&id) else { return false };
        let (mut results, mut is_stalled) = (Vec::new(), false);
        for task in &question.tasks {
            if results.len() >= question.bytes_max {
                break;
            }
            match store.tasks.find(*task).map(|(_, state)| state.result()) {
                Some(None) => {
                    is_stalled |= store.is_stalled(*task);
                    continue;
                }
                Some(Some(result)) if responses::is_deferred(result, question.inline_max) => {
                    results.extend((!results.is_empty()).then_some(b','));
                    responses::write_deferred(
                        &self.config.compatibility,
                        *task,
                        &result.output.output,
                        &mut results,
                    );
                    continue;
                }
                Some(Some(_)) | None => {}
            }
            let value = match store.result_value(*task) {
                Ok(value) => value,
                Err(_) if !results.is_empty() => break,
                Err(data) => {
                    self.readers.entry(data).or_default().push(Reader::Results(id));
                    return true;
                }
            };
            if !results.is_empty() {
                results.push(b',');
            }
            match (store.tasks.find(*task), value) {
                (Some((task, state)), Ok(value)) => {
                    responses::write_result(&self.config.compatibility, task.id, state, &value, &mut results);
                }
                (Some(_), Err(why)) => responses::write_unreadable(*task, &why, &mut results),
                (None, _) => responses::write_unknown(*task, &mut results),
            }
            question.sent.push(*task);
        }
        question.is_answered = !results.is_empty();
        if results.is_empty() && !is_stalled {
            return false;
        }
        let (results, blob) = pack(&Blob::from(results));
        let (core, number) = id;
        cx.send_with_blob(Peer::Core(core), Message::ResultsPart { number, is_stalled, results }, blob);
        true
    }

    /// Marks the questions about `task` as answerable, so that they are answered at the end of this event. This is called when the task's
    /// result has become durable, and also when the result cannot be stored because the disk is full.
    pub(super) fn answer_questions_about(&mut self, task: Uuid) {
        let Questions { by_task, answerable, .. } = &mut self.questions;
        answerable.extend(by_task.get(&task).into_iter().flatten());
    }

    /// Schedules a question to be answered again, now that the result that delayed the answer has been read from its file.
    pub(super) fn answer_again(&mut self, id: QuestionId) {
        self.questions.answerable.insert(id);
    }

    /// Records an owner's answer to a question from this core.
    pub(crate) fn on_results_part(
        &mut self,
        from: CoreId,
        number: u64,
        (is_stalled, results): (bool, Blob),
        cx: &mut impl Cx,
    ) {
        let Some(asked) = self.questions.asked.get_mut(&number) else { return };
        asked.missing = asked.missing.saturating_sub(1);
        asked.is_stalled |= is_stalled;
        if !results.is_empty() {
            asked.parts.push((from, results));
        }
        if asked.missing == 0 && (!asked.parts.is_empty() || asked.is_stalled || asked.is_over) {
            self.respond_results(number, cx);
        }
    }

    fn respond_results(&mut self, number: u64, cx: &mut impl Cx) {
        let Some(asked) = self.questions.asked.remove(&number) else { return };
        self.questions.deadlines.set(TimerId(number), None);
        for owner in asked.owners {
            let is_used = asked.parts.iter().any(|(core, _)| *core == owner);
            cx.send_to_core(owner, Message::ResultsEnd { number, is_used });
        }
        if asked.parts.is_empty() && asked.is_stalled {
            let Response { status, body } = refusal(503, DISK_FULL);
            return self.respond_here(asked.request, status, body, cx);
        }
        let parts: Vec<&[u8]> = asked.parts.iter().map(|(_, results)| &**results).collect();
        let body = [&b"{\"results\":["[..], &parts.join(&b','), b"]}"].concat();
        self.respond_here(asked.request, 200, body, cx);
    }

    /// Drops a finished question. If the response included this core's part, marks those results as fetched.
    pub(crate) fn on_results_end(&mut self, from: CoreId, number: u64, is_used: bool, store: &mut Store) {
        let id = (from, number);
        let Questions { received, by_task, answerable, .. } = &mut self.questions;
        let Some(question) = received.remove(&id) else { return };
        answerable.remove(&id);
        for task in &question.tasks {
            if let Some(waiting) = by_task.get_mut(task) {
                waiting.retain(|other| *other != id);
                if waiting.is_empty() {
                    by_task.remove(task);
                }
            }
        }
        if is_used {
            question.sent.iter().for_each(|task| store.tasks.set_fetched(*task));
        }
    }

    /// Runs after each event. Answers questions about tasks that have ended, and responds to clients that have timed
    /// out.
    pub(super) fn poll_questions(&mut self, store: &mut Store, cx: &mut impl Cx) {
        for _ in 0..ANSWERS_MAX {
            let Some(id) = self.questions.answerable.pop_first() else { break };
            // Skip a question that was already answered: the asking core will soon end it with `Message::ResultsEnd`.
            if self.questions.received.get(&id).is_some_and(|question| !question.is_answered) {
                self.answer(id, store, cx);
            }
        }
        for _ in 0..RESPONSES_MAX {
            let Some(TimerId(number)) = self.questions.deadlines.due(cx.now()) else { break };
            let Some(asked) = self.questions.asked.get_mut(&number) else { continue };
            asked.is_over = true;
            if asked.missing == 0 {
                self.respond_results(number, cx);
            }
        }
    }

    /// Returns when `poll_questions` must be called next.
    pub(super) fn questions_due(&mut self, now: Instant) -> Option<Instant> {
        let is_behind = !self.questions.answerable.is_empty();
        if is_behind { Some(now) } else { self.questions.deadlines.earliest() }
    }

    /// Expires all questions at shutdown, so that clients get the results that are available.
    pub(super) fn end_questions(&mut self, now: Instant) {
        let Questions { asked, deadlines, .. } = &mut self.questions;
        asked.keys().for_each(|number| deadlines.set(TimerId(*number), Some(now)));
    }
}
