//! Reports failures: each in detail when its part ends, and all together at the end of the run.
//!
//! People often see only the last 60 lines of a run, so the summary fits into them. It gives up details before it gives up the name of
//! a failed test.

use xtask::failure::{with_fewer_details, without_middle};

/// The directory of the logs, relative to the root.
pub(super) const LOGS: &str = "target/test-logs";

/// The maximum length of the summary. It leaves room for the count of the tests, and for a few lines from the caller of `scripts/test`.
const SUMMARY_LINES_MAX: usize = 54;

/// The maximum number of lines in a terminal for each failed test or program, and for all of them, when a part ends.
const DETAILS_MAX: usize = 200;
const PART_LINES_MAX: usize = 3000;

/// Returns the path of a part's log, relative to the root.
pub(super) fn log_path(part: &str) -> String {
    format!("{LOGS}/{}.log", part.replace(' ', "-"))
}

/// Formats the error message of a part that has just ended. Only a terminal gets a shortened message, because the log files of
/// continuous integration are gone when someone reads its output.
pub(super) fn details(part: &str, message: &str, is_terminal: bool) -> String {
    let shown = match is_terminal {
        true => without_middle(&with_fewer_details(message, DETAILS_MAX), PART_LINES_MAX).join("\n"),
        false => message.to_owned(),
    };
    format!("{shown}\nThe whole log is {}.", log_path(part))
}

/// Returns the lines of the summary. `failures` has the name and the error message of each failed part.
pub(super) fn lines(failures: &[(&str, &str)]) -> Vec<String> {
    let fewer_details = (0..SUMMARY_LINES_MAX).rev().map(|details_max| (details_max, usize::MAX));
    let fewer_headings = (1..SUMMARY_LINES_MAX).rev().map(|lines_max| (0, lines_max));
    fewer_details
        .chain(fewer_headings)
        .map(|(details_max, lines_max)| limited(failures, details_max, lines_max))
        .find(|lines| lines.len() <= SUMMARY_LINES_MAX)
        .unwrap_or_else(|| limited(failures, 0, 0))
}

/// Formats the failures with at most `details_max` lines for each heading, and `lines_max` lines for each message.
fn limited(failures: &[(&str, &str)], details_max: usize, lines_max: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for (index, (part, message)) in failures.iter().enumerate() {
        // A failed build is the error of every part that needs it.
        if let Some((earlier, _)) = failures[..index].iter().find(|(_, earlier)| earlier == message) {
            lines.push(format!("failed: {part}, for the same reason as {earlier}"));
        } else {
            lines.push(format!("failed: {part} (log: {})", log_path(part)));
            let shown = without_middle(&with_fewer_details(message, details_max), lines_max);
            lines.extend(shown.iter().map(|line| format!("  {line}")));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the message of a program with this many failed tests, each of which printed 100 lines.
    fn message(tests: usize) -> String {
        (0..tests).map(|test| format!("test_{test} failed: why\n{}", "    detail\n".repeat(100))).collect()
    }

    #[test]
    fn details_are_shortened_only_in_a_terminal() {
        let message = message(50) + &"    log\n".repeat(DETAILS_MAX);
        assert!(details("end-to-end", &message, false).starts_with(&message));
        assert_eq!(details("end-to-end", &message, true).lines().count(), PART_LINES_MAX + 1);
    }

    #[test]
    fn short_failure_is_shown_whole_and_only_once() {
        let message = "`cargo build` failed\n    error: no";
        let expected = [
            "failed: build tests (log: target/test-logs/build-tests.log)",
            "  `cargo build` failed",
            "      error: no",
            "failed: rust tests, for the same reason as build tests",
        ];
        assert_eq!(lines(&[("build tests", message), ("rust tests", message)]), expected);
    }

    #[test]
    fn details_give_way_to_the_names_of_failed_tests() {
        for tests in [1, 5, 50] {
            let lines = lines(&[("format", "no"), ("end-to-end", &message(tests))]);
            assert!(lines.len() <= SUMMARY_LINES_MAX);
            assert_eq!(lines.iter().filter(|line| line.ends_with("failed: why")).count(), tests);
            assert_eq!(lines.iter().any(|line| line.ends_with("detail")), tests < 50);
        }
    }

    #[test]
    fn many_failed_tests_do_not_hide_another_part() {
        let lines = lines(&[("format", "no"), ("end-to-end", &message(100))]);
        assert_eq!(lines.len(), SUMMARY_LINES_MAX);
        assert_eq!(lines[..2], ["failed: format (log: target/test-logs/format.log)", "  no"]);
        assert!(lines.iter().any(|line| line.ends_with("50 more lines in the log")), "{lines:#?}");
    }
}
