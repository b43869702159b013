//! The bodies of `POST /execute_function` and `/execute_functions`.

use super::ValidationError;
use super::field_errors::{self, FieldErrors, Fields};
use crate::data::DataId;
use crate::message::CallOptions;
use crate::tasks::{Links, Membership};
use crate::uuid::Uuid;
use core::ops::Bound;
use serde::Deserialize;
use serde_json::Value;
use std::borrow::Cow;
use std::sync::Arc;

/// The longest timeout and the longest retry delay of a task, in seconds: a week.
const SECONDS_MAX: f64 = 7.0 * 24.0 * 3600.0;

/// The longest time until a task's first attempt or its expiry, in seconds: 100 years. The shared store's script computes such a time in
/// microseconds as a floating-point number, which is exact until the year 2255.
const DELAY_SECONDS_MAX: f64 = 36_525.0 * 24.0 * 3600.0;

/// The maximum number of retries after an exception.
const RETRIES_MAX: u16 = 1000;

/// Priorities range from `-PRIORITY_MAX` to `PRIORITY_MAX`.
const PRIORITY_MAX: i8 = 10;

/// The maximum number of large arguments in one call.
const DATA_MAX: usize = 1000;

/// The maximum number of inputs of one call. An input is another task whose result the call needs.
const INPUTS_MAX: usize = 1_000_000;

/// The maximum number of times that a call may list the same input. For each occurrence, the service copies the input's result in order to
/// send it to the worker. Without a limit, a small request could exhaust the service's memory.
const INPUT_REPEATS_MAX: usize = 4;

/// The longest name of a group, in bytes.
const GROUP_NAME_MAX: usize = 255;

/// The maximum index within a group, and the maximum size of a group. JSON parsers that use floating point represent
/// all integers up to this value exactly.
const GROUP_NUMBER_MAX: u64 = (1 << 53) - 1;

/// The body of `POST /execute_function`.
#[derive(Debug)]
pub struct Execute<'b> {
    /// The function.
    pub function: Uuid,
    /// The pickled pair of arguments and keyword arguments, as base64.
    pub payload: Cow<'b, str>,
    /// The task's timeout, in milliseconds.
    pub timeout_ms: Option<u32>,
    /// The scheduling and retry options.
    pub options: CallOptions,
    /// The hashes of the large arguments, which are uploaded separately from the payload.
    pub data: Arc<[DataId]>,
    /// The task's ID, if the client has chosen it.
    pub id: Option<Uuid>,
    /// The task's inputs and group.
    pub(crate) links: Option<Arc<Links>>,
}

#[derive(Deserialize)]
struct ExecuteBody<'b> {
    #[serde(borrow)]
    function_id: Cow<'b, str>,
    #[serde(borrow)]
    payload: Cow<'b, str>,
    #[serde(default)]
    timeout_s: Option<f64>,
    #[serde(default)]
    retries: Option<u16>,
    #[serde(default)]
    retry_delay_s: Option<f64>,
    #[serde(default)]
    delay_s: Option<f64>,
    #[serde(default)]
    priority: Option<i8>,
    #[serde(default)]
    data: Option<Vec<String>>,
    #[serde(borrow)]
    task_id: Option<&'b str>,
    #[serde(borrow)]
    inputs: Option<Vec<&'b str>>,
    group: Option<String>,
    group_index: Option<u64>,
    group_size: Option<u64>,
    group_chunksize: Option<u64>,
    expires_s: Option<f64>,
    ignore_result: Option<bool>,
}

#[derive(Deserialize)]
struct BatchBody<'b> {
    #[serde(borrow)]
    tasks: Vec<ExecuteBody<'b>>,
}

