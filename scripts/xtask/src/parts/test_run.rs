//! Runs a test program or a tool, and counts its tests.
//!
//! Programs run in parallel, so the output of each is written to the log in one piece when it exits.

use super::counts::Counts;
use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};
use xtask::command::{check_status, combined, command_line};
use xtask::failure::explain;
use xtask::log::Log;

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

    /// Runs the program to completion, and writes its output to the current log.
    ///
    /// # Errors
    /// Returns a message with the names and the output of the failed tests.
    pub(super) fn run(self) -> Result<(), String> {
        let log = Log::current();
        log.write(&format!("$ {}", self.rerun));
        let began = Instant::now();
        let mut lines = Vec::new();
        let result = check_status(&self.rerun, capture(self.command, &mut lines));
        lines.iter().filter_map(|line| Counts::of_rust_summary(line)).for_each(Counts::record);
        let word = if result.is_ok() { "passed" } else { "FAILED" };
        let elapsed = began.elapsed();
        DURATIONS.lock().expect("the lock is not poisoned").push((elapsed, self.rerun.clone()));
        let seconds = elapsed.as_secs_f64();
        let text = lines.join("\n");
        log.write(&format!("-- {}: {word}, {seconds:.1} s\n{text}", self.rerun));
        result.map_err(|why| explain(&why, &text))
    }
}

/// Runs a tool, counts its Rust tests, and records its duration for [`slowest`].
///
/// # Errors
/// Returns a message with the output.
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
    let log = Log::current();
    let worker = || {
        log.make_current();
        combined(std::iter::from_fn(next).map(TestRun::run))
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..at_a_time).map(|_| scope.spawn(worker)).collect();
        combined(workers.into_iter().map(|worker| worker.join().expect("a worker thread panicked")))
    })
}

/// Lists the programs that have taken longest so far, followed by an empty line. Returns nothing if no program has run.
pub(super) fn slowest() -> String {
    let mut durations = DURATIONS.lock().expect("the lock is not poisoned");
    durations.sort();
    let rows = durations.iter().rev().take(SLOWEST_MAX);
    let rows: String = rows.map(|(elapsed, line)| format!("{:>7}  {line}\n", elapsed.as_secs())).collect();
    if rows.is_empty() { rows } else { format!("seconds  slowest programs\n{rows}\n") }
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
