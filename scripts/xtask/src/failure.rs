//! Turns the output of a failed program into an error message, and shortens such messages.
//!
//! A message has a heading for the program and one for each failed test. The details below a heading are indented, so that a message
//! can be shortened without losing a heading.

/// The prefix of each line of details.
const INDENT: &str = "    ";

/// The maximum length in characters of a line in a shortened message, because a failed assertion may print pages of data.
const CHARACTERS_MAX: usize = 1000;

/// The beginnings of the lines with which cargo and pytest-xdist report progress.
const PROGRESS: &[&str] = &["   Compiling ", "    Checking ", "  Downloaded ", "[gw"];

/// The beginnings of the frames of a backtrace that belong to the standard library.
const LIBRARY_FRAMES: &[&str] = &["core::", "std::", "__rust"];

/// Returns the message for a program that failed for the reason `why`. `output` may come from Rust tests, pytest or any other tool.
pub fn explain(why: &str, output: &str) -> String {
    let lines: Vec<&str> = output.lines().filter(|line| !is_noise(line)).collect();
    let (tests, others) = split_by_test(&lines);
    let mut message = block(why, &others);
    // A program that crashes or times out prints only the names of the tests that had failed until then.
    let names = lines.iter().filter_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
    // libtest-mimic pads the names.
    for name in names.map(str::trim).filter(|name| tests.iter().all(|(explained, _)| explained != name)) {
        message += &format!("\n{name} failed");
    }
    for (name, details) in &tests {
        message += &format!("\n{}", block(&format!("{name} failed: {}", reason(details)), details));
    }
    message
}

fn is_noise(line: &str) -> bool {
    let frame = line
        .split_once(": ")
        .filter(|(number, _)| number.starts_with(' ') && number.trim().parse::<u8>().is_ok());
    line.trim().is_empty()
        || (line.starts_with("test ") && line.ends_with(" ... ok"))
        || is_duration(line)
        || PROGRESS.iter().any(|start| line.starts_with(start))
        || frame.is_some_and(|(_, name)| LIBRARY_FRAMES.iter().any(|start| name.starts_with(start)))
        || line.trim_start().starts_with("at /rustc/")
        || (line.starts_with("note: ") && line.contains("RUST_BACKTRACE"))
}

/// Returns whether `line` is a row of pytest's `--durations`.
fn is_duration(line: &str) -> bool {
    line.split_once("s ").is_some_and(|(seconds, rest)| {
        seconds.parse::<f64>().is_ok()
            && ["call ", "setup ", "teardown "].iter().any(|phase| rest.starts_with(phase))
    })
}

/// The name and the output of a failed test.
type FailedTest<'a> = (&'a str, Vec<&'a str>);

/// Returns the failed tests, and the lines that belong to none of them, such as the crash of another program.
fn split_by_test<'a>(lines: &[&'a str]) -> (Vec<FailedTest<'a>>, Vec<&'a str>) {
    #[derive(PartialEq)]
    enum Within {
        Runner,
        RustTest,
        PythonTest,
    }
    let (lines, closing) = lines.split_at(pytest_closing(lines).unwrap_or(lines.len()));
    let mut tests: Vec<FailedTest<'_>> = Vec::new();
    let mut others = Vec::new();
    let mut within = Within::Runner;
    for &line in lines {
        if let Some(name) = between(line, '_') {
            within = Within::PythonTest;
            tests.push((name, Vec::new()));
        // The title of a log that pytest prints can look like that of a Rust test.
        } else if let Some(name) = rust_title(line).filter(|_| within != Within::PythonTest) {
            within = Within::RustTest;
            tests.push((name, Vec::new()));
        } else {
            if within == Within::RustTest && (line == "failures:" || line.starts_with("test result:")) {
                within = Within::Runner;
            }
            match tests.last_mut() {
                Some((_, details)) if within != Within::Runner => details.push(line),
                _ => others.push(line),
            }
        }
    }
    others.extend(closing);
    (tests, others)
}