impl<'b> ExecuteBody<'b> {
    /// Returns `None` if a value is invalid.
    fn parse(self) -> Option<Execute<'b>> {
        let id = match self.task_id {
            Some(text) => Some(Uuid::parse(text)?),
            None => None,
        };
        let inputs: Vec<Uuid> = self.inputs.into_iter().flatten().map(Uuid::parse).collect::<Option<_>>()?;
        let (index, size, chunksize) = (self.group_index, self.group_size, self.group_chunksize);
        let group = self.group.map(|name| Membership { name: name.into(), index, size, chunksize });
        let timeout_ms = match self.timeout_s {
            None => None,
            Some(seconds) if seconds > 0.0 => Some(milliseconds(seconds)?.max(1)),
            Some(_) => return None,
        };
        let expires_ms = match self.expires_s {
            Some(seconds) => Some(delay_milliseconds(seconds)?),
            None => None,
        };
        let options = CallOptions {
            retries: self.retries.unwrap_or(0),
            retry_delay_ms: milliseconds(self.retry_delay_s.unwrap_or(0.0))?,
            delay_ms: delay_milliseconds(self.delay_s.unwrap_or(0.0))?,
            priority: self.priority.unwrap_or(0),
            reads_data: self.data.is_some(),
            expires_ms,
            ignores_result: self.ignore_result.unwrap_or(false),
        };
        let data = self.data.unwrap_or_default();
        let is_valid = options.retries <= RETRIES_MAX
            && (-PRIORITY_MAX..=PRIORITY_MAX).contains(&options.priority)
            && data.len() <= DATA_MAX
            && inputs.len() <= INPUTS_MAX
            && overused_input(&inputs).is_none()
            && index.max(size).max(chunksize) <= Some(GROUP_NUMBER_MAX)
            && group.as_ref().is_none_or(|group| is_group_name(&group.name));
        if !is_valid {
            return None;
        }
        let data: Arc<[DataId]> = if data.is_empty() {
            Arc::default()
        } else {
            data.iter().map(|id| DataId::parse(id)).collect::<Option<_>>()?
        };
        let function = Uuid::parse(&self.function_id)?;
        let links = Links::new(inputs, group);
        Some(Execute { function, payload: self.payload, timeout_ms, options, data, id, links })
    }
}

/// Returns an input that occurs more than `INPUT_REPEATS_MAX` times.
fn overused_input(inputs: &[Uuid]) -> Option<Uuid> {
    let mut sorted = inputs.to_vec();
    sorted.sort_unstable();
    sorted.chunk_by(Uuid::eq).find_map(|copies| copies.get(INPUT_REPEATS_MAX).copied())
}

fn is_group_name(name: &str) -> bool {
    (1..=GROUP_NAME_MAX).contains(&name.len())
}

fn milliseconds(seconds: f64) -> Option<u32> {
    (0.0..=SECONDS_MAX).contains(&seconds).then_some((seconds * 1000.0) as u32)
}

fn delay_milliseconds(seconds: f64) -> Option<u64> {
    (0.0..=DELAY_SECONDS_MAX).contains(&seconds).then_some((seconds * 1000.0) as u64)
}

/// Parses the body of `POST /execute_function`.
pub fn execute(body: &[u8]) -> Result<Execute<'_>, ValidationError> {
    if let Some(execute) = serde_json::from_slice(body).ok().and_then(ExecuteBody::parse) {
        return Ok(execute);
    }
    let value = field_errors::json(body)?;
    let mut errors = FieldErrors::default();
    match errors.fields(&value, &["body"]).and_then(|fields| call(fields, &["body"], &mut errors)) {
        Some(execute) => Ok(execute),
        None => Err(errors.finish()),
    }
}

/// Parses a batch of at most `calls_max` calls.
pub fn batch(body: &[u8], calls_max: usize) -> Result<Vec<Execute<'_>>, ValidationError> {
    if let Ok(BatchBody { tasks }) = serde_json::from_slice::<BatchBody<'_>>(body)
        && tasks.len() <= calls_max
    {
        let calls: Option<Vec<_>> = tasks.into_iter().map(ExecuteBody::parse).collect();
        if let Some(calls) = calls {
            return Ok(calls);
        }
    }
    let value = field_errors::json(body)?;
    let mut errors = FieldErrors::default();
    let mut calls = Vec::new();
    if let Some(fields) = errors.fields(&value, &["body"]) {
        for (at, task) in errors.list(fields, &["body", "tasks"], calls_max).iter().enumerate() {
            let at = at.to_string();
            let place = ["body", "tasks", &at];
            let call = errors.fields(task, &place).and_then(|fields| call(fields, &place, &mut errors));
            calls.extend(call);
        }
    }
    if errors.is_empty() { Ok(calls) } else { Err(errors.finish()) }
}

