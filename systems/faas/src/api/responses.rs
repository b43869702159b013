//! JSON responses. They consist mostly of IDs, fixed names and base64, so they are formatted without a serializer.

mod groups;
mod refusals;

pub(super) use groups::{
    GroupSummary, NAMES_MAX, group, group_forgotten, groups, is_listed_name, names, unknown_group,
};
pub(super) use refusals::{
    already_ended, id_of_function, id_of_other_task, not_retriable, queue_full, too_large, too_many_functions,
};

use super::validation::ValidationError;
use crate::base64;
use crate::config::{ApiCompatibility, Mode};
use crate::data::DataId;
use crate::dispatch::{Worker, WorkerInfo, WorkerMode};
use crate::functions::{Function, Functions};
use crate::message::Response;
use crate::persistence::Store;
use crate::restrictions::restrictions_of;
use crate::tasks::{Outcome, Task, TaskOutput, TaskResult, TaskState, Times};
use crate::uuid::Uuid;
use core::fmt::Write as _;
use machine::{CoreId, Now};
use std::collections::BTreeSet;
use std::io::Write as _;

/// The maximum number of IDs in the fields `inputs`, `waiting_for` and `missing_inputs`.
pub(super) const LISTED_INPUTS_MAX: usize = 100;

/// In a status or a listing, a name or an error is truncated to this many characters.
const TEXT_MAX: usize = 1000;

/// The opcode PROTO, with which a pickle begins. No JSON text begins with this byte.
const PICKLE_START: u8 = 0x80;

/// The fields of a task that a status or a listing shows.
#[derive(Clone, Copy, Debug)]
pub(super) struct TaskView<'a> {
    pub id: Uuid,
    pub function_id: Uuid,
    /// The function's name.
    pub function: &'a str,
    pub state: TaskState<'a>,
    pub attempts: u32,
    /// The number of retries after exceptions, and the latest of those exceptions if the task has not ended.
    pub retried: u16,
    pub last_error: Option<&'a str>,
    pub times: Times,
    /// The current time and the end of a delayed task's delay, in Unix microseconds by the same clock as `times`.
    pub now: u64,
    pub delayed_until: Option<u64>,
    pub group: Option<&'a str>,
    pub inputs: &'a [Uuid],
}

impl<'a> TaskView<'a> {
    pub(super) fn new(task: &'a Task, state: TaskState<'a>, store: &'a Store, now: Now) -> Self {
        let Task { id, ref call, attempts, retried, times, .. } = *task;
        let function = store.functions.name(call.function);
        let group = call.group().map(|group| &*group.name);
        Self {
            id,
            function_id: call.function,
            function,
            state,
            attempts,
            retried,
            last_error: task.last_error.as_deref(),
            times,
            now: now.wall.micros(),
            delayed_until: store.tasks.delayed_until(task, now),
            group,
            inputs: call.inputs(),
        }
    }

    /// Begins a JSON object with the fields that a status and a listing share.
    fn begin(&self, compatibility: &ApiCompatibility, into: &mut String) {
        let Self { id, function_id, state, attempts, .. } = *self;
        let quoted = |text: &str| serde_json::Value::from(text.chars().take(TEXT_MAX).collect::<String>());
        let _ = write!(
            into,
            "{{\"task_id\":\"{id}\",\"status\":\"{}\",\"function_id\":\"{function_id}\",\"attempts\":{attempts},\
             \"state\":\"{}\",\"function\":{}",
            status_word(compatibility, state),
            state.name().word(),
            quoted(self.function)
        );
        if let Some(group) = self.group {
            let _ = write!(into, ",\"group\":{}", quoted(group));
        }
        if let Some(until) = self.delayed_until {
            let _ = write!(into, ",\"starts_at\":{:.6}", until as f64 / 1e6);
        }
        if state == TaskState::Running && self.times.sent > 0 {
            let _ =
                write!(into, ",\"elapsed_s\":{:.6}", self.now.saturating_sub(self.times.sent) as f64 / 1e6);
        }
        if self.retried > 0 {
            let _ = write!(into, ",\"retries\":{}", self.retried);
        }
        let Some(result) = state.result() else {
            if let Some(error) = self.last_error.filter(|error| !error.is_empty()) {
                let _ = write!(into, ",\"last_error\":{}", quoted(error));
            }
            return;
        };
        if !result.output.error.is_empty() {
            let _ = write!(into, ",\"error\":{}", quoted(&result.output.error));
        }
        if let Some(cause) = &result.cause {
            let _ = write!(into, ",\"cause\":\"{cause}\"");
        }
    }
}

