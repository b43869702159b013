//! The instants at which a cron expression occurs in a time zone. All times are Unix milliseconds.
//!
//! This crate is internal. `scheduler` and `faas` share it.
//!
//! `croner` finds the matching local times, and `jiff` supplies the zone's offsets. This file adds the two rules of
//! Vixie cron that depend on whether a field starts with `*`:
//!
//! - If either day field starts with `*`, a day must match both fields. Otherwise a match of either field is enough.
//! - If the minute or the hour starts with `*`, the expression occurs whenever the local clock matches it, even in an hour that a
//!   daylight-saving change repeats. Otherwise it specifies fixed times of day. If a daylight-saving change repeats such a time, the
//!   expression occurs only once. If a change skips such a time, the expression occurs at the moment of the change.

#![forbid(unsafe_code)]

use croner::Cron;
use croner::parser::CronParser;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{TimeZone, TimeZoneDatabase};

/// The maximum length of an expression, in bytes. It is enough for an expression that lists every value of every field.
const EXPRESSION_MAX: usize = 1000;

/// The length of a day without a daylight-saving change.
pub const DAY_MS: u64 = 24 * 3600 * 1000;

const FIELD_NAMES: [&str; 7] = [
    "second (0-59)",
    "minute (0-59)",
    "hour (0-23)",
    "day of the month (1-31)",
    "month (1-12 or jan-dec)",
    "day of the week (0-7 or sun-sat)",
    "year",
];

/// Checks a cron expression and the IANA name of a time zone.
///
/// # Errors
/// Returns a message for the user if the expression is invalid or never matches, or if the zone is unknown.
pub fn check_schedule(cron: &str, timezone: &str) -> Result<(), String> {
    let never = || format!("the cron expression {cron:?} never matches, because there is no such date");
    ever_matches(cron, timezone)?.then_some(()).ok_or_else(never)
}

/// Like [`check_schedule`], but returns false for a valid expression that never matches.
///
/// # Errors
/// Returns a message for the user if the expression is invalid, or if the zone is unknown.
pub fn ever_matches(cron: &str, timezone: &str) -> Result<bool, String> {
    Ok(Timetable::parse(cron, timezone)?.next_after(0).is_some() || is_reboot(cron))
}

/// Whether the expression is `@reboot`.
#[must_use]
pub fn is_reboot(cron: &str) -> bool {
    cron.trim().eq_ignore_ascii_case("@reboot")
}

/// A cron expression in a time zone.
#[derive(Clone, Debug)]
pub struct Timetable {
    cron: Cron,
    zone: TimeZone,
    /// Whether neither the minute nor the hour starts with `*`.
    pub has_fixed_times: bool,
    /// `@reboot` occurs at no time.
    is_reboot: bool,
}

impl Timetable {
    /// Parses a cron expression and the IANA name of a time zone.
    ///
    /// # Errors
    /// Returns a message for the user if the expression is invalid, or if the zone is unknown.
    pub fn parse(expression: &str, timezone: &str) -> Result<Self, String> {
        if expression.len() > EXPRESSION_MAX {
            return Err(format!("a cron expression may have at most {EXPRESSION_MAX} bytes"));
        }
        let invalid = |why: String| format!("the cron expression {expression:?} is invalid: {why}");
        let fields = split_fields(expression).map_err(invalid)?;
        let [_, minute, hour, day, _, weekday, _] = fields.map(|field| field.starts_with('*'));
        let parser = CronParser::builder().dom_and_dow(day || weekday).sloppy_ranges(true).build();
        let cron = parser
            .parse(&fields.join(" "))
            .map_err(|error| invalid(invalid_field(parser, fields).unwrap_or_else(|| error.to_string())))?;
        let zone = TimeZone::get(timezone).or_else(|_| TimeZoneDatabase::bundled().get(timezone));
        let zone = zone.ok().filter(|zone| !zone.is_unknown()).ok_or_else(|| {
            format!("there is no time zone {timezone:?}: use a name such as \"Europe/Berlin\" or \"UTC\"")
        })?;
        Ok(Self { cron, zone, has_fixed_times: !minute && !hour, is_reboot: is_reboot(expression) })
    }

    /// Returns the first occurrence after `after_ms`.
    #[must_use]
    pub fn next_after(&self, after_ms: u64) -> Option<u64> {
        let next = match self.has_fixed_times {
            _ if self.is_reboot => None,
            true => self.next_fixed_time(timestamp(after_ms)),
            false => self.next_clock_match(timestamp(after_ms.saturating_add(1000))),
        };
        next.map(millis)
    }

    fn next_fixed_time(&self, after: Timestamp) -> Option<Timestamp> {
        let mut local = self.zone.to_datetime(after);
        loop {
            local = self.cron.find_next_occurrence(&local, false).ok()?;
            let earlier = self.zone.to_ambiguous_timestamp(local).earlier().ok()?;
            let exists = self.zone.to_datetime(earlier) == local;
            let found = if exists { earlier } else { self.next_transition(earlier)? };
            if found > after {
                return Some(found);
            }
        }
    }

