//! The schedule of one periodic task: when it occurs, and under which ID each occurrence is submitted.
//!
//! Workers do not coordinate, so the times and the IDs may depend only on the application's code. **The IDs must never change between
//! releases**, or old and new workers would both run an occurrence during an upgrade. All times are Unix milliseconds.

use crate::api::validation::{self, ValidationError};
use crate::uuid::Uuid;
use serde::Deserialize;
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};
use timetable::Timetable;

/// The range of an interval, in seconds. The service remembers each occurrence for a day, and a million idempotency keys in total.
const INTERVAL_SECONDS: core::ops::RangeInclusive<f64> = 0.1..=366.0 * 24.0 * 3600.0;

const HOUR_MS: u64 = 3600 * 1000;

/// An occurrence that is this late is skipped if a later one is due. This limits the burst of tasks after an outage.
const CATCH_UP_MS: u64 = HOUR_MS;

/// An occurrence that is this late is always skipped. The limit must be well below the 24 hours after which the service forgets an
/// idempotency key, and would accept the occurrence again.
const LATE_MAX_MS: u64 = 12 * HOUR_MS;

/// The part of the zygote's description of an application that `app_periodic.py` of the client has written.
#[derive(Deserialize)]
struct Description {
    periodic: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    app: String,
    name: String,
    /// A cron expression, or an interval in seconds.
    schedule: Value,
    timezone: String,
    registration: String,
    call: Map<String, Value>,
}

#[derive(Clone, Debug)]
enum Times {
    Cron(Box<Timetable>),
    /// The multiples of this many milliseconds.
    Interval(u64),
}

/// A periodic task.
#[derive(Clone, Debug)]
pub struct Schedule {
    app: String,
    pub(super) name: String,
    times: Times,
    /// The body of `POST /app/register_function`.
    pub(super) registration: String,
    /// The body of `POST /app/execute_function`, without the IDs.
    call: Map<String, Value>,
}

impl Schedule {
    /// Returns the periodic tasks in the zygote's description of an application.
    ///
    /// # Errors
    /// Returns the reason if a schedule is invalid or does not occur after `now_ms`, or if the service would refuse its options.
    pub fn parse_all(description: &str, now_ms: u64) -> Result<Vec<Self>, String> {
        let Description { periodic } = serde_json::from_str(description)
            .map_err(|error| format!("the periodic tasks are invalid: {error}"))?;
        let parse = |entry: Entry| {
            let name = entry.name.clone();
            Self::parse(entry, now_ms).map_err(|why| format!("the periodic task {name:?}: {why}"))
        };
        periodic.into_iter().map(parse).collect()
    }

    fn parse(entry: Entry, now_ms: u64) -> Result<Self, String> {
        let Entry { app, name, schedule, timezone, registration, call } = entry;
        let times = match (schedule.as_str(), schedule.as_f64()) {
            (Some(cron), _) => Times::Cron(Box::new(Timetable::parse(cron, &timezone)?)),
            (_, Some(seconds)) if INTERVAL_SECONDS.contains(&seconds) => {
                Times::Interval((seconds * 1000.0).round() as u64)
            }
            _ => {
                return Err(format!(
                    "an interval must be from 0.1 seconds to a year, not {schedule} seconds"
                ));
            }
        };
        let parsed = Self { app, name, times, registration, call };
        parsed.next_after(now_ms).ok_or_else(|| format!("{schedule} matches no time in the future"))?;
        let refused = |error: ValidationError| format!("an option is invalid: {}", error.0);
        validation::app_function(parsed.registration.as_bytes()).map_err(refused)?;
        validation::execute(parsed.call(Uuid(0), now_ms).as_bytes()).map_err(refused)?;
        Ok(parsed)
    }

    /// Returns the first occurrence after `after_ms`.
    pub(super) fn next_after(&self, after_ms: u64) -> Option<u64> {
        match &self.times {
            Times::Cron(timetable) => timetable.next_after(after_ms),
            Times::Interval(interval_ms) => Some((after_ms / interval_ms + 1) * interval_ms),
        }
    }

