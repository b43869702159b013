//! Queries that need an answer from every core: the task list, the worker list, the summary and readiness. Each core formats its
//! own part, and the core that received the request joins the parts.

use super::responses::{self, TaskView};
use super::routes::Endpoint;
use super::{Api, requests};
use crate::dispatch::Dispatcher;
use crate::message::{ArchivedTaskFilter, Cx, Message, Response};
use crate::persistence::Store;
use crate::tasks::{Counts, Task, TaskState};
use core::cmp::Reverse;
use core::fmt::Write as _;
use machine::{Context, CoreId};
use web::{Request, RequestId};

/// The topics of `Message::Query`.
pub(super) const SUMMARY: u8 = 100;
pub(super) const WORKERS: u8 = 101;
pub(super) const READINESS: u8 = 102;

/// The kind of a query, which determines how the cores' parts are joined into a response.
#[derive(Debug)]
pub(super) enum Topic {
    Summary,
    Workers,
    /// Each core has its own log, and answers with `DISK_FULL` if it cannot write to it.
    Readiness,
    /// A list of at most this many tasks.
    Tasks(u32),
    /// A bulk cancellation. Each core answers with the number of tasks that it cancelled.
    Cancelled,
    /// Like `Cancelled`, for queued tasks only. Each part lists the IDs of the cancelled tasks.
    CancelledQueued,
    /// The deletion of the task group with this name. Each core answers with the number of its tasks that were in the group.
    ForgottenGroup(String),
}

/// In a core's part of the worker list, this character separates the workers from an optional error, which explains why the core's local
/// worker (its child process) is not running. In a task list, the character follows each task. A newline is safe to use because compact
/// JSON never contains one.
const SEPARATOR: char = '\n';

/// In a core's part, each task is prefixed with its acceptance time (Unix microseconds), padded to this many digits.
const TIME_DIGITS: usize = 20;

/// A query that some cores have not answered yet.
#[derive(Debug)]
pub(super) struct BroadcastQuery {
    request: RequestId,
    topic: Topic,
    count: u64,
    parts: Vec<String>,
    missing_parts: u16,
}

impl Api {
    /// `GET /tasks`.
    pub(super) fn list_tasks(
        &mut self,
        request: &Request<'_, Endpoint>,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let filter = requests::task_filter(request)?;
        let number = self.begin_query(request.id, Topic::Tasks(filter.limit), cx.shard().cores);
        cx.send_to_all_cores(Message::ListTasks { number, filter });
        Ok(())
    }

    pub(super) fn query_cores(&mut self, request: RequestId, topic: u8, cx: &mut impl Cx) {
        let joined = match topic {
            SUMMARY => Topic::Summary,
            READINESS => Topic::Readiness,
            _ => Topic::Workers,
        };
        let number = self.begin_query(request, joined, cx.shard().cores);
        cx.send_to_all_cores(Message::Query { number, topic });
    }

    /// Registers a query that expects `missing_parts` answers, and returns its number.
    pub(super) fn begin_query(&mut self, request: RequestId, topic: Topic, missing_parts: u16) -> u64 {
        self.last_query += 1;
        let query = BroadcastQuery { request, topic, count: 0, parts: Vec::new(), missing_parts };
        self.queries.insert(self.last_query, query);
        self.last_query
    }

    pub(crate) fn on_query(
        &self,
        from: CoreId,
        (number, topic): (u64, u8),
        dispatcher: &Dispatcher,
        cx: &mut impl Cx,
    ) {
        let text = match topic {
            SUMMARY => summary(dispatcher),
            READINESS if dispatcher.missing_worker().is_some() => responses::NO_WORKER.to_owned(),
            READINESS if dispatcher.store.log.takes_records() => String::new(),
            READINESS => responses::DISK_FULL.to_owned(),
            _ => self.workers(cx.core(), dispatcher),
        };
        cx.send_to_core(from, Message::QueryPart { number, count: 0, text });
    }