/// Parses one call from generic JSON, or adds its errors to `errors`.
fn call(fields: &Fields, place: &[&str], errors: &mut FieldErrors) -> Option<Execute<'static>> {
    let under = |name: &'static str| -> Vec<&str> { place.iter().copied().chain([name]).collect() };
    let before = errors.len();
    let function = errors.uuid(fields, &under("function_id"));
    let payload = errors.text(fields, &under("payload"));
    let mut seconds = |name, least| errors.number(fields, &under(name), (least, SECONDS_MAX));
    let timeout = seconds("timeout_s", Bound::Excluded(0.0));
    let retry_delay = seconds("retry_delay_s", Bound::Included(0.0));
    let [delay, expires] = ["delay_s", "expires_s"]
        .map(|name| errors.number(fields, &under(name), (Bound::Included(0.0), DELAY_SECONDS_MAX)));
    let ignores_result = fields.get("ignore_result").and_then(Value::as_bool);
    if ignores_result.is_none() && has(fields, "ignore_result") {
        errors.add(&under("ignore_result"), "value could not be parsed to a boolean", "type_error.bool");
    }
    let retries = errors.integer(fields, &under("retries"), (0, RETRIES_MAX.into()));
    let priority = errors.integer(fields, &under("priority"), ((-PRIORITY_MAX).into(), PRIORITY_MAX.into()));
    let data = match fields.get("data") {
        None | Some(Value::Null) => Vec::new(),
        Some(_) => errors.hashes(fields, &under("data"), DATA_MAX),
    };
    let id = has(fields, "task_id").then(|| errors.uuid(fields, &under("task_id"))).flatten();
    let links = links(fields, place, errors);
    if errors.len() > before {
        return None;
    }
    let milliseconds = |seconds: Option<f64>| (seconds.unwrap_or(0.0) * 1000.0) as u32;
    let options = CallOptions {
        retries: retries.unwrap_or(0) as u16,
        retry_delay_ms: milliseconds(retry_delay),
        delay_ms: delay.and_then(delay_milliseconds).unwrap_or(0),
        priority: priority.unwrap_or(0) as i8,
        reads_data: fields.get("data").is_some_and(Value::is_array),
        expires_ms: expires.and_then(delay_milliseconds),
        ignores_result: ignores_result.unwrap_or(false),
    };
    Some(Execute {
        function: function?,
        payload: payload?.to_owned().into(),
        timeout_ms: timeout.map(|timeout| milliseconds(Some(timeout)).max(1)),
        options,
        data: data.into(),
        id,
        links,
    })
}

/// Parses a call's inputs and group from generic JSON, and adds their errors to `errors`.
fn links(fields: &Fields, place: &[&str], errors: &mut FieldErrors) -> Option<Arc<Links>> {
    let under = |name| [place, &[name]].concat();
    let inputs = has(fields, "inputs").then(|| errors.uuids(fields, &under("inputs"), INPUTS_MAX));
    if let Some(id) = inputs.as_deref().and_then(overused_input) {
        let message =
            format!("{id} occurs more than {INPUT_REPEATS_MAX} times: list it once, and reuse its index");
        errors.add(&under("inputs"), &message, "value_error.inputs");
    }
    let name = errors.optional_text(fields, &under("group"));
    if !name.is_none_or(is_group_name) {
        let message = format!("a group's name must have 1 to {GROUP_NAME_MAX} bytes");
        errors.add(&under("group"), &message, "value_error.group");
    }
    let [index, size, chunksize] = ["group_index", "group_size", "group_chunksize"].map(|name| {
        errors.integer(fields, &under(name), (0, GROUP_NUMBER_MAX as i64)).map(|number| number as u64)
    });
    Links::new(
        inputs.unwrap_or_default(),
        name.map(|name| Membership { name: name.into(), index, size, chunksize }),
    )
}

fn has(fields: &Fields, name: &str) -> bool {
    fields.get(name).is_some_and(|value| !value.is_null())
}