impl From<ValidationError> for Response {
    fn from(error: ValidationError) -> Self {
        Self { status: 422, body: error.0.into_bytes() }
    }
}

/// The error message that clients get while the disk is full or has failed.
pub(super) const DISK_FULL: &str = "the disk is full or has failed, so nothing can be stored: make room in the \
    --data directory, then try again";

pub(crate) fn ok(body: impl Into<Vec<u8>>) -> Response {
    Response { status: 200, body: body.into() }
}

pub(crate) fn refusal(status: u16, sentence: &str) -> Response {
    let detail = serde_json::Value::from(sentence);
    Response { status, body: format!("{{\"detail\":{detail}}}").into_bytes() }
}

/// The response for a task that does not exist.
pub(super) fn unknown_task(compatibility: &ApiCompatibility, id: Uuid) -> Response {
    refusal(compatibility.unknown_status, &format!("there is no task {id}"))
}

pub(super) fn unknown_function(compatibility: &ApiCompatibility, id: Uuid) -> Response {
    refusal(compatibility.unknown_status, &format!("there is no function {id}"))
}

/// The response to calls that need the results of other tasks (their *inputs*), if those tasks do not exist.
pub(super) fn unknown_input(compatibility: &ApiCompatibility, ids: &[Uuid]) -> Response {
    let first = ids.first().map(Uuid::to_string).unwrap_or_default();
    let detail = format!(
        "there is no task {first} to use as an input: it was not submitted, or its result has expired"
    );
    let ids = id_list(ids.iter().copied().take(LISTED_INPUTS_MAX));
    let body = format!("{{\"detail\":\"{detail}\",\"missing_inputs\":{ids}}}").into_bytes();
    Response { status: compatibility.unknown_status, body }
}

/// Formats IDs as a JSON array.
fn id_list(ids: impl Iterator<Item = Uuid>) -> String {
    let mut text = String::from("[");
    for (index, id) in ids.enumerate() {
        let _ = write!(text, "{}\"{id}\"", if index == 0 { "" } else { "," });
    }
    text + "]"
}

/// The response `{"NAME":"ID"}` for a new function or task.
pub(super) fn created(compatibility: &ApiCompatibility, name: &str, id: Uuid) -> Response {
    let body = format!("{{\"{name}\":\"{id}\"}}").into_bytes();
    Response { status: compatibility.created_status, body }
}

/// Like [`created`] for a task, and also proposes the ID of the client's next task.
pub(super) fn created_with_next(compatibility: &ApiCompatibility, id: Uuid, next: Uuid) -> Response {
    let body = format!("{{\"task_id\":\"{id}\",\"next_task_id\":\"{next}\"}}").into_bytes();
    Response { status: compatibility.created_status, body }
}

pub(super) fn created_batch(compatibility: &ApiCompatibility, ids: &[Uuid]) -> Response {
    let mut body = Vec::with_capacity(16 + ids.len() * 39);
    body.extend_from_slice(b"{\"task_ids\":[");
    for (index, id) in ids.iter().enumerate() {
        body.extend_from_slice(if index == 0 { b"\"" } else { b",\"" });
        body.extend_from_slice(&id.text());
        body.push(b'"');
    }
    body.extend_from_slice(b"]}");
    Response { status: compatibility.created_status, body }
}

