//! Runs a test program or a tool, and extracts its failures from the output.
//!
//! Programs run in parallel, so the output of each is printed in one piece when it exits. A full run prints thousands
//! of lines and people often read only the end. The error message therefore repeats the names and the output of the
//! failed tests.

use super::counts::Counts;
use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};
use xtask::command::{check_status, combined, command_line};

/// The maximum number of lines of failure output that are repeated in the error message.
const LINES_MAX: usize = 120;

/// The number of trailing lines shown when a program fails without naming a test.
const LAST_MAX: usize = 60;

/// The maximum length, in characters, of each output line in the error message.
const CHARACTERS_MAX: usize = 1000;

/// How long to wait for another line of output after the program has exited.
const LATE_MAX: Duration = Duration::from_secs(2);

/// How many of the slowest programs are listed after a run.
const SLOWEST_MAX: usize = 10;

/// The duration and the command line of each program that has run.
static DURATIONS: Mutex<Vec<(Duration, String)>> = Mutex::new(Vec::new());

/// A test program, and the command line that reruns it.
pub(super) struct TestRun {
    pub(super) rerun: String,
    pub(super) command: Command,
}

impl TestRun {
    pub(super) fn new(command: Command) -> Self {
        Self { rerun: command_line(&command), command }
    }

    /// Runs the program to completion and prints its output.
    ///
    /// # Errors
    /// Returns a message with the names and the output of the failed tests.
    pub(super) fn run(self) -> Result<(), String> {
        println!("$ {}", self.rerun);
        let began = Instant::now();
        let mut lines = Vec::new();
        let result = check_status(&self.rerun, capture(self.command, &mut lines));
        lines.iter().filter_map(|line| Counts::of_rust_summary(line)).for_each(Counts::record);
        let word = if result.is_ok() { "passed" } else { "FAILED" };
        let elapsed = began.elapsed();
        DURATIONS.lock().expect("the lock is not poisoned").push((elapsed, self.rerun.clone()));
        let seconds = elapsed.as_secs_f64();
        // Print in one call, because other threads print too.
        let text = lines.join("\n");
        let _ = writeln!(std::io::stdout().lock(), "-- {}: {word}, {seconds:.1} s\n{text}", self.rerun);
        result.map_err(|why| Failures::read(&lines).explain(&why))
    }
}

/// Runs a tool and prints its output in one piece, so that it does not mix with the output of other parts.
///
/// # Errors
/// Returns a message with the last lines of the output.
pub(super) fn run_captured(command: Command) -> Result<(), String> {
    TestRun::new(command).run()
}

/// Starts the runs in order, with at most `at_a_time` running at once, and continues after failures.
///
/// # Errors
/// Returns the messages of all runs that failed.
pub(super) fn run_parallel(runs: Vec<TestRun>, at_a_time: usize) -> Result<(), String> {
    let left = Mutex::new(VecDeque::from(runs));
    let next = || left.lock().expect("the lock is not poisoned").pop_front();
    let worker = || combined(std::iter::from_fn(next).map(TestRun::run));
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..at_a_time).map(|_| scope.spawn(worker)).collect();
        combined(workers.into_iter().map(|worker| worker.join().expect("a worker thread panicked")))
    })
}

/// Lists the programs that have taken longest so far.
pub(super) fn slowest() -> String {
    let mut durations = DURATIONS.lock().expect("the lock is not poisoned");
    durations.sort();
    let rows = durations.iter().rev().take(SLOWEST_MAX);
    let rows: String = rows.map(|(elapsed, line)| format!("{:>7}  {line}\n", elapsed.as_secs())).collect();
    format!("seconds  slowest programs\n{rows}")
}

/// Returns the number of available CPUs.
pub(super) fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Runs a program and collects the lines of its standard output and standard error.
fn capture(mut command: Command, lines: &mut Vec<String>) -> std::io::Result<ExitStatus> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (sender, receiver) = mpsc::channel();
    if let Some(stream) = child.stdout.take() {
        send_lines(stream, sender.clone());
    }
    if let Some(stream) = child.stderr.take() {
        send_lines(stream, sender);
    }
    let status = child.wait()?;
    // A leftover child process may keep the pipe open forever, so do not wait for EOF.
    while let Ok(line) = receiver.recv_timeout(LATE_MAX) {
        lines.push(line);
    }
    Ok(status)
}

fn send_lines(stream: impl Read + Send + 'static, sender: mpsc::Sender<String>) {
    std::thread::spawn(move || {
        for line in BufReader::new(stream).split(b'\n').map_while(Result::ok) {
            // Keep reading even if the receiver is gone, or the writer would block.
            let _ = sender.send(String::from_utf8_lossy(&line).into_owned());
        }
    });
}

/// The failures found in a program's output.
#[derive(Default)]
struct Failures {
    names: Vec<String>,
    lines: Vec<String>,
    /// The most recent lines of any kind.
    last: VecDeque<String>,
    /// Whether the current line is failure output. That is from `failures:` to `test result:`.
    in_failures: bool,
}

impl Failures {
    fn read(lines: &[impl AsRef<str>]) -> Self {
        let mut failures = Self::default();
        lines.iter().for_each(|line| failures.line(line.as_ref()));
        failures
    }

    fn line(&mut self, line: &str) {
        self.last.push_back(shortened(line));
        self.last.drain(..self.last.len().saturating_sub(LAST_MAX));
        let failed = line.strip_prefix("test ").and_then(|rest| rest.strip_suffix("FAILED"));
        self.names.extend(failed.map(|name| name.trim_end_matches([' ', '.']).to_owned()));
        let opens = line == "failures:";
        if opens || line.starts_with("test result:") {
            self.in_failures = opens;
        } else if self.in_failures && self.lines.len() < LINES_MAX {
            self.lines.push(shortened(line));
        }
    }

    fn explain(&self, why: &str) -> String {
        if self.names.is_empty() {
            let last = self.last.iter().map(|line| format!("\n{line}"));
            return why.to_owned() + &last.collect::<String>();
        }
        format!("{why}: {}\n{}", self.names.join(", "), self.lines.join("\n"))
    }
}

/// Truncates a line, because a failed assertion may print pages of data.
fn shortened(line: &str) -> String {
    match line.char_indices().nth(CHARACTERS_MAX) {
        None => line.to_owned(),
        Some((at, _)) => format!("{} …", &line[..at]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explain(text: &str) -> String {
        Failures::read(&text.lines().collect::<Vec<_>>()).explain("`it` ended with 101")
    }

    #[test]
    fn names_and_output_of_failed_tests_are_kept() {
        let text = "running 2 tests\ntest one ... ok\ntest two ... FAILED\n\nfailures:\n\n---- two stdout ----\nleft: 1\n\n\
                    failures:\n    two\n\ntest result: FAILED. 1 passed\nafterwards";
        let explained = explain(text);
        assert!(explained.starts_with("`it` ended with 101: two\n"), "{explained}");
        assert!(explained.contains("left: 1") && !explained.contains("afterwards"), "{explained}");
    }

    #[test]
    fn last_lines_are_kept_if_no_test_is_named() {
        let lines: String = (0..LAST_MAX).map(|round| format!("{round}: held\n")).collect();
        let explained = explain(&format!("{lines}Segmentation fault"));
        assert!(explained.starts_with("`it` ended with 101\n1: held\n"), "{explained}");
        assert!(explained.ends_with("\nSegmentation fault"), "{explained}");
    }

    #[test]
    fn long_line_is_truncated() {
        assert_eq!(shortened(&"ä".repeat(CHARACTERS_MAX + 1)), "ä".repeat(CHARACTERS_MAX) + " …");
    }
}
