//! The durations of jobs, which the API passes on as floating-point seconds.

use core::time::Duration;

/// Parses a duration such as `90`, `1.5h`, `1h30m` or `2 weeks`. A number without a unit means seconds.
///
/// # Errors
/// Returns a message that lists the units if the text is not a duration.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let fits = |duration: &Duration| Duration::try_from_secs_f64(duration.as_secs_f64()).is_ok();
    wire::parse_duration(text).filter(fits).ok_or_else(|| {
        format!("{text:?} is not a duration such as 90s, 1h30m or 2d: the units are ms, s, m, h, d and w")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_that_would_overflow_as_seconds_is_refused() {
        assert_eq!(parse_duration("1 week 1d"), Ok(Duration::from_secs(691_200)));
        assert!(parse_duration("18446744073709551615h").is_err());
    }
}