/// Returns the status name that clients see for a task's state.
pub(super) fn status_word(compatibility: &ApiCompatibility, state: TaskState<'_>) -> &'static str {
    match state {
        TaskState::Queued | TaskState::Delayed | TaskState::Waiting => "QUEUED",
        TaskState::Running => "RUNNING",
        TaskState::Ended(result) => match result.outcome {
            Outcome::Completed => compatibility.completed_word,
            Outcome::Failed | Outcome::Cancelled | Outcome::Dead => "FAILED",
        },
    }
}

/// Builds the response to `GET /status/{id}`. If no worker can run the task, `missing` explains why.
pub(super) fn status(
    compatibility: &ApiCompatibility,
    task: &TaskView<'_>,
    waiting_for: &[Uuid],
    missing: Option<String>,
) -> Response {
    let times = task.times;
    let mut text = String::with_capacity(384);
    task.begin(compatibility, &mut text);
    let mut body = text.into_bytes();
    for (name, ids) in [("inputs", task.inputs), ("waiting_for", waiting_for)] {
        if !ids.is_empty() {
            let _ = write!(body, ",\"{name}\":{}", id_list(ids.iter().copied().take(LISTED_INPUTS_MAX)));
        }
    }
    let mut spans = Vec::new();
    if times.sent > 0 {
        spans.push(("queued", times.sent.saturating_sub(times.accepted)));
    }
    if times.returned > 0 && times.sent > 0 {
        let on_worker = times.queued_us + times.run_us;
        spans.push(("dispatched", times.returned.saturating_sub(times.sent).saturating_sub(on_worker)));
        spans.push(("started", times.queued_us));
        spans.push(("run", times.run_us));
        spans.push(("stored", times.stored_us));
    }
    body.extend_from_slice(b",\"breakdown\":{");
    for (index, (name, micros)) in spans.iter().enumerate() {
        let comma = if index == 0 { "" } else { "," };
        let _ = write!(body, "{comma}\"{name}\":{micros}");
    }
    body.push(b'}');
    if let (Some(why), TaskState::Queued | TaskState::Delayed | TaskState::Waiting) = (missing, task.state) {
        let _ = write!(body, ",\"missing\":{}", serde_json::Value::from(why));
    }
    body.push(b'}');
    Response { status: 200, body }
}

/// Returns the media type of a response's body.
pub(super) fn media_type(body: &[u8]) -> &'static str {
    if body.first() == Some(&PICKLE_START) { "application/octet-stream" } else { web::JSON }
}

/// `GET /result/{id}`. With `is_raw`, the body of a completed task is only its pickle, unless that refers to data. Base64 and JSON would
/// otherwise take most of the CPU time of a large result.
pub(super) fn result(
    compatibility: &ApiCompatibility,
    id: Uuid,
    state: TaskState<'_>,
    value: &[u8],
    is_raw: bool,
) -> Response {
    let is_whole =
        |result: &TaskResult| result.outcome == Outcome::Completed && result.referred_data().is_empty();
    if is_raw && value.first() == Some(&PICKLE_START) && state.result().is_some_and(is_whole) {
        return ok(value);
    }
    let status = if matches!(state, TaskState::Ended(_)) { 200 } else { compatibility.pending_status };
    let mut body = Vec::new();
    write_result(compatibility, id, state, value, &mut body);
    Response { status, body }
}

/// Writes a task's status and result. The `output`, `traceback` and `error` fields are omitted when they are empty.
pub(super) fn write_result(
    compatibility: &ApiCompatibility,
    id: Uuid,
    state: TaskState<'_>,
    value: &[u8],
    into: &mut Vec<u8>,
) {
    into.reserve(128 + value.len().div_ceil(3) * 4);
    begin(into, id, status_word(compatibility, state));
    into.extend_from_slice(b",\"result\":\"");
    base64::encode(value, into);
    into.push(b'"');
    if let Some(result) = state.result() {
        if let Some(cause) = &result.cause {
            let _ = write!(into, ",\"cause\":\"{cause}\"");
        }
        let TaskOutput { output, traceback, error } = &result.output;
        for (name, text) in [("output", output), ("traceback", traceback), ("error", error)] {
            if !text.is_empty() {
                let _ = write!(into, ",\"{name}\":{}", serde_json::Value::from(&**text));
            }
        }
        for (index, id) in result.referred_data().iter().enumerate() {
            let _ = write!(into, "{}\"{id}\"", if index == 0 { ",\"data\":[" } else { "," });
        }
        into.extend_from_slice(if result.referred_data().is_empty() { b"" } else { b"]" });
    }
    into.push(b'}');
}

