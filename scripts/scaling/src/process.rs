//! Starts, pins, monitors and stops the programs that a benchmark uses.
//!
//! No process may be left behind. Programs are started through `setpriv --pdeathsig`, so the kernel signals them when
//! the thread that started them exits for any reason. Requesting that signal directly with `prctl` would need unsafe code in this crate.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::io::{BufRead as _, BufReader, read_to_string};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};
pub(crate) use xtask::process::{in_path, output};

/// The time within which a new server must respond.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between memory readings while waiting for them to settle.
const SETTLE_STEP: Duration = Duration::from_millis(250);
/// Memory has settled when this many readings in a row (one second) each differ from the previous reading by at most [`SETTLE_BYTES`].
const SETTLE_STEPS: u32 = 4;
const SETTLE_BYTES: u64 = 64 << 10;
/// After this many readings (five seconds), the latest reading is used even if it has not settled.
const SETTLE_STEPS_MAX: u32 = 20;

/// A child process, which is stopped when this value is dropped.
pub(crate) struct Process {
    name: String,
    child: Child,
    /// The line in which one of our programs announces its addresses.
    first_line: String,
    /// Kept open so that the program's later writes do not fail.
    _stdout: Option<BufReader<ChildStdout>>,
    /// How long the program may take to exit after SIGTERM before it is killed. If zero, it is killed at once.
    pub(crate) shutdown_timeout: Duration,
}

impl Process {
    /// Starts a program and discards its standard output.
    pub(crate) fn start(name: impl Display, command: &mut Command) -> Result<Self, String> {
        Self::spawn(&name, command.stdout(Stdio::null()))
    }

    /// Starts one of our programs, waits for its first line, and returns the address after `key`, such as `resp=`.
    pub(crate) fn start_ours(
        program: &Path,
        command: &mut Command,
        key: &str,
    ) -> Result<(Self, SocketAddr), String> {
        let mut new = Self::spawn(&program.display(), command.stdout(Stdio::piped()))?;
        let mut stdout = BufReader::new(new.child.stdout.take().ok_or("no standard output")?);
        stdout.read_line(&mut new.first_line).map_err(|error| format!("{}: {error}", new.name))?;
        new._stdout = Some(stdout);
        let at = new.address(key)?;
        Ok((new, at))
    }

    /// Starts a program and captures its output for [`finished`](Self::finished).
    pub(crate) fn start_captured(name: impl Display, command: &mut Command) -> Result<Self, String> {
        Self::spawn(&name, command.stdout(Stdio::piped()).stderr(Stdio::piped()))
    }

    fn spawn(name: &dyn Display, command: &mut Command) -> Result<Self, String> {
        for program in ["setpriv", "taskset"] {
            require(program, "util-linux")?;
        }
        let child = command.stdin(Stdio::null()).spawn().map_err(|error| format!("{name}: {error}"))?;
        let (first_line, shutdown_timeout) = (String::new(), Duration::ZERO);
        Ok(Self { name: name.to_string(), child, first_line, _stdout: None, shutdown_timeout })
    }

    /// Returns the address after `key` in the program's first line.
    pub(crate) fn address(&self, key: &str) -> Result<SocketAddr, String> {
        let not_started = || format!("{} did not start; see its output above", self.name);
        address(&self.first_line, key).ok_or_else(not_started)
    }

