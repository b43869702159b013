//! `loadgen doctor`: checks whether this machine can generate the load. Besides the runtime's checks, it verifies that
//! there are enough ports and file descriptors for all connections. Each failed check suggests a fix.

use crate::options::DoctorArgs;
use crate::plan::RunPlan;
use reactor::doctor::{Finding, Needs, examine, raise_locked_memory, raise_open_files, require, run_trials};
use reactor::{ExitError, core_count, default_cores};
use std::fs;

/// The number of file descriptors that loadgen needs in addition to one per connection. They are used for io_uring instances, eventfds and
/// files. With many cores, `DESCRIPTORS_PER_CORE` decides instead.
const OTHER_DESCRIPTORS: u64 = 128;
const DESCRIPTORS_PER_CORE: u64 = 10;
/// The steal check fails if the hypervisor has taken more than this fraction of the CPU time since boot.
const STEAL_MAX: f64 = 0.01;
/// The kernel's default range of ephemeral ports.
const PORTS_DEFAULT: (u64, u64) = (32_768, 60_999);

/// Prints every finding. Returns the exit status: 0 if all checks pass, otherwise 3.
pub(super) fn doctor(args: &DoctorArgs) -> u8 {
    let sources = args.source.as_ref().map_or(1, Vec::len) as u64;
    // `loadgen run` raises the locked memory limit before it starts. Raise the limit here too, so that the check sees the limit that a run
    // would have.
    let _ = raise_locked_memory();
    let trials = run_trials();
    let mut findings = examine(&needs(args.connections, default_cores().len()));
    findings.extend(trials);
    findings.extend([ports(args.connections, sources, args.targets), backlog(), governor(), steal()]);
    for Finding { name, ok, found, mend: fix } in &findings {
        let mark = if *ok { "ok   " } else { "check" };
        println!("{mark} {name}: {found}");
        if let Some(fix) = fix {
            println!("      {fix}");
        }
    }
    if findings.iter().all(|finding| finding.ok) { 0 } else { 3 }
}

/// Checks that this machine can run the plan. Raises the file descriptor limit if possible.
pub(super) fn check_machine(plan: &RunPlan) -> Result<(), ExitError> {
    let cores = core_count(&plan.cores);
    let all = plan.load.core_range.map_or(cores as u64, |range| u64::from(range.total).max(1));
    let connections = (u64::from(plan.load.connections) * cores as u64).div_ceil(all);
    let _ = raise_locked_memory();
    require(&needs(connections, cores))?;
    // Ignore a failure here, because a limit that is too low shows up later as failed dials.
    let _ = raise_open_files();
    let ports = ports(connections, plan.load.sources.len().max(1) as u64, plan.load.targets.len() as u64);
    match ports.mend {
        Some(fix) => Err(ExitError::machine(format!("{}; {fix}", ports.found))),
        None => Ok(()),
    }
}

fn needs(connections: u64, cores: usize) -> Needs {
    Needs { cores, open_files: connections + OTHER_DESCRIPTORS.max(cores as u64 * DESCRIPTORS_PER_CORE) }
}

fn ports(connections: u64, sources: u64, targets: u64) -> Finding {
    let text = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    judge_ports(connections, sources, targets, port_range(&text).unwrap_or(PORTS_DEFAULT))
}

fn judge_ports(connections: u64, sources: u64, targets: u64, (first, last): (u64, u64)) -> Finding {
    let each = (last + 1).saturating_sub(first);
    let available = each * sources * targets;
    let found = format!(
        "{available} local ports ({sources} sources, {targets} targets) for {connections} connections"
    );
    let fix = (available < connections).then(|| {
        let wanted = connections.div_ceil(each.max(1) * targets).clamp(2, 250);
        format!("connect from more addresses: --source 127.0.0.2-127.0.0.{}", wanted + 1)
    });
    Finding { name: "ports", ok: fix.is_none(), found, mend: fix }
}

fn port_range(text: &str) -> Option<(u64, u64)> {
    let mut numbers = text.split_whitespace().map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Checks the kernel's limit on the listen backlog. If the backlog is small, a server on this machine drops connections
/// during a burst.
fn backlog() -> Finding {
    let text = fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap_or_default();
    let most: u64 = text.trim().parse().unwrap_or(u64::MAX);
    let fix = (most < 4096).then(|| "sysctl -w net.core.somaxconn=4096".to_owned());
    let found = format!("up to {most} pending connections per listener");
    Finding { name: "backlog", ok: fix.is_none(), found, mend: fix }
}

fn governor() -> Finding {
    let path = "/sys/devices/system/cpu/cpu0/cpufreq/scaling_governor";
    let governor = fs::read_to_string(path).unwrap_or_else(|_| "unknown".to_owned());
    let governor = governor.trim();
    let fix = (governor == "powersave").then(|| "cpupower frequency-set -g performance".to_owned());
    Finding { name: "governor", ok: fix.is_none(), found: governor.to_owned(), mend: fix }
}

/// Checks the CPU steal time since boot.
fn steal() -> Finding {
    let text = fs::read_to_string("/proc/stat").unwrap_or_default();
    let share = stolen(&text);
    let found = share.map_or_else(
        || "unknown".to_owned(),
        |share| format!("{:.1} % of CPU time since boot", share * 100.0),
    );
    // A hypervisor can also take CPU time without reporting it. This check misses that case, but a run detects it
    // because the run's timer ticks fire late.
    let fix = share
        .filter(|share| *share > STEAL_MAX)
        .map(|_| "measure on a host with dedicated cores, or watch the st column of: vmstat 1 10".to_owned());
    Finding { name: "steal", ok: fix.is_none(), found, mend: fix }
}

/// Returns the steal time (the eighth field of the `cpu` line) as a fraction of the sum of the first eight fields.
fn stolen(stat: &str) -> Option<f64> {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    let ticks: Vec<f64> = line.split_whitespace().take(8).map_while(|word| word.parse().ok()).collect();
    let all: f64 = ticks.iter().sum();
    (ticks.len() == 8 && all > 0.0).then(|| ticks[7] / all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_counted_by_pairs_of_source_and_target() {
        let fix =
            |connections, sources, targets| judge_ports(connections, sources, targets, (32_768, 60_999)).mend;
        assert_eq!(fix(28_232, 1, 1), None);
        assert_eq!(fix(28_233, 1, 1).unwrap(), "connect from more addresses: --source 127.0.0.2-127.0.0.3");
        assert_eq!(fix(50_000, 2, 1), None);
        assert_eq!(fix(50_000, 1, 2), None);
        assert_eq!(port_range("32768\t60999\n"), Some((32_768, 60_999)));
        assert_eq!(port_range(""), None);
        assert_eq!(stolen("cpu  1 1 1 1 1 1 1 3 9 9\ncpu0 1"), Some(0.3));
        assert_eq!(stolen("cpu 1 2"), None);
    }
}
