//! Durations as users write them: a number of seconds, or numbers with units.

use core::time::Duration;

/// The units and their lengths in seconds.
const UNITS: [(&[&str], f64); 6] = [
    (&["ms"], 0.001),
    (&["s", "sec", "secs", "second", "seconds"], 1.0),
    (&["m", "min", "mins", "minute", "minutes"], 60.0),
    (&["h", "hr", "hrs", "hour", "hours"], 3600.0),
    (&["d", "day", "days"], 86_400.0),
    (&["w", "week", "weeks"], 604_800.0),
];

/// Parses a duration such as `90`, `1.5h`, `1h30m` or `2 weeks`. A number without a unit means seconds.
///
/// # Errors
/// Returns a message that lists the units if the text is not a duration.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let seconds = text.trim().parse().ok().or_else(|| sum_of_parts(text.trim()));
    seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()).ok_or_else(|| {
        format!("{text:?} is not a duration such as 90s, 1h30m or 2d: the units are ms, s, m, h, d and w")
    })
}

fn sum_of_parts(mut rest: &str) -> Option<f64> {
    let mut seconds = 0.0;
    loop {
        let (number, after) = rest.split_at(rest.find(|each: char| !each.is_ascii_digit() && each != '.')?);
        let after = after.trim_start();
        let (unit, after) =
            after.split_at(after.find(|each: char| !each.is_alphabetic()).unwrap_or(after.len()));
        seconds += number.parse::<f64>().ok()? * UNITS.iter().find(|(names, _)| names.contains(&unit))?.1;
        rest = after.trim_start();
        if rest.is_empty() {
            return Some(seconds);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_added_and_a_bare_number_means_seconds() {
        for (text, millis) in [
            ("90", 90_000),
            ("0.5", 500),
            ("250ms", 250),
            ("1.5m", 90_000),
            (" 1h 30m", 5_400_000),
            ("36h", 129_600_000),
            ("1 week 1d", 691_200_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_negative_durations_are_refused() {
        for text in ["", "h", "1h30", "1M", "-1", "-1s", "1,5h", "nan", "inf", "1e99", "1µs", "1:30"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