/// Whether `POST /results` leaves out the value of this result.
pub(super) fn is_deferred(result: &TaskResult, inline_max: Option<u64>) -> bool {
    result.outcome == Outcome::Completed
        && inline_max.is_some_and(|max| result.value.len() as u64 > max || !result.data.is_empty())
}

/// Writes the entry of a `POST /results` response for a completed task, without its value.
pub(super) fn write_deferred(compatibility: &ApiCompatibility, id: Uuid, output: &str, into: &mut Vec<u8>) {
    begin(into, id, compatibility.completed_word);
    if !output.is_empty() {
        let _ = write!(into, ",\"output\":{}", serde_json::Value::from(output));
    }
    into.extend_from_slice(b",\"deferred\":true}");
}

/// Writes the entry of a `POST /results` response for a task that does not exist.
pub(super) fn write_unknown(id: Uuid, into: &mut Vec<u8>) {
    let _ = write!(into, "{{\"task_id\":\"{id}\",\"status\":\"UNKNOWN\"}}");
}

/// Writes the entry of a `POST /results` response for a task whose result file cannot be read.
pub(super) fn write_unreadable(id: Uuid, why: &str, into: &mut Vec<u8>) {
    let _ = write!(
        into,
        "{{\"task_id\":\"{id}\",\"status\":\"UNKNOWN\",\"error\":{}}}",
        serde_json::Value::from(why)
    );
}

/// The response to calls that refer to large arguments that the service does not have. The client uploads them and retries.
pub(super) fn missing_data(missing: &BTreeSet<DataId>) -> Response {
    let ids: Vec<String> = missing.iter().map(|id| format!("\"{id}\"")).collect();
    let detail = "send this data first: PUT /data/SHA256";
    let body = format!("{{\"detail\":\"{detail}\",\"missing\":[{}]}}", ids.join(","));
    Response { status: 409, body: body.into_bytes() }
}

fn begin(body: &mut Vec<u8>, id: Uuid, status: &str) {
    body.extend_from_slice(b"{\"task_id\":\"");
    body.extend_from_slice(&id.text());
    body.extend_from_slice(b"\",\"status\":\"");
    body.extend_from_slice(status.as_bytes());
    body.push(b'"');
}

/// Writes the entry for one task in the response to `GET /tasks`.
pub(super) fn write_task(compatibility: &ApiCompatibility, task: &TaskView<'_>, into: &mut String) {
    task.begin(compatibility, into);
    let _ = write!(into, ",\"accepted_at\":{:.6}}}", task.times.accepted as f64 / 1e6);
}

/// Writes one entry of `GET /workers`, for a worker that is connected to `core`.
pub(super) fn write_worker(mode: Mode, core: CoreId, worker: &Worker, info: &WorkerInfo, into: &mut String) {
    let texts = serde_json::json!({
        "python": &*info.python,
        "dill": &*info.dill,
        "labels": worker.kind().labels,
        "remarks": &*info.remarks,
        "jails": restrictions_of(info.restrictions),
    });
    let mode = match (mode, info.mode) {
        (Mode::Local, _) => "local",
        (_, WorkerMode::Pull) => "pull",
        (_, WorkerMode::Push) => "push",
    };
    let _ = write!(
        into,
        "{{\"worker_id\":\"{}\",\"mode\":\"{mode}\",\"core\":{},\"pid\":{},\"slots\":{},\"window\":{},\"tasks\":{},\
         \"done\":{},\"failed\":{},\"cancelled\":{},\"task_ids\":{},{}",
        info.id,
        core.0,
        info.pid,
        info.slots,
        info.window,
        worker.running_tasks(),
        worker.done,
        worker.failed,
        worker.cancelled,
        id_list(worker.oldest_tasks()),
        &texts.to_string()[1..]
    );
}

/// `GET /workers`. Both arguments are comma-separated JSON values.
pub(super) fn workers(workers: &str, missing: &str) -> String {
    if missing.is_empty() {
        format!("{{\"workers\":[{workers}]}}")
    } else {
        format!("{{\"workers\":[{workers}],\"missing\":[{missing}]}}")
    }
}

