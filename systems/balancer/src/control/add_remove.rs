//! Parses and validates `/add` and `/rm` requests, and selects the replicas that they affect.
//!
//! All functions here are pure. The order of the checks is part of the interface: a request with several errors is answered
//! with the first error.

use super::replica_names;
use machine::{Rng, WallTime};
use serde_json::Value;

/// The maximum size of a request body in bytes. It allows a thousand names of 64 bytes each.
pub(crate) const BODY_MAX: usize = 64 * 1024;

/// The maximum number of replicas. Each replica may be a process, and starting more processes than this at once would
/// overwhelm the machine.
pub const REPLICAS_MAX: usize = 1024;

/// A generated name contains the current millisecond, and only 1,000 names exist for each millisecond. A large request
/// can use up those names, so after this many attempts the generator uses the next millisecond instead.
const NAMES_TRIED: u64 = 2000;

/// The replicas that a request selects: their number, and optionally some of their names.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ReplicaSelection {
    /// The number of replicas. It is -1 if the body does not specify one.
    pub count: i64,
    /// The names, in the order of the body.
    pub hostnames: Vec<String>,
}

/// The reason for rejecting a request. The response shows this text after the prefix `<Error> `.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlError(pub String);

fn refuse<T>(message: impl Into<String>) -> Result<T, ControlError> {
    Err(ControlError(message.into()))
}

/// Whether a content type is JSON: `application/json`, or a `+json` type, with or without parameters.
#[must_use]
pub fn is_json_type(content_type: Option<&[u8]>) -> bool {
    let Some(Ok(text)) = content_type.map(std::str::from_utf8) else { return false };
    let kind = text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    kind == "application/json" || (kind.starts_with("application/") && kind.ends_with("+json"))
}

/// Parses a request body. `N` and `replicas` are aliases for `n` and `hostnames`.
///
/// # Errors
/// Returns `Payload is empty` if the JSON content type or the body is missing. Any other error describes the invalid
/// part of the body.
pub fn parse_selection(is_json: bool, body: &[u8]) -> Result<ReplicaSelection, ControlError> {
    if !is_json || body.trim_ascii().is_empty() {
        return refuse("Payload is empty");
    }
    let payload: Value = match serde_json::from_slice(body) {
        Ok(Value::Null) => return refuse("Payload is empty"),
        Ok(payload) => payload,
        Err(error) => return refuse(format!("Payload is not JSON: {error}")),
    };
    let Value::Object(fields) = payload else { return refuse("Payload is not a JSON object") };
    let count = match fields.get("n").or_else(|| fields.get("N")) {
        None | Some(Value::Null) => -1,
        Some(value) => match whole_number(value) {
            Some(count) => count,
            None => return refuse("`n` is not a whole number"),
        },
    };
    let hostnames = match fields.get("hostnames").or_else(|| fields.get("replicas")) {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Array(names)) => strings(names)?,
        Some(_) => return refuse("`hostnames` is not a list of strings"),
    };
    Ok(ReplicaSelection { count, hostnames })
}

