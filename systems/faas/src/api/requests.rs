//! Converts requests to validated values. Nothing here depends on the store.

use super::responses::{refusal, unknown_function};
use super::routes::Endpoint;
use super::validation::{self, Execute};
use crate::apps::FunctionKind;
use crate::config::Config;
use crate::dispatch::PAYLOAD_MAX;
use crate::functions::Function;
use crate::message::{Response, TaskFilter};
use crate::tasks::{Call, StateName, Submission};
use crate::{base64, pickle};
use machine::{Blob, Instant};
use web::Request;

/// The default and maximum number of tasks in a listing.
const LIST_DEFAULT: u64 = 100;
const LIST_MAX: u64 = 10_000;

/// The maximum number of task IDs in one page of a group.
const PAGE_MAX: u64 = 100_000;

/// Parses the body of `POST /register_function` or `/app/register_function`.
pub(super) fn registration(
    request: &Request<'_, Endpoint>,
    config: &Config,
    now: Instant,
) -> Result<Function, Response> {
    let body: &[u8] = &request.body;
    if request.to.function_kind() == FunctionKind::App {
        let (name, settings) = validation::app_function(body)?;
        return Ok(Function::new(&name, "", Blob::from(name.as_bytes().to_vec()), settings, now));
    }
    let form = validation::register(body)?;
    let settings = validation::function_settings(body)?;
    check_runtime(form.runtime.as_deref())?;
    let decoded = base64::decode(form.payload.as_bytes());
    let code = if config.compatibility.checks_functions {
        let code = decoded.map_err(|why| format!("it is not base64: {why}")).and_then(|code| {
            pickle::inspect_function(&code).map(|_| code).map_err(|error| error.to_string())
        });
        code.map_err(|why| refusal(400, &format!("the payload cannot be a function: {why}")))?
    } else {
        decoded.unwrap_or_else(|_| form.payload.as_bytes().to_vec())
    };
    check_length(&code)?;
    let function =
        Function::new(&form.name, &form.python.unwrap_or_default(), Blob::from(code), settings, now);
    Ok(Function { qualified_name: validation::qualified_name(body)?, ..function })
}

/// Checks that the runtime is supported. The default is Python.
fn check_runtime(runtime: Option<&str>) -> Result<(), Response> {
    match runtime {
        // Clients of release 0.1.6 send the second name for a function with a rate limit or a retry filter.
        None | Some("python" | "python+limits") => Ok(()),
        Some("wasm") => Err(refusal(400, "WebAssembly functions are not supported yet")),
        Some(_) => Err(refusal(400, "the runtime is unknown: only \"python\" is supported")),
    }
}

/// Parses the body of `POST /execute_function` or `/app/execute_function`.
pub(super) fn call(request: &Request<'_, Endpoint>, config: &Config) -> Result<Submission, Response> {
    submission(validation::execute(&request.body)?, request.to.function_kind(), config)
}

/// Parses the body of `POST /execute_functions` or `/app/execute_functions`.
pub(super) fn batch(body: &[u8], kind: FunctionKind, config: &Config) -> Result<Vec<Submission>, Response> {
    let forms = validation::batch(body, config.limits.batch_max)?;
    forms.into_iter().map(|form| submission(form, kind, config)).collect()
}

fn submission(call: Execute<'_>, kind: FunctionKind, config: &Config) -> Result<Submission, Response> {
    let Execute { function, payload, timeout_ms, options, data, id, links } = call;
    if FunctionKind::of(function) != kind {
        return Err(unknown_function(&config.compatibility, function));
    }
    // A payload that is not valid base64 is passed on unchanged, and fails on the worker.
    let payload = base64::decode(payload.as_bytes()).unwrap_or_else(|_| payload.as_bytes().to_vec());
    check_length(&payload)?;
    let usual = u32::try_from(config.limits.task_timeout.as_millis()).unwrap_or(u32::MAX);
    let timeout_ms = timeout_ms.unwrap_or(usual);
    let call = Call { function, payload: Blob::from(payload), timeout_ms, options, data, links };
    Ok(Submission { id, call })
}

/// Checks that the payload is small enough to send to a worker.
fn check_length(payload: &[u8]) -> Result<(), Response> {
    if payload.len() <= PAYLOAD_MAX {
        return Ok(());
    }
    Err(refusal(413, &format!("a payload may have at most {PAYLOAD_MAX} bytes")))
}

/// Parses the query of `GET /tasks`. An empty parameter matches every task.
pub(super) fn task_filter(request: &Request<'_, Endpoint>) -> Result<TaskFilter, Response> {
    use StateName::{Cancelled, Completed, Dead, Delayed, Failed, Queued, Running, Waiting};
    let text = |name| request.query().get(name).filter(|text| !text.is_empty()).map(String::from);
    let states: &[StateName] = match &*text("state").unwrap_or_default().to_uppercase() {
        "" => &StateName::ALL,
        "QUEUED" => &[Queued, Delayed, Waiting],
        "READY" => &[Queued],
        "DELAYED" => &[Delayed],
        "WAITING" => &[Waiting],
        "RUNNING" => &[Running],
        "COMPLETED" | "COMPLETE" => &[Completed],
        "FAILED" => &[Failed, Cancelled, Dead],
        "ERROR" => &[Failed, Dead],
        "DEAD" => &[Dead],
        "CANCELLED" => &[Cancelled],
        _ => {
            let known = "QUEUED, DELAYED, WAITING, READY, RUNNING, COMPLETED, FAILED, ERROR, DEAD, CANCELLED";
            return Err(validation::query_word("state", known).into());
        }
    };
    Ok(TaskFilter {
        states: states.iter().map(|state| state.bit()).sum(),
        function: text("function"),
        group: text("group"),
        limit: integer(request, "limit", LIST_DEFAULT)?.min(LIST_MAX) as u32,
    })
}

/// Returns the name in the path `/groups/{name}`.
pub(super) fn group_name(request: &Request<'_, Endpoint>) -> String {
    request.parameters.get("name").into_owned()
}

/// Returns the offset and the limit of `GET /groups/{name}`.
pub(super) fn group_page(request: &Request<'_, Endpoint>) -> Result<(usize, usize), Response> {
    let offset = integer(request, "offset", 0)?.min(u32::MAX.into());
    Ok((offset as usize, integer(request, "limit", PAGE_MAX)?.min(PAGE_MAX) as usize))
}

pub(super) fn integer(request: &Request<'_, Endpoint>, name: &str, default: u64) -> Result<u64, Response> {
    Ok(request.query().get(name).map_or(Ok(default), |text| validation::query_integer(&text, name))?)
}

/// Returns how long the client wants to wait for a result, in milliseconds, capped at `wait_max`.
pub(super) fn wait_ms(request: &Request<'_, Endpoint>, config: &Config) -> Result<u64, Response> {
    let seconds = match request.query().get("wait") {
        None => 0.0,
        Some(text) => validation::query_seconds(&text, "wait")?,
    };
    Ok((seconds.min(config.limits.wait_max.as_secs_f64()) * 1000.0) as u64)
}

/// Whether the client wants a result as a bare pickle.
pub(super) fn is_raw(request: &Request<'_, Endpoint>) -> bool {
    request.query().get("raw").is_some_and(|value| value == "true")
}