    /// Returns the first occurrence from `at_ms` on that is not too late to be submitted.
    pub(super) fn skip_late(&self, at_ms: u64, now_ms: u64) -> Option<u64> {
        if at_ms + CATCH_UP_MS > now_ms {
            return Some(at_ms);
        }
        let recent = self.next_after(now_ms - CATCH_UP_MS);
        if recent.is_some_and(|recent_ms| recent_ms <= now_ms) {
            return recent;
        }
        let first = self.next_after(now_ms.saturating_sub(LATE_MAX_MS).max(at_ms - 1));
        let late = core::iter::successors(first, |at_ms| self.next_after(*at_ms));
        late.take_while(|at_ms| *at_ms <= now_ms).last().or(recent)
    }

    /// Returns the ID of an occurrence: a version 8 UUID that consists of a hash and, in its last 48 bits, the time.
    pub(super) fn task_id(&self, at_ms: u64) -> Uuid {
        let digest = Sha256::digest(format!("{}\0{}\0{at_ms}", self.app, self.name));
        let hash = digest[..10].iter().fold(0, |hash, byte| hash << 8 | u128::from(*byte)) << 48;
        Uuid(hash & !(0xf << 76 | 0x3 << 62) | 0x8 << 76 | 0x2 << 62 | u128::from(at_ms))
    }

    /// Returns the body of the request that submits an occurrence.
    pub(super) fn call(&self, function: Uuid, at_ms: u64) -> String {
        let mut call = self.call.clone();
        call.insert("function_id".into(), function.to_string().into());
        call.insert("task_id".into(), self.task_id(at_ms).to_string().into());
        Value::Object(call).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// 2026-01-01T00:00:00Z.
    const MIDNIGHT_MS: u64 = 1_767_225_600_000;
    const MINUTE_MS: u64 = 60_000;

    fn parse(schedule: &Value, timezone: &str) -> Result<Schedule, String> {
        let entry = json!({
            "app": "shop", "name": "report", "schedule": schedule, "timezone": timezone,
            "registration": r#"{"app": "shop", "name": "shop.report"}"#, "call": { "payload": "" },
        });
        Ok(Schedule::parse_all(&json!({ "periodic": [entry] }).to_string(), MIDNIGHT_MS)?.remove(0))
    }

    #[test]
    fn occurrences_do_not_depend_on_the_start_of_the_worker() {
        for (schedule, zone, minute) in [
            (json!(600), "UTC", 10),
            (json!("0 6 * * *"), "UTC", 360),
            (json!("0 6 * * *"), "Asia/Kolkata", 30),
        ] {
            let schedule = parse(&schedule, zone).expect("the schedule is valid");
            for started_ms in [MIDNIGHT_MS, MIDNIGHT_MS + 10 * MINUTE_MS - 1] {
                assert_eq!(schedule.next_after(started_ms), Some(MIDNIGHT_MS + minute * MINUTE_MS));
            }
        }
    }

    #[test]
    fn id_of_an_occurrence_is_the_same_in_every_release() {
        let schedule = parse(&json!(60), "UTC").expect("the schedule is valid");
        assert_eq!(schedule.task_id(MIDNIGHT_MS).to_string(), "6ae3f8ee-1fb1-87db-9646-019b76daa800");
    }

    #[test]
    fn late_occurrences_are_skipped_except_for_the_last() {
        // Each row has the minutes since the missed occurrence at midnight, and the minute of the first occurrence to submit.
        for (cron, late, expected) in [
            ("* * * * *", 59, 0),
            ("* * * * *", 600, 541),
            ("0 */4 * * *", 200, 0),
            ("0 */4 * * *", 600, 480),
            ("@daily", 719, 0),
            ("@daily", 721, 1440),
        ] {
            let schedule = parse(&json!(cron), "UTC").expect("the schedule is valid");
            let first = schedule.skip_late(MIDNIGHT_MS, MIDNIGHT_MS + late * MINUTE_MS);
            assert_eq!(first, Some(MIDNIGHT_MS + expected * MINUTE_MS), "{cron} after {late} minutes");
        }
    }

    #[test]
    fn schedule_that_cannot_occur_is_refused() {
        for schedule in [json!(0), json!(-5), json!(1e300), json!("@reboot"), json!("0 0 0 1 1 * 2020")] {
            assert!(parse(&schedule, "UTC").is_err(), "{schedule}");
        }
    }
}
