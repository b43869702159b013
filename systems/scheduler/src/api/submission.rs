//! Parses job submissions. An unknown field is rejected, with an error message that quotes its name and suggests the most similar known
//! field.

use crate::job::{JobOptions, JobSpec, parse_duration};
use serde::Deserialize as _;
use serde_json::{Map, Value};

/// The maximum length of a job's name, in bytes.
const NAME_MAX: usize = 100;

/// The maximum number of retries after a failure. A job's history has space to record this many retries.
const RETRIES_MAX: f64 = 20.0;

/// The maximum and default delay before the first retry, in seconds.
const RETRY_DELAY_MAX_S: f64 = 3600.0;
const RETRY_DELAY_S: f64 = 1.0;

/// The JSON type that a field must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Text,
    Texts,
    Variables,
    Number,
    Seconds,
    Labels,
    Flag,
}

/// All fields, most common first. If an unknown field resembles no known field, the error message lists the known
/// fields in this order.
const FIELDS: &[(&str, Kind)] = &[
    ("program", Kind::Text),
    ("interpreter", Kind::Text),
    ("args", Kind::Texts),
    ("stdin", Kind::Text),
    ("env", Kind::Variables),
    ("timeout_s", Kind::Seconds),
    ("cpu", Kind::Number),
    ("memory_mb", Kind::Number),
    ("at_most_once", Kind::Flag),
    ("name", Kind::Text),
    ("retries", Kind::Number),
    ("retry_delay_s", Kind::Seconds),
    ("after", Kind::Texts),
    ("after_any", Kind::Texts),
    ("array", Kind::Text),
    ("inputs", Kind::Text),
    ("outputs", Kind::Texts),
    ("keep_output", Kind::Flag),
    ("secrets", Kind::Texts),
    ("labels", Kind::Labels),
    ("directory", Kind::Text),
    ("private_directory", Kind::Flag),
    ("grace_s", Kind::Seconds),
    ("soft_limits", Kind::Flag),
    ("notify", Kind::Text),
    ("user", Kind::Text),
    ("like_cron", Kind::Flag),
];

impl Kind {
    fn allows(self, value: &Value) -> bool {
        match self {
            Self::Text => value.is_string(),
            Self::Texts => value.as_array().is_some_and(|all| all.iter().all(Value::is_string)),
            Self::Variables => value.as_object().is_some_and(|all| all.values().all(Value::is_string)),
            Self::Number => value.is_number(),
            Self::Seconds => value.is_number() || value.is_string(),
            Self::Labels => value.is_object() || value.is_array(),
            Self::Flag => value.is_boolean(),
        }
    }

    const fn description(self) -> &'static str {
        match self {
            Self::Text => "a string",
            Self::Texts => "a list of strings",
            Self::Variables => "an object whose values are strings",
            Self::Number => "a number",
            Self::Seconds => "a number of seconds, or a duration such as \"36h\"",
            Self::Labels => "an object, or a list of NAME=VALUE",
            Self::Flag => "true or false",
        }
    }
}

/// Reads and validates a job.
///
/// Options that have no field of their own in `JobSpec` are stored among the job's environment variables, under names that no real variable
/// can have (see [`JobSpec::option`]). This keeps the stored format of jobs compatible across releases.
///
/// # Errors
/// Returns a message for the submitter if the job is invalid.
pub(super) fn parse(json: &[u8]) -> Result<JobSpec, String> {
    // Input that is not a JSON object is rejected below by `JobSpec::parse`.
    let mut fields = serde_json::from_slice::<Map<String, Value>>(json).unwrap_or_default();
    for (name, value) in &fields {
        check_field(name, value)?;
    }
    let mut spec = match convert_durations(&mut fields)? {
        true => JobSpec::parse(serde_json::json!(fields).to_string().as_bytes())?,
        false => JobSpec::parse(json)?,
    };
    let options = options(&fields)?;
    if spec.at_most_once && options.iter().any(|(name, _)| name == "=retries") {
        return Err("a job may have \"at_most_once\" or \"retries\", but not both".into());
    }
    spec.env.extend(options);
    let typed = JobOptions::deserialize(&fields).map_err(|error| error.to_string())?;
    typed.validate()?;
    spec.set_options(&typed);
    spec.record_unset(&fields);
    Ok(spec)
}

/// Like [`parse`], for a job that is part of a larger document.
pub(crate) fn parse_value(json: &Value) -> Result<JobSpec, String> {
    parse(json.to_string().as_bytes())
}

/// Replaces each duration that is given as text with its number of seconds. Returns whether any field was changed.
fn convert_durations(fields: &mut Map<String, Value>) -> Result<bool, String> {
    let mut has_text = false;
    for (name, _) in FIELDS.iter().filter(|(_, kind)| *kind == Kind::Seconds) {
        if let Some(value) = fields.get_mut(*name)
            && let Some(text) = value.as_str()
        {
            *value = parse_duration(text).map_err(|why| format!("{name:?}: {why}"))?.as_secs_f64().into();
            has_text = true;
        }
    }
    Ok(has_text)
}

/// Checks the JSON of a job as a node does. It does not check whether the referenced jobs, files and secrets exist.
///
/// # Errors
/// Returns a message for the user if the job is invalid.
pub fn check_job(job: &Value) -> Result<(), String> {
    parse_value(job).map(drop)
}

fn check_field(name: &str, value: &Value) -> Result<(), String> {
    match FIELDS.iter().find(|(known, _)| *known == name) {
        Some((_, kind)) if kind.allows(value) => Ok(()),
        Some((_, kind)) => Err(format!("{name:?} has to be {}", kind.description())),
        None => Err(match nearest(name) {
            Some(known) => format!("there is no field {name:?}: did you mean {known:?}?"),
            None => {
                let known: Vec<&str> = FIELDS.iter().map(|(known, _)| *known).collect();
                format!("there is no field {name:?}; a job has {}", known.join(", "))
            }
        }),
    }
}