/// Returns the index of the line that begins pytest's closing sections. A test may print those of a nested pytest, so the last ones count.
fn pytest_closing(lines: &[&str]) -> Option<usize> {
    let last = |start| {
        lines.iter().rposition(|line| between(line, '=').is_some_and(|words| words.starts_with(start)))
    };
    last("slowest ").or_else(|| last("short test summary info"))
}

/// Returns the name in `---- NAME stdout ----` of libtest, or in `---- NAME ----` of libtest-mimic.
fn rust_title(line: &str) -> Option<&str> {
    let name = line.strip_prefix("---- ")?.strip_suffix(" ----")?;
    Some(name.strip_suffix(" stdout").unwrap_or(name))
}

/// Returns the words between two runs of `rule`.
fn between(line: &str, rule: char) -> Option<&str> {
    let inner = line.strip_prefix(rule)?.strip_suffix(rule)?.trim_matches(rule);
    inner.strip_prefix(' ')?.strip_suffix(' ').filter(|words| words.contains(char::is_alphanumeric))
}

/// Returns the message of the first exception or panic in a test's output, or else its first line.
fn reason<'a>(details: &[&'a str]) -> &'a str {
    let exception = details.iter().find_map(|line| line.strip_prefix("E   "));
    let panic = details.iter().skip_while(|line| !line.contains(" panicked at ")).nth(1);
    exception.or(panic.or(details.first()).copied()).unwrap_or("it printed nothing")
}

fn block(heading: &str, details: &[&str]) -> String {
    details.iter().fold(heading.to_owned(), |text, line| text + "\n" + INDENT + line)
}

/// Cuts `line` after `characters_max` characters, and marks the cut.
pub fn truncated(line: &str, characters_max: usize) -> String {
    match line.char_indices().nth(characters_max) {
        None => line.to_owned(),
        Some((at, _)) => format!("{} …", &line[..at]),
    }
}

/// Returns the lines of `message`, with at most `details_max` lines of details below each heading. Long lines are truncated.
pub fn with_fewer_details(message: &str, details_max: usize) -> Vec<String> {
    let lines: Vec<String> = message.lines().map(|line| truncated(line, CHARACTERS_MAX)).collect();
    let blocks = lines.chunk_by(|_, next| next.starts_with(INDENT));
    blocks.flat_map(|block| [&block[..1], &without_middle(&block[1..], details_max)[..]].concat()).collect()
}

