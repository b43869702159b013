//! The operations by which clients read the store, and the rows of their replies.

use super::records::read_result;
use super::script::{Operation, Reply};
use super::worker_list::explain_route;
use crate::live_output::OutputWindow;
use crate::message::TaskFilter;
use crate::tasks::{Outcome, StateName, TaskResult, TaskState, Times, at_limit};
use crate::uuid::Uuid;

impl Operation {
    /// Reads the results of tasks. The reply has a row for each task that has ended or is unknown, and also for each unfinished task if
    /// `with_unfinished` is set. Each row is a [`StoredTask`].
    ///
    /// If `inline_max` is given, a completed task's return value is omitted if it exceeds that many bytes or refers to large data. The row
    /// then has an extra last field, the number 1, which marks the omission. A result counts as fetched only if its value is included.
    pub(crate) fn results(ids: &[Uuid], with_unfinished: bool, inline_max: Option<u64>) -> Self {
        Self::new("results").joined(ids).flag(with_unfinished).joined(inline_max)
    }

    /// The reply is a [`Status`].
    pub(crate) fn status(id: Uuid) -> Self {
        Self::new("status").text(id)
    }

    /// The reply is the task's state and the last `bytes` bytes of its stored call, which ends with the payload. It is empty if the task
    /// does not exist.
    pub(crate) fn payload_end(id: Uuid, bytes: usize) -> Self {
        Self::new("payload_end").text(id).text(bytes)
    }

    /// The reply is 1 if the task exists, followed by its [call](Reply::call) unless it has ended.
    pub(crate) fn unfinished_call(id: Uuid) -> Self {
        Self::new("unfinished_call").text(id)
    }

    /// Reads the text that a task has printed. The reply is an [`Output`].
    ///
    /// The caller has already read `offset` bytes of the output of attempt number `attempt`, and the reply omits those bytes. The store
    /// keeps the output of only one attempt. If that is a different attempt, `offset` is ignored and the reply begins at the start of the
    /// stored output. An `attempt` of 0 matches any attempt.
    pub(crate) fn output(id: Uuid, attempt: u64, offset: u64) -> Self {
        Self::new("output").text(id).text(attempt).text(offset)
    }

    /// The reply is `unknown` if the group does not exist. Otherwise it consists of `ok`, a row as in
    /// [`Listing::Groups`], and the task IDs on the requested page.
    pub(crate) fn group(name: &str, offset: usize, limit: usize) -> Self {
        Self::new("group").text(name).text(offset).text(limit)
    }

    /// The reply is a `WorkerList`.
    pub(crate) fn worker_lists() -> Self {
        Self::new("worker_lists")
    }
}

/// A task's state and result.
#[derive(Debug)]
pub(crate) struct StoredTask {
    pub id: Uuid,
    unfinished: Option<TaskState<'static>>,
    result: Option<TaskResult>,
    pub times: Times,
}

impl StoredTask {
    pub(crate) fn read(row: &mut Reply) -> Self {
        let mut task = Self { id: row.id(), unfinished: None, result: None, times: Times::default() };
        let state = row.text();
        let record = row.bytes();
        let mut cause = row.list();
        let unfinished = [TaskState::Queued, TaskState::Delayed, TaskState::Waiting, TaskState::Running];
        task.unfinished = unfinished.into_iter().find(|it| it.name().word() == state);
        let outcome = match &*state {
            "completed" => Outcome::Completed,
            "failed" => Outcome::Failed,
            "cancelled" => Outcome::Cancelled,
            "dead" => Outcome::Dead,
            _ => return task,
        };
        if let Ok((result, times)) = read_result(&record.into(), outcome) {
            [task.times.queued_us, task.times.run_us] = times;
            task.result = Some(if cause.is_empty() {
                result
            } else {
                result.for_dependents(cause.id(), &cause.text())
            });
        }
        task
    }

    /// Returns `None` if the task does not exist.
    pub(crate) fn state(&self) -> Option<TaskState<'_>> {
        self.result.as_ref().map(TaskState::Ended).or(self.unfinished)
    }
}

/// A task in a status or a listing. The task's result is read only in part, so do not rely on any of its fields except the error and the
/// cause.
#[derive(Debug)]
pub(crate) struct Description {
    pub task: StoredTask,
    pub function_id: Uuid,
    pub function: String,
    pub attempts: u32,
    pub group: Option<String>,
    /// The store's time and the end of a delayed task's delay, in Unix microseconds.
    pub now: u64,
    pub delayed_until: Option<u64>,
    pub retried: u16,
    pub last_error: String,
}

