//! A function's rate limit, in Celery's notation.

/// The longest interval between two starts, in microseconds. A store forgets a start after this time.
pub(crate) const INTERVAL_US_MAX: u64 = 24 * 3600 * 1_000_000;

const TEXT_BYTES_MAX: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RateLimit {
    /// The limit with its unit, such as `100/m`.
    pub text: Box<str>,
    /// The time between two starts, from 1 to `INTERVAL_US_MAX` microseconds.
    pub interval_us: u64,
}

impl RateLimit {
    /// Parses a number of tasks per second, minute or hour. The default unit is the second.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (count, unit) = text.split_once('/').unwrap_or((text, "s"));
        let period_us = match unit {
            "s" => 1e6,
            "m" => 60e6,
            "h" => 3600e6,
            _ => return None,
        };
        let interval_us = period_us / count.parse::<f64>().ok()?;
        let is_valid = count.len() <= TEXT_BYTES_MAX && (1.0..=INTERVAL_US_MAX as f64).contains(&interval_us);
        is_valid
            .then(|| Self { text: format!("{count}/{unit}").into(), interval_us: interval_us.ceil() as u64 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_forms_of_celery() {
        let interval_us = |text| RateLimit::parse(text).map(|limit| limit.interval_us);
        let expected = [100_000, 600_000, 7_200_000_000, 333_334];
        assert_eq!(["10/s", "100/m", "0.5/h", "3"].map(interval_us), expected.map(Some));
        for text in ["", "/s", "1/", "0/s", "-1/s", "nan", "inf/s", "1/d", "1/s/s", "1e7", "0.01/h"] {
            assert_eq!(interval_us(text), None, "{text}");
        }
    }
}
