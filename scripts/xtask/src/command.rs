//! Runs programs under a time limit and turns their failures into error messages.

use crate::failure::{explain, truncated};
use crate::log::Log;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

/// The time limit for a build. It allows for a clean build in the background on a slow machine.
const BUILD_SECONDS_MAX: u32 = 3600;

/// The time limit for a test program, script or tool. The slowest needs a few minutes.
const TEST_SECONDS_MAX: u32 = 1800;

/// The time limit for a program that runs a whole suite. On two slow CPUs, all end-to-end tests take more than an hour, and the
/// simulations get only the CPU time that those leave.
const SUITE_SECONDS_MAX: u32 = 4 * 3600;

/// The number of arguments of `timeout` that precede the program.
const LIMIT_WORDS: usize = 3;

/// The maximum length of a command in an error message, in characters. The log has the whole command.
const LINE_CHARACTERS_MAX: usize = 200;

/// The exit status of `timeout` when the limit was reached.
const TIMED_OUT: i32 = 124;

/// Applies `change` to `command` and returns it by value.
pub fn with(mut command: Command, change: impl FnOnce(&mut Command) -> &mut Command) -> Command {
    change(&mut command);
    command
}

/// Returns a command that runs cargo in `folder`, with the time limit for builds.
pub fn cargo(folder: &Path, words: &[&str]) -> Command {
    let mut command = builder(&std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned()));
    // Cargo sets these variables for the programs that it runs. Passing them on would trigger needless rebuilds.
    for name in std::env::vars().map(|(name, _)| name).filter(|name| name.starts_with("CARGO_PKG_")) {
        command.env_remove(name);
    }
    command
        .env_remove("CARGO_MANIFEST_DIR")
        .env_remove("CARGO_MANIFEST_PATH")
        .args(words)
        .current_dir(folder);
    command
}

/// Returns a command that runs `path` with the time limit for tests.
pub fn program(path: &str) -> Command {
    limited(TEST_SECONDS_MAX, path)
}

/// Returns a command that runs `path` with the time limit for builds.
pub fn builder(path: &str) -> Command {
    limited(BUILD_SECONDS_MAX, path)
}

/// Returns a command that runs `path` with the time limit for a whole suite.
pub fn suite(path: &str) -> Command {
    limited(SUITE_SECONDS_MAX, path)
}

/// Wraps a program in `timeout`. `--foreground` keeps the program in our process group, so that Ctrl-C stops it too.
pub fn limited(seconds: u32, path: &str) -> Command {
    let mut command = Command::new("timeout");
    command.args(["--foreground", "--kill-after=10", &seconds.to_string(), path]);
    command
}

/// Formats a command for display, without the prefix that [`limited`] adds and the program's directory.
pub fn command_line(command: &Command) -> String {
    let prefix = if command.get_program() == "timeout" { 1 + LIMIT_WORDS } else { 0 };
    let words = [command.get_program()].into_iter().chain(command.get_args()).skip(prefix);
    let mut words: Vec<String> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    if let Some(program) = words.first_mut() {
        *program = program.rsplit('/').next().unwrap_or_default().to_owned();
    }
    words.join(" ")
}

/// Runs the command to completion, with its output in the current log.
///
/// # Errors
/// Fails if the command cannot be started, times out or exits with an error. The message includes the output.
pub fn run(command: Command) -> Result<(), String> {
    let stdout = Log::current().stream().map_err(|error| format!("the log cannot be shared: {error}"))?;
    run_with_stdout(command, stdout).map(drop)
}

/// Like [`run`], but sends the standard output to `stdout`. Returns that output if `stdout` is a pipe.
///
/// # Errors
/// See [`run`].
pub fn run_with_stdout(mut command: Command, stdout: Stdio) -> Result<Vec<u8>, String> {
    let log = Log::current();
    let line = command_line(&command);
    log.write(&format!("$ {line}"));
    let start = log.end();
    let mut bytes = Vec::new();
    let status = log.stream().and_then(|stderr| {
        let output = command.stdin(Stdio::null()).stdout(stdout).stderr(stderr).output()?;
        bytes = output.stdout;
        Ok(output.status)
    });
    check_status(&line, status).map(|()| bytes).map_err(|why| explain(&why, &log.text_after(start)))
}

/// Checks the exit status of the command `line`.
///
/// # Errors
/// Fails if the command could not be started, timed out or exited with an error.
pub fn check_status(line: &str, status: std::io::Result<ExitStatus>) -> Result<(), String> {
    let line = truncated(line, LINE_CHARACTERS_MAX);
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) if status.code() == Some(TIMED_OUT) => Err(format!("`{line}` timed out and was killed")),
        Ok(status) => Err(format!("`{line}` ended with {status}")),
        Err(error) => Err(format!("`{line}` could not be started: {error}")),
    }
}

/// Merges several results into one.
///
/// # Errors
/// Returns all error messages, one per line.
pub fn combined(results: impl Iterator<Item = Result<(), String>>) -> Result<(), String> {
    let failed: Vec<String> = results.filter_map(Result::err).collect();
    if failed.is_empty() { Ok(()) } else { Err(failed.join("\n")) }
}
