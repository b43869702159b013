//! Random sampling of requests for the access log.

use machine::Rng;
use std::str::FromStr;

const ALL: u32 = 1_000_000;

/// The fraction of requests that are logged, in parts per million. By default, all are logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample(u32);

impl Default for Sample {
    fn default() -> Self {
        Self(ALL)
    }
}

impl Sample {
    /// Decides whether to log the next request. Does not use `rng` if all requests are logged.
    pub(super) fn selects(self, rng: &mut Rng) -> bool {
        self.0 == ALL || rng.below(u64::from(ALL)) < u64::from(self.0)
    }
}

impl FromStr for Sample {
    type Err = String;

    /// Reads `0.1`, `10%` and `1/10`.
    fn from_str(text: &str) -> Result<Self, String> {
        let number = |text: &str| text.trim().parse::<f64>().ok();
        let share = match (text.strip_suffix('%'), text.split_once('/')) {
            (Some(percent), _) => number(percent).map(|percent| percent / 100.0),
            (None, Some((part, whole))) => number(part).zip(number(whole)).map(|(part, whole)| part / whole),
            (None, None) => number(text),
        };
        let parts = share.map(|share| (share * f64::from(ALL)).round());
        match parts.filter(|parts| (1.0..=f64::from(ALL)).contains(parts)) {
            Some(parts) => Ok(Self(parts as u32)),
            None => Err(format!(
                "{text:?} is not a sampling rate: use a value such as 0.1, 10% or 1/10, between 0.000001 and 1"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    #[test]
    fn sample_parses_decimals_percentages_and_fractions() {
        #[track_caller]
        fn check(text: &str, expected: Option<u32>) {
            assert_eq!(text.parse::<Sample>().ok(), expected.map(Sample), "{text:?}");
        }
        for tenth in ["0.1", "10%", "1/10", ".1", "10 %"] {
            check(tenth, Some(ALL / 10));
        }
        for all in ["1", "100%", "1/1"] {
            check(all, Some(ALL));
        }
        check("1/3", Some(333_333));
        check("0.000001", Some(1));
        for wrong in ["", "0", "%", "1/0", "0/0", "/", "2", "101%", "-1", "NaN", "inf", "one", "0.0000001"] {
            check(wrong, None);
        }
        assert!("10".parse::<Sample>().unwrap_err().contains("10% or 1/10"));
    }

    #[test]
    fn sample_selects_the_configured_fraction() {
        let mut rng = Seed::new(4).stream("test");
        let taken = (0..100_000).filter(|_| Sample(ALL / 10).selects(&mut rng)).count();
        assert!((9_500..10_500).contains(&taken), "{taken}");
        let mut same = rng.clone();
        assert!(Sample::default().selects(&mut rng));
        assert_eq!(rng.next_u64(), same.next_u64());
    }
}