    /// Returns the first instant, at or after `from`, at which the local clock matches the expression. The search handles one period with a
    /// constant UTC offset at a time.
    fn next_clock_match(&self, mut from: Timestamp) -> Option<Timestamp> {
        loop {
            let offset = self.zone.to_offset(from);
            let local = self.cron.find_next_occurrence(&offset.to_datetime(from), true).ok()?;
            let found = offset.to_timestamp(local).ok()?;
            match self.next_transition(from) {
                Some(transition) if transition <= found => from = transition,
                _ => return Some(found),
            }
        }
    }

    fn next_transition(&self, after: Timestamp) -> Option<Timestamp> {
        self.zone.following(after).next().map(|transition| transition.timestamp())
    }

    /// Counts the occurrences after `after_ms`, up to and including `until_ms`. It needs only one search for each day, even if the
    /// expression matches every second.
    #[must_use]
    pub fn count(&self, mut after_ms: u64, until_ms: u64) -> u64 {
        let pattern = &self.cron.pattern;
        let fields = [&pattern.hours, &pattern.minutes, &pattern.seconds].map(|field| field.values());
        let mut count = 0;
        while let Some(first_ms) = self.next_after(after_ms).filter(|first_ms| *first_ms <= until_ms) {
            let first = self.zone.to_datetime(timestamp(first_ms));
            let second_of_day = time_of_day(first).iter().fold(0, |sum, part| sum * 60 + u64::from(*part));
            let midnight_ms = first_ms + DAY_MS - second_of_day * 1000;
            let transition_ms = self.next_transition(timestamp(first_ms)).map_or(u64::MAX, millis);
            after_ms = until_ms.min(midnight_ms.min(transition_ms) - 1);
            let last = self.zone.to_datetime(timestamp(after_ms));
            count += 1 + matches_until(&fields, last) - matches_until(&fields, first);
        }
        count
    }

    /// Formats a time as in RFC 3339, with the zone's offset.
    #[must_use]
    pub fn format(&self, at_ms: u64) -> String {
        let at = timestamp(at_ms);
        at.display_with_offset(self.zone.to_offset(at)).to_string()
    }
}

/// Expands a macro such as `@daily`, and adds the seconds and the year if they are absent.
fn split_fields(expression: &str) -> Result<[&str; 7], String> {
    let expanded = match expression.trim().to_ascii_lowercase().as_str() {
        "@yearly" | "@annually" | "@reboot" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * 0",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        other if other.starts_with('@') => {
            return Err("use @hourly, @daily, @weekly, @monthly, @yearly, @reboot, or five fields".into());
        }
        _ => expression,
    };
    let mut fields: Vec<&str> = expanded.split_whitespace().collect();
    let count = fields.len();
    if count == 5 {
        fields.insert(0, "0");
    }
    if fields.len() == 6 {
        fields.push("*");
    }
    fields.try_into().map_err(|_| {
        format!(
            "it needs 5 fields (minute, hour, day, month, weekday), 6 with seconds first, or 7 with the year last, but has {count}"
        )
    })
}

/// Returns an error message for the first field that is invalid on its own. The parser's own errors do not mention which field is wrong.
fn invalid_field(parser: CronParser, fields: [&str; 7]) -> Option<String> {
    let index = (0..fields.len()).find(|index| {
        let mut alone = ["*"; 7];
        alone[*index] = fields[*index];
        parser.parse(&alone.join(" ")).is_err()
    })?;
    Some(format!("{:?} is not a valid {}", fields[index], FIELD_NAMES[index]))
}

/// Counts the matching times of a day up to and including `time`. `fields` lists the hours, minutes and seconds.
fn matches_until(fields: &[Vec<u16>; 3], time: DateTime) -> u64 {
    let mut earlier = 0;
    let mut is_match = true;
    for (values, value) in fields.iter().zip(time_of_day(time)) {
        earlier *= values.len();
        if is_match {
            earlier += values.partition_point(|each| *each < value);
            is_match = values.contains(&value);
        }
    }
    earlier as u64 + u64::from(is_match)
}

fn time_of_day(time: DateTime) -> [u16; 3] {
    [time.hour(), time.minute(), time.second()].map(|part| part.unsigned_abs().into())
}

/// Rounds down to a whole second.
fn timestamp(at_ms: u64) -> Timestamp {
    Timestamp::from_second((at_ms / 1000) as i64).unwrap_or(Timestamp::MAX)
}

