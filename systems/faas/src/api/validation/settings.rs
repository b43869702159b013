//! The function's settings in `POST /register_function`.

use super::ValidationError;
use super::field_errors::{self, FieldErrors};
use crate::apps;
use crate::functions::{FunctionSettings, RateLimit, RetryFilter};
use serde_json::Value;

/// The maximum length of the worker label in the `queue` field, and of the names in an application, in bytes.
const LABEL_MAX: usize = 255;

/// The maximum length of a qualified name, in bytes.
const QUALIFIED_NAME_MAX: usize = 1024;

/// The maximum number of environment variables, and the maximum bytes of all their names and values.
const VARIABLES_MAX: usize = 1000;
const ENV_BYTES_MAX: usize = 64 * 1024 - 1;

/// The highest concurrency limit.
const CONCURRENCY_MAX: i64 = 1_000_000;

/// The maximum number of classes in `retry_on` or `dont_retry_on`. Their names have the same rules as labels.
const CLASSES_MAX: usize = 100;

/// Parses the settings in the body of a registration.
pub(crate) fn function_settings(body: &[u8]) -> Result<FunctionSettings, ValidationError> {
    let value = field_errors::json(body)?;
    let mut errors = FieldErrors::default();
    let Some(fields) = errors.fields(&value, &["body"]) else { return Err(errors.finish()) };
    let queue = errors.optional_text(fields, &["body", "queue"]);
    if !queue.is_none_or(is_label) {
        let message =
            format!("a label must have 1 to {LABEL_MAX} bytes, and no comma, space or control character");
        errors.add(&["body", "queue"], &message, "value_error.label");
    }
    let env = fields.get("env").filter(|env| !env.is_null()).map(|env| variables(env, &mut errors));
    let concurrency = errors.integer(fields, &["body", "concurrency"], (1, CONCURRENCY_MAX));
    let given = |name: &str| fields.get(name).filter(|value| !value.is_null());
    let rate_limit = given("rate_limit").and_then(|value| rate_limit(value, &mut errors));
    // An empty `retry_on` is refused, because it could mean either all exceptions or none.
    let [retry_on, dont_retry_on] = [("retry_on", 1), ("dont_retry_on", 0)].map(|(field, count_min)| {
        given(field).and_then(|value| classes(value, field, count_min, &mut errors)).unwrap_or_default()
    });
    if !errors.is_empty() {
        return Err(errors.finish());
    }
    Ok(FunctionSettings {
        queue: queue.map(Box::from),
        env: env.unwrap_or_default().into(),
        concurrency: concurrency.map(|limit| limit as u32),
        rate_limit,
        retry_filter: RetryFilter { retry_on, dont_retry_on },
    })
}

/// Parses the field `qualified_name` of a registration, which is empty if it is missing.
pub(crate) fn qualified_name(body: &[u8]) -> Result<Box<str>, ValidationError> {
    #[derive(serde::Deserialize)]
    struct Body {
        qualified_name: Option<String>,
    }
    let name = serde_json::from_slice(body).map(|body: Body| body.qualified_name.unwrap_or_default());
    name.ok().filter(|name| name.len() <= QUALIFIED_NAME_MAX).map(Box::from).ok_or_else(|| {
        let message = format!("ensure this value is a string of at most {QUALIFIED_NAME_MAX} bytes");
        FieldErrors::one(&["body", "qualified_name"], &message, "value_error.name")
    })
}

/// Parses the body of `POST /app/register_function`, and returns the function's name and settings.
pub(crate) fn app_function(body: &[u8]) -> Result<(String, FunctionSettings), ValidationError> {
    let mut settings = function_settings(body)?;
    let value = field_errors::json(body)?;
    let mut errors = FieldErrors::default();
    let [app, name] = ["app", "name"].map(|field| {
        let text = value[field].as_str().unwrap_or_default();
        if !(1..=LABEL_MAX).contains(&text.len()) {
            let message = format!("a name must have 1 to {LABEL_MAX} bytes");
            errors.add(&["body", field], &message, "value_error.name");
        }
        text
    });
    if !settings.env.is_empty() {
        errors.add(&["body", "env"], "an application uses the environment of its workers", "value_error.env");
    }
    settings.queue = Some(apps::label(app, name, settings.queue.as_deref()));
    if errors.is_empty() { Ok((name.to_owned(), settings)) } else { Err(errors.finish()) }
}

fn rate_limit(value: &Value, errors: &mut FieldErrors) -> Option<RateLimit> {
    let limit =
        value.as_str().map_or_else(|| RateLimit::parse(&value.as_number()?.to_string()), RateLimit::parse);
    if limit.is_none() {
        let message =
            "a rate limit has the form 10/s, 100/m or 0.5/h, from one task a day to a million a second";
        errors.add(&["body", "rate_limit"], message, "value_error.rate_limit");
    }
    limit
}

/// Returns the names of exception classes, one on each line.
fn classes(value: &Value, field: &str, count_min: usize, errors: &mut FieldErrors) -> Option<Box<str>> {
    let list = value.as_array().filter(|list| (count_min..=CLASSES_MAX).contains(&list.len()));
    let names: Option<Vec<&str>> =
        list.and_then(|list| list.iter().map(|name| name.as_str().filter(|name| is_label(name))).collect());
    if names.is_none() {
        let message = format!(
            "ensure this value is a list of {count_min} to {CLASSES_MAX} class names, such as shop.errors.Busy"
        );
        errors.add(&["body", field], &message, "value_error.classes");
    }
    names.map(|names| names.join("\n").into())
}

fn is_label(text: &str) -> bool {
    (1..=LABEL_MAX).contains(&text.len()) && apps::is_word(text)
}

/// Returns the variables, sorted by name. Error messages never include a variable's value, because the value may be a secret.
fn variables(env: &Value, errors: &mut FieldErrors) -> Vec<(Box<str>, Box<str>)> {
    let mut found: Vec<(Box<str>, Box<str>)> = Vec::new();
    let Some(fields) = errors.fields(env, &["body", "env"]) else { return found };
    let bytes: usize =
        fields.iter().map(|(name, value)| name.len() + value.as_str().map_or(0, str::len)).sum();
    if fields.len() > VARIABLES_MAX || bytes > ENV_BYTES_MAX {
        let message =
            format!("ensure this value has at most {VARIABLES_MAX} variables and {ENV_BYTES_MAX} bytes");
        errors.add(&["body", "env"], &message, "value_error.env");
        return found;
    }
    for name in fields.keys() {
        let place = ["body", "env", name];
        let Some(value) = errors.text(fields, &place) else { continue };
        if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
            errors.add(
                &place,
                "a variable needs a name without `=`, and must not contain NUL",
                "value_error.env",
            );
        }
        found.push((name.as_str().into(), value.into()));
    }
    found.sort_unstable();
    found
}
