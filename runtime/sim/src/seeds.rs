//! Runs a test for many seeds and reports how to repeat a failure. The user can choose the seeds with environment
//! variables.

use crate::faults::Selection;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Runs `test` for the seeds `0..count`. Two environment variables override the range:
///
/// - `RINGWISE_SEED` runs a single seed, given in decimal or in hexadecimal with `0x`. Only the first 16 hexadecimal
///   digits are used, so a commit hash works.
/// - `RINGWISE_SEEDS` sets the number of seeds, or a half-open range `FROM..TO` for splitting a long run. A number with
///   the suffix `x` is multiplied by `count`, so expensive tests with a low `count` still run fewer seeds than cheap
///   tests. For example, if `count` is 100, then `1x..3x` runs the seeds `100..300`.
///
/// A failure prints the seed and the command that repeats it. Any `Simulation` that exists at the time of the panic also prints its last
/// steps.
///
/// # Panics
/// If the test panics, or if one of the variables is malformed.
pub fn for_seeds(count: u64, mut test: impl FnMut(u64)) {
    for seed in requested(count) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| test(seed))) {
            eprintln!("{}", advice(seed));
            resume_unwind(panic);
        }
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "the user selects the seeds; services never see these variables"
)]
fn requested_seeds(count: u64) -> (Option<u64>, Range<u64>) {
    let one = std::env::var("RINGWISE_SEED").ok().map(|text| {
        number(&text)
            .unwrap_or_else(|| panic!("RINGWISE_SEED={text} must be decimal, or hexadecimal with 0x"))
    });
    let several = std::env::var("RINGWISE_SEEDS").ok().map_or(0..count, |text| {
        range(&text, count)
            .unwrap_or_else(|| panic!("RINGWISE_SEEDS={text} is neither a number nor FROM..TO"))
    });
    (one, several)
}

/// Returns the seeds that a test with this default count runs.
pub(crate) fn requested(count: u64) -> Range<u64> {
    let (one, several) = requested_seeds(count);
    one.map_or(several, |seed| seed..seed.saturating_add(1))
}

/// Returns the shrunk run that `RINGWISE_FAULTS` selects.
#[allow(clippy::disallowed_methods, reason = "the user selects the faults; services never see this variable")]
pub(crate) fn requested_faults() -> Option<Selection> {
    let text = std::env::var("RINGWISE_FAULTS").ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("RINGWISE_FAULTS={text} is not a value from a report")))
}

/// Returns whether `RINGWISE_SEED` selects a single seed.
pub(crate) fn is_single_seed() -> bool {
    requested_seeds(0).0.is_some()
}

pub(crate) fn advice(seed: u64) -> String {
    format!("seed {seed} failed; repeat it with:\n  {}", command(seed))
}

#[allow(clippy::disallowed_methods, reason = "only used to print the command that repeats a test")]
pub(crate) fn command(seed: u64) -> String {
    let package = std::env::var("CARGO_PKG_NAME").unwrap_or_default();
    format!("RINGWISE_SEED={seed} cargo test -p {package} {}", test_name()).trim_end().to_owned()
}

/// A test with its own `main` runs on the main thread, whose name is not the test's name.
#[allow(clippy::disallowed_methods, reason = "only used to name a test in its report")]
pub(crate) fn test_name() -> String {
    std::thread::current().name().filter(|name| *name != "main").unwrap_or_default().to_owned()
}

fn range(text: &str, count: u64) -> Option<Range<u64>> {
    let number = |text: &str| match text.strip_suffix('x') {
        Some(times) => number(times)?.checked_mul(count),
        None => number(text),
    };
    match text.split_once("..") {
        Some((from, to)) => Some(number(from)?..number(to)?),
        None => number(text).map(|count| 0..count),
    }
}

fn number(text: &str) -> Option<u64> {
    match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits.get(..16).unwrap_or(digits), 16).ok(),
        None => text.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_decimal_seeds_and_hash_prefixes() {
        assert_eq!(number("17"), Some(17));
        assert_eq!(number("0x11"), Some(17));
        assert_eq!(number("0x00000000000000ffdeadbeef"), Some(255));
        assert_eq!(number("eleven"), None);
    }

    #[test]
    fn parses_counts_ranges_and_multiples() {
        assert_eq!(range("3", 20), Some(0..3));
        assert_eq!(range("500..1000", 20), Some(500..1000));
        assert_eq!(range("500..", 20), None);
        assert_eq!(range("10x", 20), Some(0..200));
        assert_eq!(range("1x..3x", 20), Some(20..60));
        assert_eq!(range("x", 20), None);
    }
}
