//! The schedules of applications, which the service stores and the workers follow.
//!
//! A store keeps each schedule as a [`Row`] of opaque text, and can only read rows and replace one. All rules are in [`Command::decide`], so
//! both stores share them. The workers keep the time and submit the occurrences, because only they know the options of the application's
//! tasks. See `worker::periodic`, and `runtime/decisions/faas-schedules.md` for the reasons. Times are Unix milliseconds, except in
//! [`Fields`], where they are seconds.

mod commands;
pub(crate) mod rows;
mod timing;

pub(crate) use commands::{Action, Command, Decision, Records, no_room};
pub(crate) use rows::{BYTES_MAX, PAGE_MAX, Row, Selection, Write};
pub(crate) use timing::{Times, Timing};

use crate::uuid::Uuid;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

/// The longest name of an application or a schedule, in bytes.
pub(crate) const NAME_MAX: usize = 1024;

/// The longest request, and the longest text of one schedule's edits.
pub(crate) const BODY_MAX: usize = 64 * 1024;

/// A withdrawn schedule keeps its edits for a week, in case the deployment is rolled back.
pub(crate) const WITHDRAWN_TTL_MS: u64 = 7 * timetable::DAY_MS;

/// A stored time that is further ahead came from a wrong clock. It is ignored, because it would stop its schedule until then.
const CLOCK_SKEW_MAX_MS: u64 = 60_000;

/// Some or all of the fields of a [`Definition`].
pub(crate) type Fields = Map<String, Value>;

/// A schedule as it is stored. **Later releases must be able to read this JSON.**
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Record {
    /// The fields from the code of the worker that declared the schedule last. `None` if a client has created the schedule.
    pub declared: Option<Fields>,
    /// The fields that clients have set. They override the declared ones.
    pub edits: Fields,
    /// No occurrence up to this time remains to be submitted.
    pub handled_ms: u64,
    /// The latest occurrence that was submitted.
    pub last_run_ms: Option<u64>,
    /// When a worker found that its code lacks the declared schedule. Clients no longer see the schedule.
    pub withdrawn_ms: Option<u64>,
}

/// The fields of a schedule, parsed.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Definition {
    pub task: String,
    schedule: Option<Value>,
    timezone: Option<String>,
    args: Option<Vec<Value>>,
    kwargs: Option<Map<String, Value>>,
    pub queue: Option<String>,
    pub priority: Option<i8>,
    /// An occurrence that has not started after this long is dropped.
    pub expire_seconds: Option<f64>,
    enabled: Option<bool>,
    starts_at: Option<f64>,
    expires_at: Option<f64>,
    one_off: Option<bool>,
}

impl Record {
    /// Returns `handled_ms`, unless it came from a wrong clock.
    pub(crate) fn handled_by(&self, now_ms: u64) -> Option<u64> {
        (self.handled_ms <= now_ms + CLOCK_SKEW_MAX_MS).then_some(self.handled_ms)
    }

    fn fields_over(&self, declared: Option<&Fields>) -> Fields {
        declared
            .into_iter()
            .flatten()
            .chain(&self.edits)
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }

    /// Applies the edits to `declared`. A worker passes the fields from its own code, which may differ from the stored ones during a
    /// deployment. The error is a sentence for the user.
    pub(crate) fn definition_over(&self, declared: Option<&Fields>) -> Result<Definition, String> {
        Definition::parse(&self.fields_over(declared))
    }

    /// Returns the arguments and keyword arguments as JSON, or `None` if the edits leave the call that the code has pickled as it is.
    pub(crate) fn edited_arguments(&self, declared: Option<&Fields>) -> Result<Option<[String; 2]>, String> {
        if !["task", "args", "kwargs"].iter().any(|field| self.edits.contains_key(*field)) {
            return Ok(None);
        }
        let Definition { args, kwargs, .. } = self.definition_over(declared)?;
        if declared.is_some() && (args.is_none() || kwargs.is_none()) {
            return Err(
                "the arguments in the code are too long or not JSON, so set both args and kwargs".into()
            );
        }
        Ok(Some([to_json(&args.unwrap_or_default()), to_json(&kwargs.unwrap_or_default())]))
    }

    fn definition(&self) -> Result<Definition, String> {
        self.definition_over(self.declared.as_ref())
    }
}

impl Definition {
    pub(crate) fn parse(fields: &Fields) -> Result<Self, String> {
        Self::deserialize(fields).map_err(|error| error.to_string())
    }

    /// Whether the schedule is a cron expression without a time zone.
    fn lacks_timezone(&self) -> bool {
        self.timezone.is_none() && self.schedule.as_ref().is_some_and(Value::is_string)
    }

    pub(crate) fn timing(&self) -> Timing {
        let millis = |seconds: f64| (seconds * 1000.0).round() as u64;
        Timing {
            schedule: self.schedule.clone(),
            timezone: self.timezone.clone().unwrap_or_else(|| "UTC".into()),
            is_enabled: self.enabled.unwrap_or(true),
            starts_ms: self.starts_at.map(millis),
            expires_ms: self.expires_at.map(millis),
            is_one_off: self.one_off.unwrap_or(false),
        }
    }
}

pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys are strings")
}

/// Returns the ID of an occurrence: a version 8 UUID that consists of a hash and, in its last 48 bits, the time. **The IDs must never change
/// between releases**, or old and new workers would both run an occurrence during an upgrade.
pub(crate) fn occurrence_id(app: &str, name: &str, at_ms: u64) -> Uuid {
    let digest = Sha256::digest(format!("{app}\0{name}\0{at_ms}"));
    let hash = digest[..10].iter().fold(0, |hash, byte| hash << 8 | u128::from(*byte)) << 48;
    Uuid(hash & !(0xf << 76 | 0x3 << 62) | 0x8 << 76 | 0x2 << 62 | u128::from(at_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_of_an_occurrence_is_the_same_in_every_release() {
        let id = occurrence_id("shop", "report", 1_767_225_600_000);
        assert_eq!(id.to_string(), "6ae3f8ee-1fb1-87db-9646-019b76daa800");
    }
}
