//! When a schedule occurs. The times depend only on the schedule's fields, so that all workers agree on them.

use serde_json::Value;
use timetable::Timetable;

/// The range of an interval, in seconds. The service remembers each occurrence for a day, and a million idempotency keys in total.
const INTERVAL_SECONDS: core::ops::RangeInclusive<f64> = 0.1..=366.0 * 24.0 * 3600.0;

/// The ID of an occurrence has 48 bits for its time. Times of this size are also the usual sign of milliseconds in place of seconds.
const TIME_MAX_MS: u64 = 1 << 47;

/// The fields of a schedule that determine its occurrences.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Timing {
    /// A cron expression, or an interval in seconds.
    pub schedule: Option<Value>,
    pub timezone: String,
    pub is_enabled: bool,
    pub starts_ms: Option<u64>,
    pub expires_ms: Option<u64>,
    pub is_one_off: bool,
}

#[derive(Debug)]
enum Rule {
    Cron(Box<Timetable>),
    /// This many milliseconds, counted from `starts_ms`.
    Interval(u64),
}

/// The occurrences of a schedule.
#[derive(Debug)]
pub(crate) struct Times {
    rule: Rule,
    starts_ms: u64,
    expires_ms: u64,
    pub is_one_off: bool,
}

impl Timing {
    /// The error is a sentence for the user.
    pub(crate) fn parse(&self) -> Result<Times, String> {
        if self.is_one_off && self.starts_ms.is_none() {
            return Err("a schedule with one_off needs starts_at".into());
        }
        if self.starts_ms.max(self.expires_ms) > Some(TIME_MAX_MS) {
            return Err("starts_at and expires_at must be Unix times in seconds".into());
        }
        let rule = match &self.schedule {
            Some(Value::String(cron)) => {
                let timetable = Timetable::parse(cron, &self.timezone)?;
                timetable.next_after(0).ok_or_else(|| format!("{cron:?} matches no time"))?;
                Rule::Cron(Box::new(timetable))
            }
            Some(other) => match other.as_f64().filter(|seconds| INTERVAL_SECONDS.contains(seconds)) {
                Some(seconds) => Rule::Interval((seconds * 1000.0).round() as u64),
                None => {
                    return Err(format!(
                        "an interval must be from 0.1 seconds to a year, not {other} seconds"
                    ));
                }
            },
            None if self.is_one_off => Rule::Interval(1),
            None => return Err("the field schedule needs a cron expression or a number of seconds".into()),
        };
        let expires_ms = if self.is_enabled { self.expires_ms.unwrap_or(u64::MAX) } else { 0 };
        Ok(Times { rule, starts_ms: self.starts_ms.unwrap_or(0), expires_ms, is_one_off: self.is_one_off })
    }
}

impl Times {
    /// Returns the first occurrence after `after_ms`.
    pub(crate) fn next_after(&self, after_ms: u64) -> Option<u64> {
        let from_ms = if self.is_one_off { self.starts_ms } else { self.starts_ms.max(after_ms + 1) };
        let next_ms = match &self.rule {
            Rule::Cron(timetable) => timetable.next_after(from_ms.saturating_sub(1))?,
            Rule::Interval(step_ms) => self.starts_ms + (from_ms - self.starts_ms).next_multiple_of(*step_ms),
        };
        (after_ms < next_ms && next_ms < self.expires_ms).then_some(next_ms)
    }

    /// Returns the time of a one-off schedule that is enabled.
    pub(crate) fn only_occurrence(&self) -> Option<u64> {
        self.is_one_off.then(|| self.next_after(0)).flatten()
    }

    /// Whether the schedule was moved to a single time before `at_ms`. An occurrence at `at_ms` that was under way then does not count,
    /// because it would mark that time as handled.
    pub(crate) fn was_moved_before(&self, at_ms: u64) -> bool {
        self.only_occurrence().is_some_and(|only_ms| only_ms < at_ms)
    }

    /// Returns the occurrence to submit next, if all up to `handled_ms` are handled. Of those that are due, that is only the latest.
    pub(crate) fn upcoming(&self, handled_ms: u64, now_ms: u64) -> Option<u64> {
        let mut found_ms = self.next_after(handled_ms).filter(|_| now_ms < self.expires_ms)?;
        // This is a binary search. No due occurrence is later than `limit_ms`.
        let (mut probe_ms, mut limit_ms) = (found_ms, now_ms);
        while found_ms < limit_ms {
            match self.next_after(probe_ms).filter(|at_ms| *at_ms <= now_ms) {
                Some(at_ms) => found_ms = at_ms,
                None => limit_ms = probe_ms,
            }
            probe_ms = found_ms.midpoint(limit_ms);
        }
        Some(found_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// 2026-01-01T00:00:00Z.
    const MIDNIGHT_MS: u64 = 1_767_225_600_000;
    const MINUTE_MS: u64 = 60_000;

    fn timing(schedule: Value) -> Timing {
        let timezone = "UTC".into();
        Timing {
            schedule: Some(schedule),
            timezone,
            is_enabled: true,
            starts_ms: None,
            expires_ms: None,
            is_one_off: false,
        }
    }

    fn minute(number: u64) -> u64 {
        MIDNIGHT_MS + number * MINUTE_MS
    }

    /// All times are minutes after midnight.
    #[track_caller]
    fn check(timing: &Timing, handled: u64, now: u64, expected: Option<u64>) {
        let times = timing.parse().expect("the schedule is valid");
        assert_eq!(times.upcoming(minute(handled), minute(now)), expected.map(minute));
    }

    #[test]
    fn occurrences_do_not_depend_on_the_start_of_the_worker() {
        for start in [0, 9] {
            check(&timing(json!(600)), start, start, Some(10));
            check(&timing(json!("0 6 * * *")), start, start, Some(360));
            check(
                &Timing { timezone: "Asia/Kolkata".into(), ..timing(json!("0 6 * * *")) },
                start,
                start,
                Some(30),
            );
        }
    }

    #[test]
    fn only_the_latest_missed_occurrence_is_due() {
        check(&timing(json!(0.1)), 0, 500_000, Some(500_000));
        check(&timing(json!("0 */4 * * *")), 0, 719, Some(480));
        check(&timing(json!("0 */4 * * *")), 480, 719, Some(720));
        check(&timing(json!("0,1 0 1 * *")), 0, 40_000, Some(1));
        check(&timing(json!("@daily")), 0, 1440 * 400 + 5, Some(1440 * 400));
    }

    #[test]
    fn schedule_occurs_only_between_its_start_and_its_expiry() {
        let bounded =
            Timing { starts_ms: Some(minute(25)), expires_ms: Some(minute(45)), ..timing(json!(600)) };
        check(&bounded, 0, 0, Some(25));
        check(&bounded, 25, 44, Some(35));
        check(&bounded, 35, 44, None);
        check(&bounded, 25, 45, None);
        check(&Timing { is_enabled: false, ..bounded.clone() }, 0, 0, None);
        let once = Timing { is_one_off: true, expires_ms: None, ..bounded };
        check(&Timing { schedule: None, ..once.clone() }, 0, 900, Some(25));
        check(&Timing { schedule: Some(json!("@hourly")), ..once.clone() }, 0, 900, Some(60));
        check(&once, 25, 900, None);
    }

    #[test]
    fn schedule_that_cannot_occur_is_refused() {
        for schedule in [json!(0), json!(-5), json!(1e300), json!([]), json!("@reboot"), json!("0 0 30 2 *")]
        {
            assert!(timing(schedule.clone()).parse().is_err(), "{schedule}");
        }
    }
}