/// Parses an integer, which may also be written as `2.0` or `"2"`.
fn whole_number(value: &Value) -> Option<i64> {
    match value {
        Value::Number(number) => number.as_i64().or_else(|| {
            let float = number.as_f64()?;
            (float.fract() == 0.0 && float.abs() < 1e15).then_some(float as i64)
        }),
        Value::String(text) => text.trim().parse().ok(),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

fn strings(names: &[Value]) -> Result<Vec<String>, ControlError> {
    let texts: Option<Vec<String>> = names.iter().map(|name| name.as_str().map(str::to_owned)).collect();
    texts.ok_or_else(|| ControlError("`hostnames` is not a list of strings".into()))
}

/// Runs the `/add` checks that are common to all kinds of replicas, and returns the number of replicas to add.
pub(super) fn check_new_names(
    selection: &ReplicaSelection,
    present: &[&str],
    slots_left: Option<usize>,
) -> Result<usize, ControlError> {
    if selection.count <= 0 {
        return refuse("Number of servers to add must be greater than 0");
    }
    let count = usize::try_from(selection.count).unwrap_or(usize::MAX);
    if selection.hostnames.len() > count {
        return refuse("Length of hostname list is more than newly added instances");
    }
    let mut sorted: Vec<&String> = selection.hostnames.iter().collect();
    sorted.sort_unstable();
    if sorted.windows(2).any(|pair| pair[0] == pair[1]) {
        return refuse("Hostname list contains duplicates");
    }
    if let Some(left) = slots_left
        && count > left
    {
        return refuse(format!("Insufficient slots. Only {left} slots left"));
    }
    refuse_any(&selection.hostnames, |name| present.contains(&name), "already in replicas")?;
    Ok(count)
}

/// Rejects an addition that would exceed [`REPLICAS_MAX`].
pub(crate) fn check_room(added: usize, present: usize) -> Result<(), ControlError> {
    if added > REPLICAS_MAX.saturating_sub(present) {
        return refuse(format!("There can be at most {REPLICAS_MAX} replicas"));
    }
    Ok(())
}

/// Returns the names of the replicas that `/add` starts, with the requested names first.
///
/// `slots_left` is the number of replicas that still fit in the 512-slot ring, or `None` for other algorithms.
///
/// # Errors
/// Returns the error of the first check that fails.
pub fn names_to_add(
    selection: ReplicaSelection,
    present: &[&str],
    slots_left: Option<usize>,
    wall: WallTime,
    rng: &mut Rng,
) -> Result<Vec<String>, ControlError> {
    let count = check_new_names(&selection, present, slots_left)?;
    let mut hostnames = selection.hostnames;
    refuse_any(&hostnames, |name| !replica_names::is_hostname(name), "not host names")?;
    check_room(count, present.len())?;
    let mut tried = 0;
    while hostnames.len() < count {
        let wall = WallTime::from_millis(wall.millis().saturating_add(tried / NAMES_TRIED));
        let name = replica_names::generate(wall, rng);
        if !present.contains(&name.as_str()) && !hostnames.contains(&name) {
            hostnames.push(name);
        }
        tried += 1;
    }
    Ok(hostnames)
}

/// Returns the names of the replicas that `/rm` removes. If the request lists fewer names than the number of replicas to
/// remove, the remaining replicas are chosen at random.
///
/// # Errors
/// Returns the error of the first check that fails.
pub fn names_to_remove(
    selection: ReplicaSelection,
    present: &[&str],
    rng: &mut Rng,
) -> Result<Vec<String>, ControlError> {
    if selection.count <= 0 {
        return refuse("Number of servers to delete must be greater than 0");
    }
    let count = usize::try_from(selection.count).unwrap_or(usize::MAX);
    if count > present.len() {
        return refuse("Number of servers to delete must be less than or equal to number of replicas");
    }
    if selection.hostnames.len() > count {
        return refuse("Length of hostname list is more than removable instances");
    }
    refuse_any(&selection.hostnames, |name| !present.contains(&name), "not in replicas")?;
    let mut removed: Vec<String> = Vec::with_capacity(count);
    for name in selection.hostnames {
        if !removed.contains(&name) {
            removed.push(name);
        }
    }
    let mut others: Vec<&str> =
        present.iter().copied().filter(|name| !removed.iter().any(|other| other == name)).collect();
    while removed.len() < count {
        let drawn = rng.below(others.len() as u64) as usize;
        removed.push(others.remove(drawn).to_owned());
    }
    Ok(removed)
}

/// Fails if `is_wrong` matches any name. The error lists each such name once, in request order, formatted like a Python set:
/// `{'a', 'b'}`.
fn refuse_any(names: &[String], is_wrong: impl Fn(&str) -> bool, wrong: &str) -> Result<(), ControlError> {
    let mut seen: Vec<&str> = Vec::new();
    for name in names {
        if is_wrong(name) && !seen.contains(&&**name) {
            seen.push(name);
        }
    }
    if seen.is_empty() {
        return Ok(());
    }
    let quoted: Vec<String> = seen
        .iter()
        .map(|name| {
            let shown = name.chars().take(replica_names::SHOWN_MAX);
            format!("'{}'", shown.flat_map(char::escape_debug).collect::<String>())
        })
        .collect();
    refuse(format!("Hostnames `{{{}}}` are {wrong}", quoted.join(", ")))
}