fn millis(at: Timestamp) -> u64 {
    at.as_millisecond().unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> u64 {
        millis(text.parse().expect("the time should be valid"))
    }

    /// Checks the first occurrences after `from`. Each expected string is compared with the start of the formatted time, without its year.
    #[track_caller]
    fn check(expression: &str, zone: &str, from: &str, expected: &[&str]) {
        let timetable = Timetable::parse(expression, zone).expect("the schedule should be valid");
        let mut at_ms = at(from);
        for expected in expected {
            at_ms = timetable.next_after(at_ms).expect("there should be an occurrence");
            let found = timetable.format(at_ms);
            assert!(found[5..].starts_with(expected), "found {found}, expected {expected}");
        }
    }

    #[test]
    fn fields_have_the_meaning_of_vixie_cron() {
        let thursday = "2026-01-01T00:00:00.5Z";
        check("0 0 * * 7", "UTC", thursday, &["01-04", "01-11"]);
        check("0 0 * * 6-7", "UTC", thursday, &["01-03", "01-04", "01-10"]);
        check("05\t04 * Feb sat-SUN", "UTC", thursday, &["02-01T04:05", "02-07"]);
        check("0 0 3 * mon", "UTC", thursday, &["01-03", "01-05", "01-12"]);
        check("0 0 */2 * mon", "UTC", thursday, &["01-05", "01-19", "02-09"]);
        check("0 0 1-31/2 * mon", "UTC", thursday, &["01-03", "01-05", "01-07"]);
        check("0 0 1-7 * */7", "UTC", thursday, &["01-04", "02-01"]);
        check("*/90 * * * *", "UTC", thursday, &["01-01T01:00", "01-01T02:00"]);
        check("*/20 * * * * *", "UTC", thursday, &["01-01T00:00:20", "01-01T00:00:40"]);
        check("@weekly", "Asia/Kolkata", thursday, &["01-04T00:00:00+05:30"]);
        check("0 0 29 2 *", "UTC", thursday, &["02-29", "02-29"]);
        check("0 0 0 * jan mon#1 2028", "UTC", thursday, &["01-03"]);
        check("0 0 L * *", "UTC", thursday, &["01-31", "02-28"]);
        check("0 0 * * fri#2", "UTC", thursday, &["01-09", "02-13"]);
    }

    #[test]
    fn fixed_time_occurs_once_at_a_daylight_saving_change() {
        let zone = "Europe/Berlin";
        check("30 2 * * *", zone, "2026-03-29T00:00Z", &["03-29T03:00:00+02", "03-30T02:30"]);
        check("0 2,3 * * *", zone, "2026-03-29T00:00Z", &["03-29T03:00:00+02", "03-30T02:00"]);
        check("30 2 * * *", zone, "2026-10-25T00:00Z", &["10-25T02:30:00+02", "10-26T02:30"]);
        check("30 0-4/2 * * *", zone, "2026-10-25T01:10Z", &["10-25T04:30:00+01"]);
        check("@daily", "America/Santiago", "2026-09-05T12:00Z", &["09-06T01:00", "09-07T00:00"]);
        check("30 23 * * sat", "America/Nuuk", "2026-03-28T12:00Z", &["03-29T00:00", "04-04T23:30"]);
    }

    #[test]
    fn wildcard_hour_keeps_its_interval_at_a_daylight_saving_change() {
        let zone = "Europe/Berlin";
        check("30 * * * *", zone, "2026-03-29T00:00Z", &["03-29T01:30:00+01", "03-29T03:30:00+02"]);
        check("@hourly", zone, "2026-10-24T23:00Z", &["10-25T02:00:00+02", "10-25T02:00:00+01", "10-25T03"]);
    }

    #[test]
    fn count_agrees_with_enumeration_across_daylight_saving_changes() {
        for expression in ["*/17 * * * *", "10,40 1-3 * * *", "5,50 */25 2 * * *", "0 0,23 * * sun"] {
            let timetable = Timetable::parse(expression, "Europe/Berlin").expect("it should be valid");
            for from_ms in ["2026-03-28T01:20Z", "2026-10-24T00:10Z"].map(at) {
                let mut at_ms = from_ms;
                for count in 0..120 {
                    at_ms = timetable.next_after(at_ms).expect("there should be an occurrence");
                    assert_eq!(timetable.count(from_ms, at_ms - 1), count, "{expression}");
                    assert_eq!(timetable.count(from_ms, at_ms), count + 1, "{expression}");
                }
            }
        }
    }

    #[test]
    fn invalid_schedule_is_refused_with_its_cause() {
        for (expression, zone, expected) in [
            ("0 24 * * *", "UTC", "\"24\" is not a valid hour"),
            ("*/0 * * * *", "UTC", "not a valid minute"),
            ("0 0 * * möndag", "UTC", "not a valid day of the week"),
            ("* * * *", "UTC", "but has 4"),
            ("0 0 30 feb *", "UTC", "never matches"),
            ("* * 31 4 *", "Europe/Berlin", "never matches"),
            ("@often", "UTC", "use @hourly"),
            ("@daily", "Europe/Bonn", "no time zone"),
        ] {
            let error = check_schedule(expression, zone).expect_err(expression);
            assert!(error.contains(expected), "{error}");
        }
    }
}
