//! Conditions such as `--fail-if 'p99>20ms'`, which compare a measured value with a limit. `Figure` lists the values that can be compared.

use super::units::{self, format_count, format_micros};

const WRITE: &str =
    "write 'p99>20ms', 'mean>5ms', 'max>1s', 'errors>0.1%', 'errors>10', 'rate<1000' or 'requests<100'";

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FailIf {
    pub(crate) figure: Figure,
    /// If this is true, a value above the limit fails the run. Otherwise, a value below the limit fails it.
    above: bool,
    /// Whether a value equal to the limit also fails the run.
    or_equal: bool,
    limit: f64,
    typed: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Figure {
    /// A quantile of the response times. Like `Mean` and `Max`, it is in µs.
    Quantile(f64),
    Mean,
    Max,
    Errors,
    /// The fraction of requests that failed.
    ErrorShare,
    /// Requests answered per second.
    Rate,
    Requests,
}

pub(super) fn parse(text: &str) -> Result<FailIf, String> {
    let wrong = || format!("{text:?} is not a valid condition: {WRITE}");
    let at = text.find(['<', '>']).ok_or_else(wrong)?;
    let (name, rest) = (text[..at].trim(), &text[at + 1..]);
    let (or_equal, limit) = rest.strip_prefix('=').map_or((false, rest), |rest| (true, rest));
    let (figure, limit) =
        figure(name, limit.trim()).map_err(|why| if why.is_empty() { wrong() } else { why })?;
    Ok(FailIf { figure, above: text[at..].starts_with('>'), or_equal, limit, typed: text.to_owned() })
}

/// Parses a figure and its limit. If the returned error message is empty, the caller replaces it with a message that lists examples of
/// valid conditions.
fn figure(name: &str, limit: &str) -> Result<(Figure, f64), String> {
    let micros = || units::duration(limit).map(|limit| limit.as_secs_f64() * 1e6);
    let count = || units::count(limit).map(|limit| limit as f64);
    Ok(match (name, limit.strip_suffix('%')) {
        ("mean", _) => (Figure::Mean, micros()?),
        ("max", _) => (Figure::Max, micros()?),
        ("rate", _) => (Figure::Rate, units::rate(limit)?.per_second()),
        ("requests", _) => (Figure::Requests, count()?),
        ("errors", None) => (Figure::Errors, count()?),
        ("errors", Some(percent)) => {
            let percent =
                percent.trim().parse::<f64>().ok().filter(|percent| (0.0..=100.0).contains(percent));
            (Figure::ErrorShare, percent.ok_or("")? / 100.0)
        }
        _ => (Figure::Quantile(units::quantile(name).ok_or("")?), micros()?),
    })
}

impl FailIf {
    /// Returns a message if the run fails this condition. `found` is the measured value, or `None` if nothing was
    /// measured. A run that measured nothing always fails.
    pub(crate) fn failure(&self, found: Option<f64>) -> Option<String> {
        let Some(found) = found else { return Some(format!("{}: nothing was measured", self.typed)) };
        let is_beyond = if self.above { found > self.limit } else { found < self.limit };
        let fails = is_beyond || self.or_equal && found == self.limit;
        let value = match self.figure {
            Figure::Quantile(_) | Figure::Mean | Figure::Max => format_micros(found.round() as u64),
            Figure::ErrorShare => format!("{:.3} %", found * 100.0),
            Figure::Rate => format!("{found:.1}/s"),
            Figure::Errors | Figure::Requests => format_count(found as u64),
        };
        fails.then(|| format!("{}: the measured value was {value}", self.typed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_fails_beyond_its_limit() {
        let check = |text: &str, found: f64, expected: Option<&str>| {
            assert_eq!(parse(text).unwrap().failure(Some(found)).as_deref(), expected, "{text} {found}");
        };
        check("p99>20ms", 20_000.0, None);
        check("p99>20ms", 20_400.0, Some("p99>20ms: the measured value was 20.4 ms"));
        check("p99.9 >= 20ms", 20_000.0, Some("p99.9 >= 20ms: the measured value was 20.0 ms"));
        check("errors>0.1%", 0.001, None);
        check("errors>0.1%", 0.002, Some("errors>0.1%: the measured value was 0.200 %"));
        check("errors>0", 1.0, Some("errors>0: the measured value was 1"));
        check("rate<1k", 1_000.0, None);
        check("rate<1k", 999.5, Some("rate<1k: the measured value was 999.5/s"));
        assert_eq!(parse("max>1s").unwrap().failure(None).unwrap(), "max>1s: nothing was measured");
        assert_eq!(parse("p99.9>1s").unwrap().figure, Figure::Quantile(0.999));
    }

    #[test]
    fn invalid_conditions_are_refused() {
        for refused in
            ["p99", "p99>", "p99>20", "p100>1s", "p0>1s", "speed>1", "errors>x%", "errors>101%", ">1s", ""]
        {
            let why = parse(refused).unwrap_err();
            assert!(why.contains("write "), "{refused}: {why}");
        }
    }
}
