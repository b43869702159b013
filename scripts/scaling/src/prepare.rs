//! Prepares the machines: copies the programs, runs their `doctor` command to check the system's settings, and records each machine's clock
//! offset and CPU.

use super::findings::MachineInfo;
use super::machine::{Machine, Role};
use super::scenario::{Load, Scenario};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The timeout for each shell command that `ask` runs.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The files to copy. Each entry is a local path and the name that the file gets on the machines.
pub(super) type Files<'a> = [(PathBuf, &'a str)];

/// Copies the files to all machines in parallel, and returns a description of each machine.
pub(super) fn all(
    machines: &[Box<dyn Machine>],
    scenario: &Scenario,
    files: &Files<'_>,
) -> Result<Vec<MachineInfo>, String> {
    std::thread::scope(|scope| {
        let wanted = scenario.wanted("");
        let threads = machines.iter().zip(wanted.roles()).map(|(machine, (role, _))| {
            scope.spawn(move || {
                files.iter().try_for_each(|(from, to)| machine.copy(from, to))?;
                found(&**machine, role, scenario)
            })
        });
        let threads: Vec<_> = threads.collect();
        threads
            .into_iter()
            .map(|one| one.join().map_err(|_| "a machine's thread failed".to_owned())?)
            .collect()
    })
}

fn found(machine: &dyn Machine, role: Role, scenario: &Scenario) -> Result<MachineInfo, String> {
    let runs_loadgen = role == Role::Client && matches!(scenario.load, Load::Loadgen { .. });
    let program = if runs_loadgen { "loadgen".to_owned() } else { scenario.program.to_string() };
    let (clock_ahead_ms, clock_known_to_ms) = clock(machine)?;
    Ok(MachineInfo {
        name: machine.name().to_owned(),
        role: role.to_string(),
        address: machine.address().to_string(),
        cores: machine.cores(),
        processor: ask(machine, "grep -m1 'model name' /proc/cpuinfo | cut -d: -f2")?,
        kernel: ask(machine, "cat /proc/sys/kernel/osrelease")?,
        clock_ahead_ms,
        clock_known_to_ms,
        advice: advice(&ask(machine, &format!("./{program} doctor 2>&1"))?),
    })
}

/// Runs a shell command on the machine and returns its output, regardless of its exit status.
pub(super) fn ask(machine: &dyn Machine, line: &str) -> Result<String, String> {
    let output = machine.run(&["sh", "-c", line].map(str::to_owned), QUERY_TIMEOUT)?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns how far the machine's clock is ahead of the local clock, and the uncertainty of that offset, which is half the
/// round-trip time. Both are in milliseconds.
fn clock(machine: &dyn Machine) -> Result<(f64, f64), String> {
    let before = now();
    let there = ask(machine, "date +%s.%N")?;
    let after = now();
    let there: f64 =
        there.parse().map_err(|_| format!("{} returned an invalid time: {there}", machine.name()))?;
    Ok(((there - f64::midpoint(before, after)) * 1000.0, (after - before) * 500.0))
}

/// Seconds since 1970.
pub(super) fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0.0, |time| time.as_secs_f64())
}

/// Extracts the warnings from the output of `doctor`, each joined with its indented advice lines.
fn advice(output_text: &str) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    for line in output_text.lines().filter(|line| !line.starts_with("ok ")) {
        match all.last_mut() {
            Some(last) if line.starts_with(' ') => *last += &format!(": {}", line.trim()),
            _ => all.push(line.trim().to_owned()),
        }
    }
    all
}

/// Generates a password for this run and writes it to a file in `folder`. Returns the file and the password.
pub(super) fn password(folder: &Path) -> Result<(PathBuf, String), String> {
    let file = folder.join("password");
    let random =
        std::fs::read_to_string("/proc/sys/kernel/random/uuid").map_err(|error| error.to_string())?;
    let password = random.trim().replace('-', "");
    let opened = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&file);
    opened
        .and_then(|mut opened| opened.write_all(password.as_bytes()))
        .map_err(|error| format!("{}: {error}", file.display()))?;
    Ok((file, password))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_omits_passed_checks() {
        let output_text =
            "ok    cores: 2\ncheck steal: 1.6 %\n      measure elsewhere\nok    ports: enough\n";
        assert_eq!(advice(output_text), ["check steal: 1.6 %: measure elsewhere"]);
    }
}
