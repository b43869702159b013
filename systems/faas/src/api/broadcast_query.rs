//! Queries that need an answer from every core: the task list, the worker list and the summary. Each core formats its
//! own part, and the core that received the request joins the parts.

use super::routes::Endpoint;
use super::{Api, responses, validation};
use crate::dispatch::Dispatcher;
use crate::message::{Cx, Message, Response};
use crate::persistence::Store;
use crate::tasks::{Counts, Outcome, TaskState};
use core::cmp::Reverse;
use core::fmt::Write as _;
use machine::{Context, CoreId};
use web::{Request, RequestId};

/// The default and maximum number of tasks in a listing.
const LIST_DEFAULT: u32 = 100;
const LIST_MAX: u32 = 10_000;

/// The task filters, each with its name in the `state` parameter. A query that lists tasks uses the index of its filter
/// as its `topic`.
const TASKS: [(&str, fn(TaskState<'_>) -> bool); 10] = [
    ("", |_| true),
    ("QUEUED", |state| matches!(state, TaskState::Queued | TaskState::Delayed)),
    ("DELAYED", |state| state == TaskState::Delayed),
    ("RUNNING", |state| state == TaskState::Running),
    ("COMPLETED", |state| ended(state, |outcome| outcome == Outcome::Completed)),
    ("COMPLETE", |state| ended(state, |outcome| outcome == Outcome::Completed)),
    ("FAILED", |state| ended(state, |outcome| outcome != Outcome::Completed)),
    ("DEAD", |state| ended(state, |outcome| outcome == Outcome::Dead)),
    ("CANCELLED", |state| ended(state, |outcome| outcome == Outcome::Cancelled)),
    ("READY", |state| state == TaskState::Queued),
];

fn ended(state: TaskState<'_>, is_wanted: fn(Outcome) -> bool) -> bool {
    matches!(state, TaskState::Ended(result) if is_wanted(result.outcome))
}

/// The topics of the queries that do not list tasks.
pub(super) const SUMMARY: u8 = 100;
pub(super) const WORKERS: u8 = 101;
/// The topic of a bulk cancellation, whose answers are collected like those of a query. Each core answers with the
/// number of tasks that it cancelled.
pub(super) const CANCELLED: u8 = 102;
/// Like `CANCELLED`, for queued tasks only. Each part lists the IDs of the cancelled tasks.
pub(super) const CANCELLED_QUEUED: u8 = 103;

/// In a core's answer, this character separates the list of workers from the reason why the core's local worker is not
/// running. Compact JSON never contains a newline.
const SEPARATOR: char = '\n';

/// In a core's part, each task is prefixed with its acceptance time (Unix microseconds), padded to this many digits.
const TIME_DIGITS: usize = 20;

/// A query that some cores have not answered yet.
#[derive(Debug)]
pub(super) struct BroadcastQuery {
    request: RequestId,
    topic: u8,
    limit: u32,
    count: u64,
    parts: Vec<String>,
    missing_parts: u16,
}

impl Api {
    /// `GET /tasks?state=&limit=`.
    pub(super) fn list_tasks(
        &mut self,
        request: &Request<'_, Endpoint>,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let state = request.query().get("state").unwrap_or_default().to_uppercase();
        let topic = TASKS.iter().position(|(name, _)| *name == state).ok_or_else(|| {
            let known = "QUEUED, DELAYED, READY, RUNNING, COMPLETED, FAILED, DEAD, CANCELLED";
            validation::query_word("state", known)
        })?;
        let limit = match request.query().get("limit") {
            None => LIST_DEFAULT,
            Some(text) => validation::query_integer(&text, "limit")?.min(LIST_MAX.into()) as u32,
        };
        self.query_cores(request.id, topic as u8, limit, cx);
        Ok(())
    }

    pub(super) fn query_cores(&mut self, request: RequestId, topic: u8, limit: u32, cx: &mut impl Cx) {
        let number = self.begin_query(request, topic, limit, cx.shard().cores);
        cx.send_to_all_cores(Message::Query { number, topic, limit });
    }

    /// Registers a query that expects `missing_parts` answers, and returns its number.
    pub(super) fn begin_query(
        &mut self,
        request: RequestId,
        topic: u8,
        limit: u32,
        missing_parts: u16,
    ) -> u64 {
        self.last_query += 1;
        let query = BroadcastQuery { request, topic, limit, count: 0, parts: Vec::new(), missing_parts };
        self.queries.insert(self.last_query, query);
        self.last_query
    }

    pub(crate) fn on_query(
        &self,
        from: CoreId,
        (number, topic, limit): (u64, u8, u32),
        dispatcher: &Dispatcher,
        cx: &mut impl Cx,
    ) {
        let (count, text) = match topic {
            SUMMARY => (0, summary(dispatcher)),
            WORKERS => (0, self.workers(cx.core(), dispatcher)),
            _ => self.tasks(topic, limit, &dispatcher.store),
        };
        cx.send_to_core(from, Message::QueryPart { number, count, text });
    }

    fn tasks(&self, topic: u8, limit: u32, store: &Store) -> (u64, String) {
        let (_, is_wanted) = TASKS[usize::from(topic)];
        let mut found: Vec<_> = store.tasks.iter().filter(|(_, state)| is_wanted(*state)).collect();
        let (count, limit) = (found.len(), limit as usize);
        if count > limit {
            found.select_nth_unstable_by_key(limit, |(task, _)| Reverse((task.times.accepted, task.id)));
            found.truncate(limit);
        }
        let mut text = String::new();
        for (task, state) in found {
            // The core that joins the parts sorts by this prefix.
            let _ = write!(text, "{:0TIME_DIGITS$}", task.times.accepted);
            responses::write_task(&self.config.compatibility, task, state, &mut text);
        }
        (count as u64, text)
    }

    fn workers(&self, core: CoreId, dispatcher: &Dispatcher) -> String {
        let mut text = String::new();
        for (index, (worker, info)) in dispatcher.workers().enumerate() {
            text.push_str(if index == 0 { "" } else { "," });
            responses::write_worker(self.config.mode, core, worker, info, &mut text);
        }
        if let Some(why) = dispatcher.missing_worker() {
            let _ = write!(text, "{SEPARATOR}{}", serde_json::Value::from(why));
        }
        text
    }

    /// Records one core's answer, and responds to the client once all answers have arrived.
    pub(crate) fn on_query_part(
        &mut self,
        number: u64,
        count: u64,
        text: &str,
        store: &Store,
        cx: &mut impl Context,
    ) {
        let Some(query) = self.queries.get_mut(&number) else { return };
        query.count += count;
        if !text.is_empty() {
            query.parts.push(text.to_owned());
        }
        query.missing_parts -= 1;
        if query.missing_parts > 0 {
            return;
        }
        let Some(query) = self.queries.remove(&number) else { return };
        if query.parts.iter().any(|part| part == responses::DISK_FULL) {
            let Response { status, body } = responses::refusal(503, responses::DISK_FULL);
            return self.respond_here(query.request, status, body, cx);
        }
        let text = match query.topic {
            CANCELLED => format!("{{\"cancelled\":{}}}", query.count),
            CANCELLED_QUEUED => {
                format!("{{\"cancelled\":{},\"task_ids\":[{}]}}", query.count, query.parts.join(","))
            }
            SUMMARY => self.joined_summary(&query.parts, store, cx),
            WORKERS => joined_workers(&query.parts),
            _ => joined_tasks(&query),
        };
        self.respond_here(query.request, 200, text.into_bytes(), cx);
    }

    fn joined_summary(&self, parts: &[String], store: &Store, cx: &impl Context) -> String {
        let mut sums = [0u64; 9];
        for part in parts {
            for (sum, number) in sums.iter_mut().zip(part.split(' ')) {
                *sum += number.parse::<u64>().unwrap_or(0);
            }
        }
        let [accepted, queued, running, completed, failed, workers, slots, task_bytes, result_bytes] = sums;
        format!(
            "{{\"name\":\"faas\",\"version\":\"{}\",\"mode\":\"{}\",\"cores\":{},\"functions\":{},\
             \"tasks\":{{\"accepted\":{accepted},\"queued\":{queued},\"running\":{running},\
             \"completed\":{completed},\"failed\":{failed}}},\"workers\":{workers},\"slots\":{slots},\"bytes\":{},\
             \"task_bytes\":{task_bytes},\"result_bytes\":{result_bytes}}}",
            env!("CARGO_PKG_VERSION"),
            self.config.mode.name(),
            cx.shard().cores,
            store.functions.len(),
            task_bytes + result_bytes,
        )
    }
}

/// Formats this core's counts for the summary.
fn summary(dispatcher: &Dispatcher) -> String {
    let store = &dispatcher.store;
    let queued = store.tasks.queued();
    let total =
        |count: fn(Counts) -> u64| count(store.tasks.recovered_counts()) + count(store.tasks.counts());
    format!(
        "{} {} {} {} {} {} {} {} {}",
        total(|counts| counts.accepted),
        queued.ready + queued.delayed,
        queued.leased,
        total(|counts| counts.completed),
        total(|counts| counts.failed + counts.cancelled + counts.dead),
        dispatcher.workers().count(),
        dispatcher.workers().map(|(_, info)| info.slots).sum::<u32>(),
        store.tasks.bytes().open,
        store.tasks.bytes().ended,
    )
}

/// Joins the worker lists of all cores into one response, together with the reasons why any local workers are not
/// running.
fn joined_workers(parts: &[String]) -> String {
    let (mut workers, mut missing) = (Vec::new(), Vec::new());
    for part in parts {
        let (here, why) = part.split_once(SEPARATOR).map_or((&**part, None), |(here, why)| (here, Some(why)));
        workers.extend(Some(here).filter(|here| !here.is_empty()));
        missing.extend(why);
    }
    let workers = workers.join(",");
    if missing.is_empty() {
        format!("{{\"workers\":[{workers}]}}")
    } else {
        format!("{{\"workers\":[{workers}],\"missing\":[{}]}}", missing.join(","))
    }
}

/// Returns the newest `query.limit` tasks, newest first. Each core has sent up to `query.limit` tasks.
fn joined_tasks(query: &BroadcastQuery) -> String {
    // IDs and status names contain no braces, so a closing brace always ends a task.
    let mut tasks: Vec<&str> = query.parts.iter().flat_map(|part| part.split_inclusive('}')).collect();
    tasks.sort_unstable_by(|one, other| other.cmp(one));
    let tasks: Vec<&str> = tasks.iter().take(query.limit as usize).map(|task| &task[TIME_DIGITS..]).collect();
    format!("{{\"count\":{},\"tasks\":[{}]}}", query.count, tasks.join(","))
}
