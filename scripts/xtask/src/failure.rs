//! Turns the output of a failed program into an error message, and shortens such messages.
//!
//! A message has a heading for the program and one for each failed test. The details below a heading are indented, so that a message
//! can be shortened without losing a heading.

/// The prefix of each line of details.
const INDENT: &str = "    ";

/// The maximum length of a line in characters, because a failed assertion may print pages of data.
const CHARACTERS_MAX: usize = 1000;

/// The beginnings of the lines with which cargo and pytest-xdist report progress.
const PROGRESS: &[&str] = &["   Compiling ", "    Checking ", "  Downloaded ", "[gw"];

/// The beginnings of the frames of a backtrace that belong to the standard library.
const LIBRARY_FRAMES: &[&str] = &["core::", "std::", "__rust"];

/// Returns the message for a program that failed for the reason `why`. `output` may come from Rust tests, pytest or any other tool.
pub fn explain(why: &str, output: &str) -> String {
    let lines: Vec<&str> = output.lines().filter(|line| !is_noise(line)).collect();
    let tests = failed_tests(&lines);
    // If tests explain the failure, only the runner's conclusion is of interest besides them.
    let conclusion = lines.iter().rposition(|line| ends_tests(line)).filter(|_| !tests.is_empty());
    let mut message = block(why, &lines[conclusion.map_or(0, |index| index + 1)..]);
    // A program that crashes or times out prints only the names of the tests that had failed until then.
    let names = lines.iter().filter_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
    for name in names.filter(|name| tests.iter().all(|(explained, _)| explained != name)) {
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
        || line.ends_with(" ... ok")
        || PROGRESS.iter().any(|start| line.starts_with(start))
        || frame.is_some_and(|(_, name)| LIBRARY_FRAMES.iter().any(|start| name.starts_with(start)))
        || line.trim_start().starts_with("at /rustc/")
        || (line.starts_with("note: ") && line.contains("RUST_BACKTRACE"))
}

/// Returns the name and the output of each failed test.
fn failed_tests<'a>(lines: &'a [&'a str]) -> Vec<(&'a str, &'a [&'a str])> {
    let tests = lines.iter().enumerate().filter_map(|(index, line)| {
        let name = title(line)?;
        let rest = &lines[index + 1..];
        let length = rest.iter().position(|line| title(line).is_some() || ends_tests(line));
        Some((name, &rest[..length.unwrap_or(rest.len())]))
    });
    tests.collect()
}

/// Returns the name in `---- NAME stdout ----` of a Rust test, or in `____ NAME ____` of pytest.
fn title(line: &str) -> Option<&str> {
    let rust = line.strip_prefix("---- ").and_then(|rest| rest.strip_suffix(" stdout ----"));
    rust.or_else(|| between(line, '_'))
}

fn ends_tests(line: &str) -> bool {
    line == "failures:" || line.starts_with("test result:") || between(line, '=').is_some()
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
    let details = details.iter().map(|line| format!("\n{INDENT}{}", truncated(line, CHARACTERS_MAX)));
    truncated(heading, CHARACTERS_MAX) + &details.collect::<String>()
}

/// Cuts `line` after `characters_max` characters, and marks the cut.
pub fn truncated(line: &str, characters_max: usize) -> String {
    match line.char_indices().nth(characters_max) {
        None => line.to_owned(),
        Some((at, _)) => format!("{} …", &line[..at]),
    }
}

/// Returns the lines of `message`, with at most `details_max` lines of details below each heading.
pub fn with_fewer_details(message: &str, details_max: usize) -> Vec<String> {
    let lines: Vec<String> = message.lines().map(str::to_owned).collect();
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
    fn long_line_is_truncated() {
        check(
            &[&"ä".repeat(CHARACTERS_MAX + 1)],
            &["`it` failed", &format!("    {} …", "ä".repeat(CHARACTERS_MAX))],
        );
    }
}
