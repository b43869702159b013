//! Measures each machine's CPU utilization during a step (one measurement of a scenario), and samples the stacks of its server.

use super::findings::Time;
use super::machine::Machine;
use super::prepare::{ask, now};
use crate::process::cpu_seconds;
use crate::profile::{SCRIPT, folded};
use std::fs;
use std::path::Path;
use std::time::Duration;

/// The sampling frequency in Hz. It is a prime, so that sampling does not synchronize with timers.
const SAMPLE_HZ: u16 = 499;
/// The sampling time for a step of unknown duration, such as a step that ends after a number of requests.
const SECONDS: f64 = 5.0;
/// The time allowed for `perf` to process its recording.
const PERF_TIMEOUT: Duration = Duration::from_secs(60);
/// A client whose CPUs are busier than this is considered the bottleneck.
const BUSY_MAX: f64 = 0.95;

/// A snapshot of CPU time counters.
pub(super) struct CpuSnapshot {
    at: f64,
    /// The CPU seconds of the node's process and its descendants.
    node: Option<f64>,
    /// The busy and total ticks of the machine's CPUs.
    machine: Option<(f64, f64)>,
}

/// Takes a snapshot of a machine and, if `pid` is given, of that process tree.
pub(super) fn snapshot(machine: &dyn Machine, pid: Option<u32>) -> Result<CpuSnapshot, String> {
    let node = if pid.is_some() { "; cat /proc/[0-9]*/stat" } else { "" };
    let text = ask(machine, &format!("grep ^cpu /proc/stat{node}"))?;
    let (processors, stats): (Vec<&str>, Vec<&str>) = text.lines().partition(|line| line.starts_with("cpu"));
    let own = processors.iter().filter_map(|line| ticks(line, machine.processors()));
    let machine = own.reduce(|sum, more| (sum.0 + more.0, sum.1 + more.1));
    let node = pid.and_then(|pid| stats.iter().find(|stat| stat.starts_with(&format!("{pid} "))));
    Ok(CpuSnapshot { at: now(), node: node.and_then(|stat| tree_seconds(stat, &stats)), machine })
}

/// Parses the busy and total ticks from a line of /proc/stat. Returns `None` unless the line describes a single CPU that is in
/// `among`. If `among` is `None`, every CPU is accepted.
fn ticks(line: &str, among: Option<&[usize]>) -> Option<(f64, f64)> {
    let (number, fields) = line.strip_prefix("cpu")?.split_once(' ')?;
    number.parse().ok().filter(|number| among.is_none_or(|among| among.contains(number)))?;
    // The fields are user nice system idle iowait irq softirq steal. The remaining fields are already included in these
    // eight (proc(5)).
    let ticks: Vec<f64> = fields.split_whitespace().take(8).flat_map(str::parse).collect();
    let all: f64 = ticks.iter().sum();
    Some((all - ticks.get(3)? - ticks.get(4)?, all))
}

/// Returns the CPU time of a process and its descendants, including those that have exited. Descendants are included because
/// `faas` and `scheduler` do their work in child processes.
fn tree_seconds(stat: &str, all: &[&str]) -> Option<f64> {
    let (pid, _) = stat.split_once(' ')?;
    let children = all.iter().filter(|other| {
        other.rsplit_once(") ").is_some_and(|(_, fields)| fields.split(' ').nth(1) == Some(pid))
    });
    let below: f64 = children.filter_map(|child| tree_seconds(child, all)).sum();
    Some(cpu_seconds(stat)? + below)
}

/// Returns a node's CPU usage between two snapshots, as a fraction of the CPU time that the node may use.
pub(super) fn node_busy(
    machine: &dyn Machine,
    cores: u16,
    before: &CpuSnapshot,
    after: &CpuSnapshot,
) -> Option<Time> {
    let used = (after.node? - before.node?) / (after.at - before.at);
    let busy = used / f64::from(cores) / machine.share();
    Some(Time { machine: machine.name().to_owned(), busy: busy.clamp(0.0, 1.0), groups: Vec::new() })
}

/// Returns a warning if a client's CPUs were saturated.
pub(super) fn client_saturation(
    machine: &dyn Machine,
    before: &CpuSnapshot,
    after: &CpuSnapshot,
) -> Option<String> {
    let (before, after) = (before.machine?, after.machine?);
    let busy = (after.0 - before.0) / (after.1 - before.1).max(1.0);
    let name = machine.name();
    let warning = format!(
        "the CPUs of {name} were saturated: busy for {:.0} % of the time, counting all processes",
        busy * 100.0
    );
    (busy > BUSY_MAX).then_some(warning)
}

/// Profiles a process for `seconds` and saves the stacks in `folder` as `NAME.folded`, where NAME is the machine's name. The
/// samples are divided into groups such as `kernel`, and the result is each group's share of the samples.
pub(super) fn stacks(
    machine: &dyn Machine,
    pid: u32,
    seconds: Option<f64>,
    program: &Path,
    folder: &Path,
) -> Result<Vec<(String, f64)>, String> {
    let seconds = seconds.unwrap_or(SECONDS);
    let line = format!(
        "perf record -q -e cpu-clock -F {SAMPLE_HZ} -g -o perf.data -p {pid} -- sleep {seconds} >&2; \
         perf {} -i perf.data",
        SCRIPT.join(" ")
    );
    let output = machine
        .run(&["sh", "-c", &line].map(str::to_owned), Duration::from_secs_f64(seconds) + PERF_TIMEOUT)?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr)
            .lines()
            .last()
            .unwrap_or("perf failed")
            .to_owned());
    }
    let (lines, groups) = folded(&String::from_utf8_lossy(&output.stdout), program)?;
    let file = folder.join(format!("{}.folded", machine.name()));
    fs::write(&file, lines).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tree_time_includes_exactly_the_descendants() {
        let stat = |(pid, parent)| format!("{pid} (a) b) S {parent} 0 0 0 0 0 0 0 0 0 50 25 20 5");
        let stats = [(7, 1), (8, 7), (9, 8), (10, 1)].map(stat);
        assert_eq!(tree_seconds(&stats[0], &stats.each_ref().map(String::as_str)), Some(3.0));
    }
}