/// Returns at most `lines_max` lines, one of which counts the omitted ones. Compilers print the cause first, and most other programs
/// print it last, so both ends are kept.
pub fn without_middle(lines: &[String], lines_max: usize) -> Vec<String> {
    if lines.len() <= lines_max {
        return lines.to_vec();
    }
    let Some(kept) = lines_max.checked_sub(1) else { return Vec::new() };
    let (first, last) = (&lines[..kept / 2], &lines[lines.len() - kept.div_ceil(2)..]);
    [first, &[format!("{INDENT}… {} more lines in the log", lines.len() - kept)], last].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(output: &[&str], expected: &[&str]) {
        assert_eq!(explain("`it` failed", &output.join("\n")).lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn failed_rust_test_has_a_heading_with_its_panic() {
        let output = [
            "test one ... ok",
            "test two ... FAILED",
            "failures:",
            "",
            "---- two stdout ----",
            "seed 7",
            "thread 'two' (9) panicked at src/a.rs:1:2:",
            "no leader",
            "   0: core::panicking::panic_fmt",
            "   1: dht::two",
            "failures:",
            "    two",
            "test result: FAILED. 1 passed",
            "error: 1 target failed",
        ];
        let expected = [
            "`it` failed",
            "    test two ... FAILED",
            "    failures:",
            "    failures:",
            "        two",
            "    test result: FAILED. 1 passed",
            "    error: 1 target failed",
            "two failed: no leader",
            "    seed 7",
            "    thread 'two' (9) panicked at src/a.rs:1:2:",
            "    no leader",
            "       1: dht::two",
        ];
        check(&output, &expected);
    }

    #[test]
    fn failed_python_test_has_a_heading_with_its_exception() {
        let output = [
            ".FF [100%]",
            "===== FAILURES =====",
            "_ TestC.test_long[x] _",
            "[gw1] linux -- Python 3.11.7",
            "a.py:10: in test_long",
            "_ _ _ _",
            "E   OSError: no server",
            "_____ b.py _____",
            "worker 'gw0' crashed",
            "===== slowest 15 durations =====",
            "9.00s call a.py::test_ok",
            "===== short test summary info =====",
            "2 failed, 1 passed",
        ];
        let expected = [
            "`it` failed",
            "    .FF [100%]",
            "    ===== FAILURES =====",
            "    ===== slowest 15 durations =====",
            "    ===== short test summary info =====",
            "    2 failed, 1 passed",
            "TestC.test_long[x] failed: OSError: no server",
            "    a.py:10: in test_long",
            "    _ _ _ _",
            "    E   OSError: no server",
            "b.py failed: worker 'gw0' crashed",
            "    worker 'gw0' crashed",
        ];
        check(&output, &expected);
    }

    #[test]
    fn crash_of_another_program_is_kept_beside_a_failed_test() {
        let output = [
            "ERROR: AddressSanitizer",
            "---- two stdout ----",
            "no",
            "test result: FAILED",
            "SIGSEGV",
            "test result: ok",
        ];
        let expected = [
            "`it` failed",
            "    ERROR: AddressSanitizer",
            "    test result: FAILED",
            "    SIGSEGV",
            "    test result: ok",
            "two failed: no",
            "    no",
        ];
        check(&output, &expected);
    }

    #[test]
    fn python_test_keeps_its_logs_whatever_they_contain() {
        let details = [
            "E   assert 1 == 0",
            "== test session starts ==",
            "== short test summary info ==",
            "---- log of dht serve (status 1) ----",
            "failures:",
            "loading ... ok",
            "disk full",
        ];
        let output =
            [&["__ test_a __"], &details[..], &["== short test summary info =="]].concat().join("\n");
        let expected = "why\n    == short test summary info ==\ntest_a failed: assert 1 == 0\n    ";
        assert_eq!(explain("why", &output), expected.to_owned() + &details.join("\n    "));
    }

    #[test]
    fn failed_mimic_test_has_one_heading_with_its_reason() {
        check(
            &["test two     ... FAILED", "---- two ----", "test panicked: no leader"],
            &[
                "`it` failed",
                "    test two     ... FAILED",
                "two failed: test panicked: no leader",
                "    test panicked: no leader",
            ],
        );
    }

    #[test]
    fn crash_keeps_the_output_and_the_names_of_earlier_failures() {
        check(
            &["   Compiling wire", "test two ... FAILED", "== a rule ==", "stack overflow"],
            &[
                "`it` failed",
                "    test two ... FAILED",
                "    == a rule ==",
                "    stack overflow",
                "two failed",
            ],
        );
    }

    #[test]
    fn fewer_details_keep_the_headings_and_both_ends() {
        let message = "a\n    1\n    2\n    3\n    4\nb\nc\n    5";
        assert_eq!(with_fewer_details(message, 4).join("\n"), message);
        let expected = ["a", "    1", "    … 2 more lines in the log", "    4", "b", "c", "    5"];
        assert_eq!(with_fewer_details(message, 3), expected);
        assert_eq!(with_fewer_details(message, 0), ["a", "b", "c"]);
    }

    #[test]
    fn long_line_is_truncated_only_in_a_shortened_message() {
        let line = "ä".repeat(CHARACTERS_MAX + 1);
        check(&[&line], &["`it` failed", &format!("    {line}")]);
        assert_eq!(with_fewer_details(&line, 1), [format!("{} …", "ä".repeat(CHARACTERS_MAX))]);
    }
}
