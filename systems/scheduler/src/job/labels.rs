//! Labels, such as `zone=east`. A job that requires labels runs only on a node that has all of them.

use super::Size;
use serde::de::{Deserialize, Deserializer, Error as _};
use serde_json::Value;
use std::collections::BTreeMap;

/// The maximum number of labels that a job requires.
const REQUIRED_MAX: usize = 16;

/// A label's name and its value may each have at most this many bytes, which is enough for any host name.
const TEXT_BYTES_MAX: usize = 255;

/// Label values by name.
pub(crate) type Labels = BTreeMap<String, String>;

/// A job's requirements for its worker. Jobs with equal demands fit the same workers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Demand {
    pub(crate) size: Size,
    pub(crate) labels: Labels,
    /// The job of a run may borrow the CPUs that other jobs reserve by default.
    pub(crate) is_of_run: bool,
}

/// Parses `NAME=VALUE`. A name alone has the value `true`.
///
/// # Errors
/// Returns a message for the user if a part is empty or too long, or has characters that are not allowed.
pub fn parse_label(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').map_or((text, "true"), |(name, value)| (name, value.trim()));
    let name = name.trim();
    let is_forbidden = |each: char| each.is_control() || matches!(each, ',' | '=');
    if [name, value]
        .iter()
        .any(|part| !(1..=TEXT_BYTES_MAX).contains(&part.len()) || part.contains(is_forbidden))
    {
        return Err(format!(
            "{text:?} is not a label such as zone=east: the name and the value need 1 to {TEXT_BYTES_MAX} bytes, without \
             commas, equals signs and control characters"
        ));
    }
    Ok((name.into(), value.into()))
}

/// Reads a job's labels from an object, or from a list of `NAME=VALUE`.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Labels, D::Error> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    let pairs: Option<Vec<String>> = match Value::deserialize(from)? {
        Value::Object(map) => {
            map.iter().map(|(name, value)| Some(format!("{name}={}", text(value)?))).collect()
        }
        Value::Array(list) => list.iter().map(text).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    };
    let pairs = pairs.filter(|pairs| pairs.len() <= REQUIRED_MAX).ok_or_else(|| {
        D::Error::custom(format!(
            "labels must map at most {REQUIRED_MAX} names to values, as in {{\"zone\": \"east\"}}"
        ))
    })?;
    let mut labels = Labels::new();
    for pair in pairs {
        let (name, value) = parse_label(&pair).map_err(D::Error::custom)?;
        if labels.insert(name.clone(), value.clone()).is_some_and(|earlier| earlier != value) {
            return Err(D::Error::custom(format!(
                "the label {name} has two values, which no node can match"
            )));
        }
    }
    Ok(labels)
}

/// Formats labels as `--label` accepts them.
pub(crate) fn describe(labels: &Labels) -> String {
    labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
}
