//! The key distributions of `--key-choice`.

/// The default zipfian skew, as in YCSB.
const THETA: f64 = 0.99;
/// The maximum zipfian skew. With a higher skew, one key would get nearly all operations.
const THETA_MAX: f64 = 5.0;

/// How the key of an operation is chosen.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum KeyChoice {
    /// All keys are equally likely.
    Uniform,
    /// The key of rank r has a probability proportional to 1 / r^theta, where theta is positive.
    Zipfian { theta: f64 },
    /// `keys` percent of the keys get `operations` percent of the operations.
    HotSpot { keys: u8, operations: u8 },
    /// Each core writes its keys in order. Reads favour the most recently written keys, with a zipfian skew.
    Latest { theta: f64 },
    /// Each core cycles through its keys in order.
    Sequential,
}

/// Parses `uniform`, `zipfian`, `zipfian:1.2`, `hot-spot:20:80`, `latest` or `sequential`.
pub(crate) fn parse(text: &str) -> Result<KeyChoice, String> {
    let examples = "uniform, zipfian:0.99, hot-spot:20:80, latest or sequential";
    choice(text).ok_or_else(|| format!("{text:?} is not a valid key distribution: write {examples}"))
}

fn choice(text: &str) -> Option<KeyChoice> {
    let theta = |word: &str| word.parse::<f64>().ok().filter(|theta| *theta > 0.0 && *theta <= THETA_MAX);
    let percent =
        |word: &str| word.trim_end_matches('%').parse().ok().filter(|part: &u8| (1..100).contains(part));
    Some(match text.split(':').collect::<Vec<_>>()[..] {
        ["uniform"] => KeyChoice::Uniform,
        ["sequential"] => KeyChoice::Sequential,
        ["zipfian"] => KeyChoice::Zipfian { theta: THETA },
        ["zipfian", word] => KeyChoice::Zipfian { theta: theta(word)? },
        ["latest"] => KeyChoice::Latest { theta: THETA },
        ["latest", word] => KeyChoice::Latest { theta: theta(word)? },
        ["hot-spot"] => KeyChoice::HotSpot { keys: 20, operations: 80 },
        ["hot-spot", keys, operations] => {
            KeyChoice::HotSpot { keys: percent(keys)?, operations: percent(operations)? }
        }
        _ => return None,
    })
}

impl core::fmt::Display for KeyChoice {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Uniform => write!(f, "uniform"),
            Self::Zipfian { theta } => write!(f, "zipfian:{theta}"),
            Self::HotSpot { keys, operations } => write!(f, "hot-spot:{keys}:{operations}"),
            Self::Latest { theta } => write!(f, "latest:{theta}"),
            Self::Sequential => write!(f, "sequential"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn choices_are_parsed_and_written_back() {
        for text in ["uniform", "zipfian:0.99", "hot-spot:20:80", "latest:1.2", "sequential"] {
            assert_eq!(parse(text).map(|choice| choice.to_string()).as_deref(), Ok(text));
        }
        assert_eq!(parse("zipfian"), Ok(KeyChoice::Zipfian { theta: THETA }));
        for refused in ["", "zipf", "zipfian:0", "zipfian:nan", "hot-spot:0:80", "hot-spot:20", "uniform:1"] {
            assert!(parse(refused).is_err(), "{refused}");
        }
    }
}