/// Returns a known field that begins with the same three letters as `name`, preferring a long common prefix and a similar length. If there
/// is none, returns the known field that is an anagram of `name`.
fn nearest(name: &str) -> Option<&'static str> {
    let name = name.to_lowercase();
    let sorted = |text: &str| {
        let mut letters: Vec<char> = text.chars().filter(|each| each.is_alphanumeric()).collect();
        letters.sort_unstable();
        letters
    };
    let likeness = |known: &str| {
        let same = known.chars().zip(name.chars()).take_while(|(one, other)| one == other).count();
        (same >= 3).then(|| 2 * same as isize - known.len().abs_diff(name.len()) as isize)
    };
    let known = FIELDS.iter().map(|(known, _)| *known);
    let alike =
        known.clone().filter_map(|known| Some((likeness(known)?, known))).max_by_key(|(like, _)| *like);
    alike.map(|(_, known)| known).or_else(|| known.clone().find(|known| sorted(known) == sorted(&name)))
}

/// Validates the job's name and retry settings, and converts them to the pseudo environment variables that [`JobSpec::option`] reads.
fn options(fields: &Map<String, Value>) -> Result<Vec<(String, String)>, String> {
    let mut options = Vec::new();
    let mut add = |name: &str, value: String| options.push((name.to_owned(), value));
    if let Some(name) = fields.get("name").and_then(Value::as_str) {
        if name.is_empty() || name.len() > NAME_MAX || name.chars().any(char::is_control) {
            return Err(format!("\"name\" must have 1 to {NAME_MAX} bytes and no line breaks"));
        }
        add("=name", name.to_owned());
    }
    let number = |name: &str| fields.get(name).and_then(Value::as_f64);
    let (retries, delay_s) = (number("retries").unwrap_or(0.0), number("retry_delay_s"));
    if retries.fract() != 0.0 || !(0.0..=RETRIES_MAX).contains(&retries) {
        return Err(format!("\"retries\" has to be a whole number from 0 to {RETRIES_MAX}"));
    }
    if delay_s.is_some_and(|delay_s| !(0.0..=RETRY_DELAY_MAX_S).contains(&delay_s)) {
        return Err(format!("\"retry_delay_s\" has to be from 0 to {RETRY_DELAY_MAX_S}"));
    }
    if retries > 0.0 {
        add("=retries", retries.to_string());
        add("=retry_delay_ms", (delay_s.unwrap_or(RETRY_DELAY_S) * 1000.0).ceil().to_string());
    } else if delay_s.is_some() {
        return Err("\"retry_delay_s\" needs \"retries\", the number of times to retry".into());
    }
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_field_is_rejected_by_name() {
        #[track_caller]
        fn check(field: &str, expected: &str) {
            let json = format!("{{\"program\":\"\",{field}}}");
            let error = parse(json.as_bytes()).expect_err(&json);
            assert!(error.contains(expected), "{json}: {error:?}");
        }
        check(r#""memory":512"#, "there is no field \"memory\": did you mean \"memory_mb\"?");
        check(r#""timeout":5"#, "did you mean \"timeout_s\"?");
        check(r#""retry":5"#, "did you mean \"retries\"?");
        check(r#""environment":{}"#, "did you mean \"env\"?");
        check(r#""Interpreter":"sh""#, "did you mean \"interpreter\"?");
        check(r#""porgram":"""#, "did you mean \"program\"?");
        check(r#""=name":"x""#, "did you mean \"name\"?");
        check(r#""colour":"red""#, "there is no field \"colour\"; a job has program, interpreter, ");
        check(r#""memory_mb":"1g""#, "\"memory_mb\" has to be a number");
        check(r#""stdin":null"#, "\"stdin\" has to be a string");
        check(r#""args":"one""#, "\"args\" has to be a list of strings");
        check(r#""env":{"A":1}"#, "\"env\" has to be an object whose values are strings");
        check(r#""timeout_s":"soon""#, "is not a duration");
        check(r#""timeout_s":"53w""#, "at most");
        check(r#""grace_s":"2h""#, "from 0 to 3600");
        check(r#""labels":["a=1","a=2"]"#, "two values");
        check(r#""directory":"data""#, "begins with /");
        check(r#""secrets":["A=b"]"#, "named like an environment variable");
        check(r#""notify":"ftp://localhost""#, "must start with http");
        check(r#""retries":1.5"#, "\"retries\" has to be a whole number");
        check(r#""retries":-1"#, "from 0 to 20");
        check(r#""retry_delay_s":1"#, "needs \"retries\"");
        check(r#""retries":1,"at_most_once":true"#, "not both");
        check(r#""name":"a\nb""#, "no line breaks");
        assert!(parse(b"[]").is_err() && parse(b"{").is_err() && parse(b"{}").is_err());
    }

    #[test]
    fn options_are_distinct_from_environment_variables() {
        let spec =
            parse(br#"{"program":"x","name":"nightly","retries":3,"retry_delay_s":0.5,"env":{"A":"b"}}"#)
                .expect("the job should be valid");
        let option = |name| spec.option(name);
        assert_eq!((option("name"), option("retries")), (Some("nightly"), Some("3")));
        assert_eq!((option("retry_delay_ms"), option("A")), (Some("500"), None));
        assert_eq!(parse(br#"{"program":"x","retries":0}"#), parse(br#"{"program":"x"}"#));
    }
}
