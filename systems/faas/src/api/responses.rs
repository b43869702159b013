//! JSON responses. They consist mostly of IDs, fixed names and base64, so they are formatted without a serializer.

use super::validation::ValidationError;
use crate::base64;
use crate::config::{ApiCompatibility, Mode};
use crate::data::DataId;
use crate::dispatch::{Worker, WorkerInfo, WorkerMode, restrictions_of};
use crate::functions::Functions;
use crate::message::Response;
use crate::tasks::{Outcome, Task, TaskOutput, TaskState};
use crate::uuid::Uuid;
use core::fmt::Write as _;
use machine::CoreId;
use std::collections::BTreeSet;
use std::io::Write as _;

impl From<ValidationError> for Response {
    fn from(error: ValidationError) -> Self {
        Self { status: 422, body: error.0.into_bytes() }
    }
}

/// The error message that clients get while the disk is full or has failed.
pub(super) const DISK_FULL: &str = "the disk is full or has failed, so nothing can be stored: make room in the \
    --data directory, then try again";

pub(super) fn refusal(status: u16, sentence: &str) -> Response {
    let detail = serde_json::Value::from(sentence);
    Response { status, body: format!("{{\"detail\":{detail}}}").into_bytes() }
}

/// The response for a task that does not exist.
pub(super) fn unknown_task(compatibility: &ApiCompatibility, id: Uuid) -> Response {
    refusal(compatibility.unknown_status, &format!("there is no task {id}"))
}

/// The response `{"NAME":"ID"}` for a new function or task.
pub(super) fn created(compatibility: &ApiCompatibility, name: &str, id: Uuid) -> Response {
    let body = format!("{{\"{name}\":\"{id}\"}}").into_bytes();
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
fn status_word(compatibility: &ApiCompatibility, state: TaskState<'_>) -> &'static str {
    match state {
        TaskState::Queued | TaskState::Delayed => "QUEUED",
        TaskState::Running => "RUNNING",
        TaskState::Ended(result) => match result.outcome {
            Outcome::Completed => compatibility.completed_word,
            Outcome::Failed | Outcome::Cancelled | Outcome::Dead => "FAILED",
        },
    }
}

/// Builds the response to `GET /status/{id}`. `missing` is the reason why no worker can run the task, if there is such
/// a reason.
pub(super) fn status(
    compatibility: &ApiCompatibility,
    task: &Task,
    state: TaskState<'_>,
    missing: Option<String>,
) -> Response {
    let times = task.times;
    let mut body = Vec::with_capacity(256);
    begin(&mut body, task, status_word(compatibility, state));
    let _ = write!(body, ",\"function_id\":\"{}\",\"attempts\":{}", task.call.function, task.attempts);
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
    if let (Some(why), TaskState::Queued | TaskState::Delayed) = (missing, state) {
        let _ = write!(body, ",\"missing\":{}", serde_json::Value::from(why));
    }
    body.push(b'}');
    Response { status: 200, body }
}

/// `GET /result/{id}`.
pub(super) fn result(
    compatibility: &ApiCompatibility,
    task: &Task,
    state: TaskState<'_>,
    value: &[u8],
) -> Response {
    let status = if matches!(state, TaskState::Ended(_)) { 200 } else { compatibility.pending_status };
    let mut body = Vec::new();
    write_result(compatibility, task, state, value, &mut body);
    Response { status, body }
}

/// Writes a task's status and result. The `output`, `traceback` and `error` fields are omitted when they are empty.
pub(super) fn write_result(
    compatibility: &ApiCompatibility,
    task: &Task,
    state: TaskState<'_>,
    value: &[u8],
    into: &mut Vec<u8>,
) {
    let result = match state {
        TaskState::Ended(result) => Some(result),
        TaskState::Queued | TaskState::Delayed | TaskState::Running => None,
    };
    into.reserve(128 + value.len().div_ceil(3) * 4);
    begin(into, task, status_word(compatibility, state));
    into.extend_from_slice(b",\"result\":\"");
    base64::encode(value, into);
    into.push(b'"');
    if let Some(result) = result {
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

/// The response to calls that refer to missing data. The client uploads the data and retries.
pub(super) fn missing_data(missing: &BTreeSet<DataId>) -> Response {
    let ids: Vec<String> = missing.iter().map(|id| format!("\"{id}\"")).collect();
    let detail = "send this data first: PUT /data/SHA256";
    let body = format!("{{\"detail\":\"{detail}\",\"missing\":[{}]}}", ids.join(","));
    Response { status: 409, body: body.into_bytes() }
}

fn begin(body: &mut Vec<u8>, task: &Task, status: &str) {
    body.extend_from_slice(b"{\"task_id\":\"");
    body.extend_from_slice(&task.id.text());
    body.extend_from_slice(b"\",\"status\":\"");
    body.extend_from_slice(status.as_bytes());
    body.push(b'"');
}

/// Writes the entry for one task in the response to `GET /tasks`.
pub(super) fn write_task(
    compatibility: &ApiCompatibility,
    task: &Task,
    state: TaskState<'_>,
    into: &mut String,
) {
    let word = match state {
        TaskState::Queued => "queued",
        TaskState::Delayed => "delayed",
        TaskState::Running => "running",
        TaskState::Ended(result) => match result.outcome {
            Outcome::Completed => "completed",
            Outcome::Failed => "failed",
            Outcome::Cancelled => "cancelled",
            Outcome::Dead => "dead",
        },
    };
    let _ = write!(
        into,
        "{{\"task_id\":\"{}\",\"function_id\":\"{}\",\"status\":\"{}\",\"state\":\"{word}\",\"attempts\":{},\
         \"accepted_at\":{:.6}}}",
        task.id,
        task.call.function,
        status_word(compatibility, state),
        task.attempts,
        task.times.accepted as f64 / 1e6
    );
}

/// Writes one entry of `GET /workers`, for a worker that is connected to `core`.
pub(super) fn write_worker(mode: Mode, core: CoreId, worker: &Worker, info: &WorkerInfo, into: &mut String) {
    let texts = serde_json::json!({
        "python": &*info.python,
        "dill": &*info.dill,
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
         \"done\":{},\"failed\":{},{}",
        info.id,
        core.0,
        info.pid,
        info.slots,
        info.window,
        worker.tasks(),
        worker.done,
        worker.failed,
        &texts.to_string()[1..]
    );
}

/// `GET /functions`.
pub(super) fn functions(functions: &Functions) -> Vec<u8> {
    let number = |number: Option<u64>| number.map_or("null".to_owned(), |number| number.to_string());
    let mut text = String::from("{\"functions\":[");
    for (index, (id, function)) in functions.iter().enumerate() {
        let name = serde_json::Value::from(&*function.name);
        let comma = if index == 0 { "" } else { "," };
        let _ = write!(
            text,
            "{comma}{{\"function_id\":\"{id}\",\"name\":{name},\"bytes\":{},\"protocol\":{},\"python\":{},\
             \"ran_us\":{}}}",
            function.code.len(),
            number(function.protocol.map(u64::from)),
            serde_json::Value::from(function.python.as_deref()),
            number(function.run_us),
        );
    }
    text.push_str("]}");
    text.into_bytes()
}