    /// Retries `probe` until it succeeds, the program exits, or [`READY_TIMEOUT`] has passed.
    pub(crate) fn wait_until_ready<T>(&mut self, probe: impl Fn() -> Result<T, String>) -> Result<T, String> {
        let until = Instant::now() + READY_TIMEOUT;
        loop {
            let why = match probe() {
                Ok(answer) => return Ok(answer),
                Err(why) => why,
            };
            if let Ok(Some(status)) = self.child.try_wait() {
                return Err(format!("{} exited during startup with {status}", self.name));
            }
            if Instant::now() > until {
                return Err(format!("{} was not ready within {READY_TIMEOUT:?}: {why}", self.name));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns `None` while the program is still running. After it has exited, returns a success flag and the program's
    /// complete output.
    pub(crate) fn finished(&mut self) -> Result<Option<(bool, String)>, String> {
        let status =
            self.child.try_wait().map_err(|error| format!("cannot wait for {}: {error}", self.name))?;
        let Some(status) = status else { return Ok(None) };
        let outputs =
            [self.child.stdout.take().map(read_to_string), self.child.stderr.take().map(read_to_string)];
        Ok(Some((status.success(), outputs.into_iter().flatten().flatten().collect())))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the user and system CPU time since the process started, in seconds.
    pub(crate) fn cpu_seconds(&self) -> Result<f64, String> {
        self.read("stat", |stat| xtask::process::cpu_seconds(stat, 14))
    }

    /// Returns the resident memory in bytes. `line` selects the current value (`VmRSS:`) or the peak (`VmHWM:`).
    pub(crate) fn memory(&self, line: &str) -> Result<u64, String> {
        self.read("status", |text| {
            let kilobytes = text.lines().find_map(|found| found.strip_prefix(line))?;
            Some(kilobytes.trim().trim_end_matches(" kB").parse::<u64>().ok()? << 10)
        })
    }

    /// Returns the resident memory once it is stable. A server may keep working after its last reply.
    pub(crate) fn memory_settled(&self) -> Result<u64, String> {
        let (mut before, mut steps) = (self.memory("VmRSS:")?, 0);
        for _ in 0..SETTLE_STEPS_MAX {
            std::thread::sleep(SETTLE_STEP);
            let now = self.memory("VmRSS:")?;
            steps = if now.abs_diff(before) <= SETTLE_BYTES { steps + 1 } else { 0 };
            before = now;
            if steps == SETTLE_STEPS {
                break;
            }
        }
        Ok(before)
    }

    fn read<T>(&self, file: &str, find: impl Fn(&str) -> Option<T>) -> Result<T, String> {
        let text = fs::read_to_string(format!("/proc/{}/{file}", self.pid())).unwrap_or_default();
        find(&text).ok_or_else(|| format!("{} has exited", self.name))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if !self.shutdown_timeout.is_zero() {
            let _ = Command::new("kill").arg(self.pid().to_string()).status();
            let until = Instant::now() + self.shutdown_timeout;
            while Instant::now() < until && matches!(self.child.try_wait(), Ok(None)) {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns a command to which the caller appends a program and its arguments. The kernel sends `signal` to that program
/// when this thread exits for any reason.
pub(crate) fn with_parent_death_signal(signal: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", signal]);
    command
}

/// Returns a command to which the caller appends a program and its arguments. That program is pinned to `cores` and is
/// killed when this thread exits.
pub(crate) fn pinned(cores: &str) -> Command {
    let mut command = Command::new("taskset");
    command.args(["-c", cores, "setpriv", "--pdeathsig", "KILL"]);
    command
}

/// Runs a program to completion and passes each line of its output to `take`.
pub(crate) fn run_and_read(
    name: impl Display,
    command: &mut Command,
    mut take: impl FnMut(&str) -> Result<(), String>,
) -> Result<(), String> {
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(|error| format!("cannot start {name}: {error}"))?;
    let lines = child.stdout.take().into_iter().flat_map(|stdout| BufReader::new(stdout).lines());
    lines.map_while(Result::ok).try_for_each(|line| take(&line))?;
    match child.wait() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{name} ended with {status}; see its output above")),
        Err(error) => Err(format!("{name}: {error}")),
    }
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

/// Pins this process to the last core, and leaves the first core for the server. Returns the server's core, in the form that [`pinned`]
/// accepts, and a sentence for the report that describes this assignment.
pub(crate) fn split_cores() -> Result<(String, String), String> {
    require("taskset", "util-linux")?;
    let (first, last) = (allowed_cores()[0].to_string(), last_core());
    let pinned =
        Command::new("taskset").args(["-a", "-c", "-p", &last, &std::process::id().to_string()]).output();
    if !pinned.is_ok_and(|output| output.status.success()) {
        return Err(format!("taskset cannot pin the load generator to core {last}"));
    }
    let core_note = if first == last {
        format!("Server and load share core {first}, the only one available")
    } else {
        format!("Server on core {first}, load on core {last}")
    };
    Ok((first, core_note))
}

/// The core that [`split_cores`] puts the load on.
pub(crate) fn last_core() -> String {
    allowed_cores().last().map_or_else(|| "0".to_owned(), usize::to_string)
}

/// Returns a free loopback port. It is an ephemeral port, which the kernel is unlikely to assign again soon.
pub(crate) fn free_port() -> Result<SocketAddr, String> {
    let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    free.map_err(|error| format!("no free port: {error}"))
}

/// Fails with installation advice if `program` is not in `PATH`.
pub(crate) fn require(program: &str, package: &str) -> Result<(), String> {
    let missing =
        || format!("Not installed: {program}. Install the Debian package {package}, then run this again.");
    in_path(program).map(drop).ok_or_else(missing)
}

/// Maps the PID of every process to that of its parent.
pub(crate) fn parents() -> BTreeMap<u32, u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let parent = |pid| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
    };
    pids.filter_map(|pid| Some((pid, parent(pid)?))).collect()
}

/// Parses the address after `key`, such as `resp=` in `READY dht resp=127.0.0.1:6379`. An empty key selects the first
/// word.
fn address(line: &str, key: &str) -> Option<SocketAddr> {
    line.split_whitespace().find_map(|word| word.strip_prefix(key))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_parsed_from_the_ready_line() {
        let line = "READY dht resp=127.0.0.1:35377 cores=127.0.0.1:38847 frame=127.0.0.1:1 pid=9\n";
        assert_eq!(address(line, "resp="), Some(([127, 0, 0, 1], 35_377).into()));
        assert_eq!(address("port in use\n", "resp="), None);
        assert_eq!(address("", "resp="), None);
    }

    #[test]
    fn core_ranges_are_parsed() {
        assert_eq!(parse_cores("\t0-2,5\n"), [0, 1, 2, 5]);
    }
}
