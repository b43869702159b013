//! Finds and runs other programs, and reads the CPUs and CPU time of processes.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// The CPU times in /proc are counted in ticks, of which there are this many per second (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the root of the repository. The path that Cargo passes at run time has precedence, because copies of the
/// repository may share a target directory.
pub(crate) fn root() -> PathBuf {
    let here = std::env::var("CARGO_MANIFEST_DIR").unwrap_or_else(|_| env!("CARGO_MANIFEST_DIR").to_owned());
    Path::new(&here).ancestors().nth(2).expect("the crate is two levels below the root").to_path_buf()
}

/// Joins words into a line that a shell splits into the same words.
pub(crate) fn shell_words(words: &[String]) -> String {
    shlex::try_join(words.iter().map(String::as_str)).expect("the arguments of a command contain no NUL")
}

/// Runs `command` to completion and returns its standard output. An error includes the program's standard error.
pub(crate) fn output(command: &mut Command) -> Result<String, String> {
    let done = command.stdin(Stdio::null()).output();
    stdout_of(command, done)
}

/// Like [`output`], with `input` on the program's standard input.
pub(crate) fn output_for(command: &mut Command, input: &str) -> Result<String, String> {
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let done = child.and_then(|mut child| {
        let mut stdin = child.stdin.take().expect("the input is a pipe");
        // Another thread writes, because the program's output may fill its pipe before all input is written.
        std::thread::scope(|scope| {
            scope.spawn(move || stdin.write_all(input.as_bytes()));
            child.wait_with_output()
        })
    });
    stdout_of(command, done)
}

fn stdout_of(command: &Command, done: std::io::Result<Output>) -> Result<String, String> {
    let name = command.get_program().display();
    let done = done.map_err(|error| format!("{name}: {error}"))?;
    match done.status.success() {
        true => Ok(String::from_utf8_lossy(&done.stdout).into_owned()),
        false => Err(format!("{name}: {}", String::from_utf8_lossy(&done.stderr).trim())),
    }
}

/// Returns a command to which the caller appends a program and its arguments. The kernel sends `signal` to that program
/// when this thread exits for any reason.
pub(crate) fn with_parent_death_signal(signal: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", signal]);
    command
}

/// The cores that this process may run on.
pub(crate) fn allowed_cores() -> Vec<usize> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let listed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let cores = parse_cores(listed.unwrap_or("0"));
    if cores.is_empty() { vec![0] } else { cores }
}

/// Parses a CPU list such as `0-2,5`, skipping invalid parts.
fn parse_cores(listed: &str) -> Vec<usize> {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.trim().parse::<usize>().ok()?..=last.trim().parse::<usize>().ok()?)
    };
    listed.split(',').filter_map(range).flatten().collect()
}

/// Fails with installation advice if `program` is not in `PATH`.
pub(crate) fn require(program: &str, package: &str) -> Result<(), String> {
    let missing =
        || format!("Not installed: {program}. Install the Debian package {package}, then run this again.");
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .any(|folder| folder.join(program).is_file())
        .then_some(())
        .ok_or_else(missing)
}

/// Returns the CPU seconds of a process and of its children that have exited, from the contents of /proc/PID/stat.
pub(crate) fn cpu_seconds(stat: &str) -> Option<f64> {
    // The process name may contain spaces and parentheses. The four times are fields 14 to 17 in proc(5).
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks: Option<f64> = fields.get(11..15)?.iter().map(|field| field.parse::<f64>().ok()).sum();
    Some(ticks? / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn core_ranges_are_parsed() {
        assert_eq!(parse_cores("\t0-2,5\n"), [0, 1, 2, 5]);
    }
}