/// `GET /tasks`, given the comma-separated rows.
pub(super) fn tasks(count: u64, rows: &str) -> String {
    format!("{{\"count\":{count},\"tasks\":[{rows}]}}")
}

/// The response to the cancellation or retry of one task.
pub(super) fn changed(id: Uuid, status: &str) -> Response {
    ok(format!("{{\"task_id\":\"{id}\",\"status\":\"{status}\"}}"))
}

/// The response to `POST /cancel`, `/cancel/queued` or `/revoke`. For the last two, `ids` has the IDs of the cancelled tasks as
/// JSON strings.
pub(super) fn cancelled(count: u64, ids: Option<&[String]>) -> String {
    match ids {
        None => format!("{{\"cancelled\":{count}}}"),
        Some(ids) => format!("{{\"cancelled\":{count},\"task_ids\":[{}]}}", ids.join(",")),
    }
}

/// `GET /functions`.
pub(super) fn functions(functions: &Functions) -> Vec<u8> {
    function_list(functions.iter().map(|(id, function)| (id, function_fields(function), function.run_us)))
}

/// Builds the response to `GET /functions`. Each item has a function's ID, its fields as formatted by `function_fields`, and its mean run
/// time in microseconds.
pub(super) fn function_list(functions: impl Iterator<Item = (Uuid, String, Option<u64>)>) -> Vec<u8> {
    let rows = functions.map(|(id, fields, run_us)| {
        format!("{{\"function_id\":\"{id}\",{fields},\"ran_us\":{}}}", serde_json::Value::from(run_us))
    });
    format!("{{\"functions\":[{}]}}", rows.collect::<Vec<_>>().join(",")).into_bytes()
}

/// Formats the JSON fields of a function that never change.
pub(super) fn function_fields(function: &Function) -> String {
    format!(
        "\"name\":{},\"bytes\":{},\"protocol\":{},\"python\":{},\"queue\":{},\"concurrency\":{},\"env\":{},\
         \"rate_limit\":{},\"retry_on\":{},\"dont_retry_on\":{}",
        serde_json::Value::from(&*function.name),
        function.code.len(),
        serde_json::Value::from(function.protocol),
        serde_json::Value::from(function.python.as_deref()),
        serde_json::Value::from(function.settings.queue.as_deref()),
        serde_json::Value::from(function.settings.concurrency),
        function.settings.env.iter().map(|(name, _)| &**name).collect::<serde_json::Value>(),
        serde_json::Value::from(function.settings.rate_limit.as_ref().map(|limit| &*limit.text)),
        function.settings.retry_filter.retry_on.lines().collect::<serde_json::Value>(),
        function.settings.retry_filter.dont_retry_on.lines().collect::<serde_json::Value>(),
    )
}

/// `GET /`. The count of failed tasks includes the cancelled ones.
pub(super) fn summary(mode: Mode, cores: u16, functions: usize, sums: [u64; 10]) -> String {
    let [accepted, queued, running, completed, failed, workers, slots, task_bytes, result_bytes, cancelled] =
        sums;
    format!(
        "{{\"name\":\"faas\",\"version\":\"{}\",\"mode\":\"{}\",\"cores\":{cores},\"functions\":{functions},\
         \"tasks\":{{\"accepted\":{accepted},\"queued\":{queued},\"running\":{running},\
         \"completed\":{completed},\"failed\":{failed},\"cancelled\":{cancelled}}},\
         \"workers\":{workers},\"slots\":{slots},\"bytes\":{},\
         \"task_bytes\":{task_bytes},\"result_bytes\":{result_bytes},\
         \"features\":[\"task_id\",\"inputs\",\"groups\",\"routing\",\"output\",\"limits\"]}}",
        env!("CARGO_PKG_VERSION"),
        mode.name(),
        task_bytes + result_bytes,
    )
}

pub(super) const READY: &str = r#"{"ready":true}"#;

pub(super) const NO_WORKER: &str = "a local worker is not running";

/// The response to `GET /readyz` with a shared store.
pub(super) fn readiness(outcome: Result<(), &'static str>) -> Response {
    match outcome {
        Ok(()) => ok(READY),
        Err(reason) => refusal(503, &format!("{reason}; the service's log has the details")),
    }
}