impl From<Reply> for Description {
    fn from(mut row: Reply) -> Self {
        let mut task = StoredTask::read(&mut row);
        let function_id = row.id();
        let function = row.text();
        let attempts = row.number() as u32;
        task.times =
            Times { accepted: row.number(), sent: row.number(), returned: row.number(), ..task.times };
        let group = row.text();
        let group = (!group.is_empty()).then_some(group);
        Self {
            task,
            function_id,
            function,
            attempts,
            group,
            now: row.number(),
            delayed_until: row.optional_number(),
            retried: row.number() as u16,
            last_error: row.text(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Status {
    pub description: Description,
    pub inputs: Vec<Uuid>,
    pub waiting_for: Vec<Uuid>,
    /// Why no worker can take the task.
    pub missing: Option<String>,
}

impl Status {
    /// `local_problem` is the reason why this core's local worker is not running, if there is one.
    pub(crate) fn read(mut reply: Reply, local_problem: Option<String>) -> Self {
        let description = Description::from(reply.list());
        let inputs = reply.ids();
        let waiting_for = reply.ids();
        let no_worker = explain_route(reply.list()).map(|(_, why)| local_problem.unwrap_or(why));
        let limit =
            reply.optional_number().map(|limit| at_limit(&description.function, limit as u32, &reply.text()));
        Self { description, inputs, waiting_for, missing: no_worker.or(limit) }
    }
}

#[derive(Debug)]
pub(crate) struct Output {
    pub task: StoredTask,
    pub attempts: u32,
    pub window: Option<OutputWindow>,
}

impl From<Reply> for Output {
    fn from(mut reply: Reply) -> Self {
        let task = StoredTask::read(&mut reply.list());
        let attempts = reply.number() as u32;
        let mut fields = reply.list();
        let window = fields.optional_number().map(|attempt| {
            let end = fields.number();
            // The stored text may begin in the middle of a UTF-8 character.
            let text: String = fields.bytes().utf8_chunks().map(|chunk| chunk.valid()).collect();
            OutputWindow { attempt: attempt as u32, start: end.saturating_sub(text.len() as u64), text }
        });
        Self { task, attempts, window }
    }
}

/// A list that is read in pages, so that no run of the store's Lua script takes long. Groups and functions come in any order, and
/// may be repeated.
#[derive(Debug)]
pub(crate) enum Listing {
    /// Each row is a [`Description`].
    Tasks(TaskFilter),
    /// Lists groups, and may stop once it has found this many. Each row has the name, size and chunk size, and the counts by state.
    Groups(usize),
    /// Each row has the ID, the description and the mean run time.
    Functions,
    /// Each function has a row as in `Groups`, which counts the tasks of all functions with its name.
    Names,
}

/// The cursor before the first page and after the last page.
const NO_CURSOR: &str = "0";

#[derive(Debug)]
pub(crate) struct Pages {
    pub listing: Listing,
    cursor: String,
    /// The number of matches, which may exceed the number of rows.
    pub count: u64,
    pub rows: Vec<Reply>,
}

impl Pages {
    pub(crate) fn new(listing: Listing) -> Self {
        Self { listing, cursor: NO_CURSOR.to_owned(), count: 0, rows: Vec::new() }
    }

    pub(crate) fn next_page(&self) -> Operation {
        let page = |name| Operation::new(name).text(&self.cursor).text(self.count);
        match &self.listing {
            Listing::Groups(limit) => page("groups").text(limit),
            Listing::Functions => page("functions").text(u32::MAX),
            Listing::Names => page("names").text(u32::MAX),
            Listing::Tasks(filter) => {
                let states = StateName::ALL.into_iter().filter(|state| filter.states & state.bit() != 0);
                let operation = page("tasks").text(filter.limit).text(filter.states.count_ones());
                states
                    .map(StateName::word)
                    .fold(operation, Operation::text)
                    .joined(&filter.function)
                    .joined(&filter.group)
            }
        }
    }

    /// Adds a page, and returns whether it was the last.
    pub(crate) fn add(&mut self, mut page: Reply) -> bool {
        self.cursor = page.text();
        self.count = page.number();
        self.rows.extend(page.list().each(Reply::list));
        self.cursor == NO_CURSOR
    }
}