    /// Sends the newest of this core's tasks that match the filter.
    pub(crate) fn on_list_tasks(
        &self,
        (from, number): (CoreId, u64),
        filter: &ArchivedTaskFilter,
        store: &Store,
        cx: &mut impl Cx,
    ) {
        let is_wanted = |(task, state): &(&Task, TaskState<'_>)| {
            filter.states & state.name().bit() != 0
                && filter
                    .function
                    .as_deref()
                    .is_none_or(|name| store.functions.is_named(task.call.function, name))
        };
        let mut found: Vec<_> = match filter.group.as_deref() {
            Some(name) => store.tasks.members(name).filter(is_wanted).collect(),
            None => store.tasks.iter().filter(is_wanted).collect(),
        };
        let count = found.len();
        let limit = filter.limit.to_native() as usize;
        if count > limit {
            found.select_nth_unstable_by_key(limit, |(task, _)| Reverse((task.times.accepted, task.id)));
            found.truncate(limit);
        }
        let mut text = String::new();
        for (task, state) in found {
            // The core that joins the parts sorts by this prefix.
            let _ = write!(text, "{:0TIME_DIGITS$}", task.times.accepted);
            let view = TaskView::new(task, state, store, cx.clocks());
            responses::write_task(&self.config.compatibility, &view, &mut text);
            text.push(SEPARATOR);
        }
        cx.send_to_core(from, Message::QueryPart { number, count: count as u64, text });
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
        let reasons = [responses::DISK_FULL, responses::NO_WORKER];
        if let Some(reason) = reasons.into_iter().find(|reason| query.parts.iter().any(|part| part == reason))
        {
            let Response { status, body } = responses::refusal(503, reason);
            return self.respond_here(query.request, status, body, cx);
        }
        let text = match &query.topic {
            Topic::Cancelled => responses::cancelled(query.count, None),
            Topic::CancelledQueued => responses::cancelled(query.count, Some(&query.parts)),
            Topic::Summary => self.joined_summary(&query.parts, store, cx),
            Topic::Readiness => responses::READY.to_owned(),
            Topic::Workers => joined_workers(&query.parts),
            Topic::Tasks(limit) => joined_tasks(&query, *limit),
            Topic::ForgottenGroup(name) => responses::group_forgotten(name, query.count),
        };
        self.respond_here(query.request, 200, text.into_bytes(), cx);
    }

    fn joined_summary(&self, parts: &[String], store: &Store, cx: &impl Context) -> String {
        let mut sums = [0u64; 10];
        for part in parts {
            for (sum, number) in sums.iter_mut().zip(part.split(' ')) {
                *sum += number.parse::<u64>().unwrap_or(0);
            }
        }
        responses::summary(self.config.mode, cx.shard().cores, store.functions.len(), sums)
    }
}

/// Formats this core's counts for the summary.
fn summary(dispatcher: &Dispatcher) -> String {
    let store = &dispatcher.store;
    let queued = store.tasks.queued_by_state();
    let total =
        |count: fn(Counts) -> u64| count(store.tasks.recovered_counts()) + count(store.tasks.counts());
    format!(
        "{} {} {} {} {} {} {} {} {} {}",
        total(|counts| counts.accepted),
        queued.ready + queued.delayed + store.tasks.held(),
        queued.leased,
        total(|counts| counts.completed),
        total(|counts| counts.failed + counts.cancelled + counts.dead),
        dispatcher.workers().count(),
        dispatcher.workers().map(|(_, info)| info.slots).sum::<u32>(),
        store.tasks.bytes().open,
        store.tasks.bytes().ended,
        total(|counts| counts.cancelled),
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
    responses::workers(&workers.join(","), &missing.join(","))
}

/// Returns the newest `limit` tasks, newest first. Each core has sent up to `limit` tasks.
fn joined_tasks(query: &BroadcastQuery, limit: u32) -> String {
    let mut tasks: Vec<&str> = query.parts.iter().flat_map(|part| part.split_terminator(SEPARATOR)).collect();
    tasks.sort_unstable_by(|one, other| other.cmp(one));
    let tasks: Vec<&str> = tasks.iter().take(limit as usize).map(|task| &task[TIME_DIGITS..]).collect();
    responses::tasks(query.count, &tasks.join(","))
}
