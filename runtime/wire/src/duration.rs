//! Durations as users write them in options, job files and requests.

use core::time::Duration;

const SECOND: u128 = 1_000_000_000;

/// The units and their lengths in nanoseconds.
const UNITS: [(&[&str], u128); 8] = [
    (&["ns"], 1),
    (&["us", "µs"], 1_000),
    (&["ms"], 1_000_000),
    (&["s", "sec", "secs", "second", "seconds"], SECOND),
    (&["m", "min", "mins", "minute", "minutes"], 60 * SECOND),
    (&["h", "hr", "hrs", "hour", "hours"], 3600 * SECOND),
    (&["d", "day", "days"], 86_400 * SECOND),
    (&["w", "week", "weeks"], 604_800 * SECOND),
];

/// Digits after this many decimal places are ignored. They are worth less than a nanosecond, even in weeks.
const DECIMALS_MAX: usize = 18;

/// Parses a duration such as `90`, `250ms`, `1.5h`, `1h30m` or `2 weeks`. A number without a unit means seconds. The result is
/// rounded down to nanoseconds, and a time with units saturates at `u64::MAX` seconds.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    let text = text.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    if let Ok(seconds) = text.parse() {
        return Duration::try_from_secs_f64(seconds).ok();
    }
    let total = sum_of_parts(text.strip_prefix('+').unwrap_or(text))?.min(u128::from(u64::MAX) * SECOND);
    Some(Duration::new((total / SECOND) as u64, (total % SECOND) as u32))
}

/// Adds up one or more numbers with units, in nanoseconds.
fn sum_of_parts(mut rest: &str) -> Option<u128> {
    let mut total = 0_u128;
    loop {
        let (number, after) = rest.split_at(rest.find(|each: char| !each.is_ascii_digit() && each != '.')?);
        let after = after.trim_start();
        let (unit, after) =
            after.split_at(after.find(|each: char| !each.is_alphabetic()).unwrap_or(after.len()));
        let (_, unit) = UNITS.iter().find(|(names, _)| names.contains(&unit))?;
        total = total.saturating_add(multiply(number, *unit)?);
        rest = after.trim_start();
        if rest.is_empty() {
            return Some(total);
        }
    }
}

/// Multiplies `unit` by a number that consists of digits and dots, without the rounding errors of floating point.
fn multiply(number: &str, unit: u128) -> Option<u128> {
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    if (whole.is_empty() && decimals.is_empty()) || decimals.contains('.') {
        return None;
    }
    let value = |digits: &str| {
        digits.bytes().fold(0_u128, |sum, digit| sum.saturating_mul(10).saturating_add((digit - b'0').into()))
    };
    let decimals = &decimals[..decimals.len().min(DECIMALS_MAX)];
    let fraction = value(decimals) * unit / 10_u128.pow(decimals.len() as u32);
    Some(value(whole).saturating_mul(unit).saturating_add(fraction))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_added_and_a_bare_number_means_seconds() {
        let seconds = Duration::from_secs;
        for (spellings, expected) in [
            (&["0", "0s", "0.0", "0.1ns"][..], Duration::ZERO),
            (&["7ns", "0.007us"], Duration::from_nanos(7)),
            (&["250us", "250µs", "0.25ms"], Duration::from_micros(250)),
            (&["500ms", "0.5", ".5", ".5s", "5e-1"], Duration::from_millis(500)),
            (&["10", "+10", "10.", "10s", "+10s", "10.s", "10sec", "10 secs", "10 seconds"], seconds(10)),
            (&["90", "1.5m", "1m30s", "1min 30 second", "1.5mins", "1.5 minute", "1.5 minutes"], seconds(90)),
            (&["0.1h", "0.10000000000000000000000000000000000000001h"], seconds(360)),
            (&[" 1h 30m ", "1.5hr", "1.5hrs", "1.5 hour", "1.5 hours", "30m1h"], seconds(5400)),
            (&["24h", "1d", "1 day", "1 days"], seconds(86_400)),
            (&["1w1d", "1 week 1d", "1 weeks 24h"], seconds(691_200)),
            (&["18446744073709551615", "18446744073709551615h"], seconds(u64::MAX)),
            (&["9999999999999999999999999999999999999999.9w1w"], seconds(u64::MAX)),
        ] {
            for text in spellings {
                assert_eq!(parse_duration(text), Some(expected), "{text}");
            }
        }
    }

    #[test]
    fn ambiguous_and_negative_durations_are_refused() {
        for text in [
            "", "+", "h", ".s", "ten", "1h30", "1M", "1y", "-1", "-1s", "1,5h", "1.2.3s", "1:30", "nan",
            "inf", "1e99",
        ] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }
}
