//! Counts the tests of a run, for its last line.

use std::fmt;
use std::sync::Mutex;

static TOTAL: Mutex<Counts> = Mutex::new(Counts { passed: 0, failed: 0, skipped: 0 });

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Counts {
    passed: usize,
    failed: usize,
    skipped: usize,
}

impl Counts {
    /// Reads a line such as `test result: ok. 3 passed; 0 failed; 0 ignored`.
    pub(super) fn of_rust_summary(line: &str) -> Option<Self> {
        let summary = line.strip_prefix("test result: ")?;
        let count = |word| summary.split_once(word)?.0.rsplit(' ').next()?.parse().ok();
        Some(Self { passed: count(" passed")?, failed: count(" failed")?, skipped: count(" ignored")? })
    }

    /// Reads the JUnit report of pytest.
    pub(super) fn of_junit(xml: &str) -> Option<Self> {
        let count = |name| xml.split_once(&format!(" {name}=\""))?.1.split('"').next()?.parse::<usize>().ok();
        let failed = count("failures")? + count("errors")?;
        let skipped = count("skipped")?;
        Some(Self { passed: count("tests")?.saturating_sub(failed + skipped), failed, skipped })
    }

    /// Adds these tests to the total of the run.
    pub(super) fn record(self) {
        let mut total = TOTAL.lock().expect("the lock is not poisoned");
        total.passed += self.passed;
        total.failed += self.failed;
        total.skipped += self.skipped;
    }

    pub(super) fn total() -> Self {
        *TOTAL.lock().expect("the lock is not poisoned")
    }

    /// Raises the number of failures to that of the failed parts, because a build, a lint or a crashed program reports no failed test.
    pub(super) fn with_failed_parts(self, parts: usize) -> Self {
        Self { failed: self.failed.max(parts), ..self }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} passed, {} failed", self.passed, self.failed)?;
        if self.skipped > 0 {
            write!(formatter, ", {} skipped", self.skipped)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_summary_of_a_rust_program_is_counted() {
        let summary = "test result: FAILED. 12 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out";
        assert_eq!(Counts::of_rust_summary(summary).unwrap().to_string(), "12 passed, 2 failed");
        assert_eq!(Counts::of_rust_summary("3 passed; 0 failed; 0 ignored"), None);
    }

    #[test]
    fn errors_of_pytest_count_as_failures() {
        let xml = r#"<testsuites name="pytest tests"><testsuite name="pytest" errors="1" failures="2" skipped="3" tests="10">"#;
        assert_eq!(Counts::of_junit(xml).unwrap().to_string(), "4 passed, 3 failed, 3 skipped");
    }

    #[test]
    fn failed_part_without_tests_counts_as_a_failure() {
        let counts = Counts { passed: 5, failed: 0, skipped: 0 };
        assert_eq!(counts.with_failed_parts(1).to_string(), "5 passed, 1 failed");
    }
}
