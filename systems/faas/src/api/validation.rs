//! Validation of requests.
//!
//! A valid body is parsed once, without copying its strings. An invalid body is parsed again as generic JSON, so that
//! all of its errors can be listed.

mod calls;
mod field_errors;
mod settings;

pub use calls::{Execute, batch, execute};
pub(crate) use settings::{app_function, function_settings, qualified_name};

use crate::uuid::Uuid;
use core::ops::Bound;
use field_errors::FieldErrors;
use serde::Deserialize;
use std::borrow::Cow;

/// All errors of a request, as the JSON body of a 422.
#[derive(Clone, Debug, PartialEq)]
pub struct ValidationError(pub String);

/// The body of `POST /register_function`.
#[derive(Debug, Deserialize, PartialEq)]
pub struct Register<'b> {
    /// The function's name, as chosen by its author.
    #[serde(borrow)]
    pub name: Cow<'b, str>,
    /// The pickled callable, as base64.
    #[serde(borrow)]
    pub payload: Cow<'b, str>,
    /// The runtime that executes the function. The default is Python.
    #[serde(default)]
    pub runtime: Option<String>,
    /// The Python version that pickled the callable, such as `3.11`. Clients send it if the callable was pickled by
    /// value.
    #[serde(default)]
    pub python: Option<String>,
}

/// Parses the body of `POST /register_function`.
pub fn register(body: &[u8]) -> Result<Register<'_>, ValidationError> {
    if let Ok(register) = serde_json::from_slice::<Register<'_>>(body)
        && register.python.as_deref().is_none_or(is_minor_version)
    {
        return Ok(register);
    }
    let value = field_errors::json(body)?;
    let mut errors = FieldErrors::default();
    if let Some(fields) = errors.fields(&value, &["body"]) {
        let name = errors.text(fields, &["body", "name"]);
        let payload = errors.text(fields, &["body", "payload"]);
        let runtime = errors.optional_text(fields, &["body", "runtime"]).map(str::to_owned);
        let python = errors.optional_text(fields, &["body", "python"]).map(str::to_owned);
        if !python.as_deref().is_none_or(is_minor_version) {
            errors.add(&["body", "python"], "value is not a version such as 3.11", "value_error.version");
        }
        if let (Some(name), Some(payload), true) = (name, payload, errors.is_empty()) {
            let (name, payload) = (name.to_owned().into(), payload.to_owned().into());
            return Ok(Register { name, payload, runtime, python });
        }
    }
    Err(errors.finish())
}

/// Whether `text` has the form `MAJOR.MINOR`.
fn is_minor_version(text: &str) -> bool {
    let is_number = |part: &str| (1..=3).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit());
    text.split_once('.').is_some_and(|(major, minor)| is_number(major) && is_number(minor))
}

/// The body of `POST /results` and `POST /cancel`.
#[derive(Deserialize)]
struct TaskIds<'b> {
    #[serde(borrow)]
    task_ids: Vec<&'b str>,
    #[serde(default)]
    wait_s: Option<f64>,
    #[serde(default)]
    inline_max: Option<u64>,
}

/// Parses a list of at most `ids_max` task IDs, and the number of seconds to wait for the tasks.
pub(crate) fn task_ids(body: &[u8], ids_max: usize) -> Result<(Vec<Uuid>, f64), ValidationError> {
    results(body, ids_max).map(|(ids, wait_s, _)| (ids, wait_s))
}

/// Like [`task_ids`], but also returns the size in bytes above which a result is left out of the response.
pub(crate) fn results(body: &[u8], ids_max: usize) -> Result<(Vec<Uuid>, f64, Option<u64>), ValidationError> {
    if let Ok(TaskIds { task_ids, wait_s, inline_max }) = serde_json::from_slice(body)
        && task_ids.len() <= ids_max
        && wait_s.is_none_or(|seconds| seconds >= 0.0)
        && let Some(ids) = task_ids.into_iter().map(Uuid::parse).collect::<Option<Vec<_>>>()
    {
        return Ok((ids, wait_s.unwrap_or(0.0), inline_max));
    }
    let value = field_errors::json(body)?;
    let mut errors = FieldErrors::default();
    let Some(fields) = errors.fields(&value, &["body"]) else { return Err(errors.finish()) };
    let ids = errors.uuids(fields, &["body", "task_ids"], ids_max);
    let wait_s = errors.number(fields, &["body", "wait_s"], (Bound::Included(0.0), f64::MAX)).unwrap_or(0.0);
    let inline_max = errors.integer(fields, &["body", "inline_max"], (0, i64::MAX)).map(|bytes| bytes as u64);
    if errors.is_empty() { Ok((ids, wait_s, inline_max)) } else { Err(errors.finish()) }
}

/// Parses the ID in the path parameter `name`.
pub fn path_id(text: &str, name: &str) -> Result<Uuid, ValidationError> {
    Uuid::parse(text)
        .ok_or_else(|| FieldErrors::one(&["path", name], "value is not a valid uuid", "type_error.uuid"))
}

/// Parses the query parameter `name` as a non-negative number of seconds.
pub(crate) fn query_seconds(text: &str, name: &str) -> Result<f64, ValidationError> {
    let seconds = text.trim().parse::<f64>().ok().filter(|seconds| seconds.is_finite() && *seconds >= 0.0);
    seconds
        .ok_or_else(|| FieldErrors::one(&["query", name], "value is not a valid float", "type_error.float"))
}

/// Parses the query parameter `name` as a non-negative integer.
pub(crate) fn query_integer(text: &str, name: &str) -> Result<u64, ValidationError> {
    text.trim()
        .parse::<u64>()
        .map_err(|_| FieldErrors::one(&["query", name], "value is not a valid integer", "type_error.integer"))
}

/// Returns the error for a query parameter whose value is not one of `known`.
#[must_use]
pub(crate) fn query_word(name: &str, known: &str) -> ValidationError {
    FieldErrors::one(&["query", name], &format!("value is none of {known}"), "type_error.enum")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::DataId;
    use crate::message::CallOptions;
    use serde_json::{Value, json};

    const ID: &str = "7c9e6679-7425-40de-944b-e07fc1f90ae7";

    fn errors(error: ValidationError) -> Vec<String> {
        let value: Value = serde_json::from_str(&error.0).expect("the body should be JSON");
        let details = value["detail"].as_array().expect("`detail` should be a list").iter();
        details
            .map(|each| {
                let place = each["loc"].as_array().expect("`loc` should be a list").iter();
                let place: Vec<String> = place.map(|part| part.to_string().replace('"', "")).collect();
                format!("{}: {}", place.join("."), each["type"].as_str().expect("`type` should be a string"))
            })
            .collect()
    }

    #[test]
    fn parses_valid_requests() {
        let body = r#"{"name":"f","payload":"gAR9\nlC4=\n"}"#;
        let read = register(body.as_bytes()).expect("the request should be valid");
        assert_eq!((&*read.name, &*read.payload, read.runtime), ("f", "gAR9\nlC4=\n", None));
        let read = |runtime: &str| {
            let body = format!(r#"{{"name":"f","payload":"","runtime":{runtime}}}"#);
            register(body.as_bytes()).map(|read| read.runtime)
        };
        assert_eq!(read("null"), Ok(None));
        assert_eq!(read(r#""wasm""#), Ok(Some("wasm".to_owned())));
        assert_eq!(errors(read("7").unwrap_err()), ["body.runtime: type_error.str"]);
        let python = |version: &str| {
            let body = format!(r#"{{"name":"f","payload":"","python":"{version}","pickler":"cloudpickle"}}"#);
            register(body.as_bytes()).map(|read| read.python)
        };
        assert_eq!(python("3.11"), Ok(Some("3.11".to_owned())));
        for wrong in ["", "3", "3.11.7", "3.x"] {
            assert_eq!(errors(python(wrong).unwrap_err()), ["body.python: value_error.version"], "{wrong}");
        }
        let body = format!(r#"{{"payload":"x","function_id":"{ID}","more":[1],"timeout_s":0.5}}"#);
        let read = execute(body.as_bytes()).expect("the request should be valid");
        assert_eq!((read.function.to_string(), read.timeout_ms), (ID.to_owned(), Some(500)));
        assert_eq!((read.options, read.data.len()), (CallOptions::default(), 0));
        let hash = "0f".repeat(32);
        let more = format!(
            r#""retries":2,"retry_delay_s":0.5,"delay_s":null,"priority":-3,"data":["{hash}"],"timeout_s":null"#
        );
        let body = format!(r#"{{"payload":"x","function_id":"{ID}",{more}}}"#);
        let read = execute(body.as_bytes()).expect("the request should be valid");
        let options = CallOptions {
            retries: 2,
            retry_delay_ms: 500,
            priority: -3,
            reads_data: true,
            ..CallOptions::default()
        };
        assert_eq!((read.options, &*read.data), (options, &[DataId([15; 32])][..]));
        let body = format!(r#"{{"tasks":[{{"function_id":"{ID}","payload":""}}]}}"#);
        assert_eq!(batch(body.as_bytes(), 5).map(|calls| calls.len()), Ok(1));
        assert_eq!(batch(br#"{"tasks":[]}"#, 5).map(|calls| calls.len()), Ok(0));
    }

    #[test]
    fn parses_lists_of_task_ids() {
        let read = |body: &str| task_ids(body.as_bytes(), 2).map(|(ids, wait_s)| (ids.len(), wait_s));
        let two = format!(r#""task_ids":["{ID}","{ID}"]"#);
        assert_eq!(read(&format!("{{{two}}}")), Ok((2, 0.0)));
        assert_eq!(read(&format!(r#"{{{two},"wait_s":2.5}}"#)), Ok((2, 2.5)));
        assert_eq!(read(r#"{"task_ids":[]}"#), Ok((0, 0.0)));
        let check = |body: &str, expected: &[&str]| {
            assert_eq!(
                errors(read(body).expect_err("the request should have been rejected")),
                expected,
                "{body}"
            );
        };
        check("{}", &["body.task_ids: value_error.missing"]);
        check(r#"{"task_ids":["x","y","z"]}"#, &["body.task_ids: value_error.list.max_items"]);
        check(
            r#"{"task_ids":["x"],"wait_s":-1}"#,
            &["body.task_ids.0: type_error.uuid", "body.wait_s: value_error.number.not_ge"],
        );
    }

    #[test]
    fn every_error_is_listed_with_its_location() {
        #[track_caller]
        fn check(body: &str, expected: &[&str]) {
            let error = execute(body.as_bytes()).expect_err("the request should have been rejected");
            assert_eq!(errors(error), expected, "{body}");
        }
        check("", &["body: value_error.missing"]);
        check("null", &["body: value_error.missing"]);
        check("[]", &["body: type_error.dict"]);
        check("{}", &["body.function_id: value_error.missing", "body.payload: value_error.missing"]);
        check(
            r#"{"function_id":"seven","payload":7}"#,
            &["body.function_id: type_error.uuid", "body.payload: type_error.str"],
        );
        check(
            r#"{"function_id":7,"payload":null}"#,
            &["body.function_id: type_error.uuid", "body.payload: type_error.none.not_allowed"],
        );
        check(
            &format!(r#"{{"function_id":"{ID}","payload":"","timeout_s":0}}"#),
            &["body.timeout_s: value_error.number.not_gt"],
        );
        check(
            &format!(r#"{{"function_id":"{ID}","payload":"","timeout_s":"soon"}}"#),
            &["body.timeout_s: type_error.float"],
        );
        let wrong = r#""retries":-1,"retry_delay_s":-1,"delay_s":1e10,"priority":1.5,"data":["x",7]"#;
        check(
            &format!(r#"{{"function_id":"{ID}","payload":"",{wrong}}}"#),
            &[
                "body.retry_delay_s: value_error.number.not_ge",
                "body.delay_s: value_error.number.not_le",
                "body.retries: value_error.number.not_ge",
                "body.priority: type_error.integer",
                "body.data.0: value_error.sha256",
                "body.data.1: value_error.sha256",
            ],
        );
        check("{\"a\":\n  x}", &["body.8: value_error.jsondecode"]);
        let error = batch(br#"{"tasks":[{}, 5]}"#, 5).expect_err("the request should have been rejected");
        assert_eq!(
            errors(error),
            [
                "body.tasks.0.function_id: value_error.missing",
                "body.tasks.0.payload: value_error.missing",
                "body.tasks.1: type_error.dict"
            ]
        );
        assert_eq!(
            errors(batch(br#"{"tasks":[1,2,3]}"#, 2).unwrap_err()),
            ["body.tasks: value_error.list.max_items"]
        );
        assert_eq!(errors(batch(b"{}", 2).unwrap_err()), ["body.tasks: value_error.missing"]);
        assert_eq!(errors(path_id("x", "task_id").unwrap_err()), ["path.task_id: type_error.uuid"]);
        assert_eq!(errors(query_seconds("soon", "wait").unwrap_err()), ["query.wait: type_error.float"]);
        assert_eq!(query_integer("7", "limit"), Ok(7));
        for text in ["x", "1.5", "-1", ""] {
            let error = query_integer(text, "limit").unwrap_err();
            assert_eq!(errors(error), ["query.limit: type_error.integer"], "{text:?}");
        }
    }

    #[test]
    fn a_missing_field_is_reported_as_fastapi_does() {
        let error =
            register(br#"{"name":"f"}"#).expect_err("a request without a payload should have been rejected");
        let value: Value = serde_json::from_str(&error.0).expect("the body should be JSON");
        let expected = json!({"detail":[{"loc":["body","payload"],"msg":"field required","type":"value_error.missing"}]});
        assert_eq!(value, expected);
    }
}
