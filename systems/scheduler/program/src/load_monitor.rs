//! The hidden subcommand `scheduler sense`, which a node runs as a child process. It prints the machine's load, one line per
//! sample. A line has three numbers in thousandths: CPU use, memory use, and the share of time in which some task was stalled
//! (`/proc/pressure`). The word `full` follows if one of the node's disks has almost no space, and then `cgroup` if
//! control groups can limit the memory of each job.

use reactor::ExitError;
use reactor::cgroup::ContainerLimits;
use reactor::supervisor::MemoryGroups;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

/// The sampling interval. It can be long, because the leader adds a job's resources to a node's load as soon as it assigns the job,
/// without waiting for the next sample. A long interval means that idle nodes rarely wake up.
const INTERVAL: Duration = Duration::from_secs(2);

/// A disk counts as full below the first number of free bytes, and until it has the second again.
const FREE_BYTES_MIN: [u64; 2] = [8 << 20, 16 << 20];

/// Prints samples until standard output is closed.
pub(super) fn run(directories: &[PathBuf]) -> Result<(), ExitError> {
    let mut before = cpu_time();
    let limit = if MemoryGroups::of_this_process().is_some() { " cgroup" } else { "" };
    let mut is_full = false;
    loop {
        std::thread::sleep(INTERVAL);
        let now = cpu_time();
        let (busy, all) = (now.0.saturating_sub(before.0), now.1.saturating_sub(before.1));
        before = now;
        let cpu = (busy * 1000).checked_div(all).unwrap_or_default();
        let pressure = ["cpu", "memory", "io"].into_iter().filter_map(pressure).max().unwrap_or_default();
        let disks = directories.iter().filter_map(|directory| rustix::fs::statvfs(directory).ok());
        let free = disks
            .filter(|disk| disk.f_blocks > 0)
            .map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize))
            .min();
        is_full = free.is_some_and(|bytes| bytes < FREE_BYTES_MIN[usize::from(is_full)]);
        let full = if is_full { " full" } else { "" };
        let line = format!("{} {} {}{full}{limit}\n", cpu.min(1000), memory().min(1000), pressure.min(1000));
        let mut out = std::io::stdout();
        if out.write_all(line.as_bytes()).and_then(|()| out.flush()).is_err() {
            return Ok(());
        }
    }
}

/// Returns the busy time and the total time of all CPUs, in ticks.
fn cpu_time() -> (u64, u64) {
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let first = text.lines().next().unwrap_or_default();
    let times: Vec<u64> =
        first.split_whitespace().skip(1).take(8).map(|word| word.parse().unwrap_or(0)).collect();
    let all: u64 = times.iter().sum();
    let idle: u64 = times.iter().skip(3).take(2).sum();
    (all - idle, all)
}

/// Returns the machine's memory or the container's limit, whichever is lower, in KiB.
pub(super) fn memory_total() -> u64 {
    let limit = ContainerLimits::of_this_process().memory.map_or(u64::MAX, |bytes| bytes / 1024);
    kib(&meminfo(), "MemTotal:").min(limit)
}

/// Returns the share of memory that is not available, in thousandths.
fn memory() -> u64 {
    let text = meminfo();
    let (total, available) = (kib(&text, "MemTotal:"), kib(&text, "MemAvailable:"));
    (total.saturating_sub(available) * 1000).checked_div(total).unwrap_or_default()
}

fn meminfo() -> String {
    std::fs::read_to_string("/proc/meminfo").unwrap_or_default()
}

/// Returns a field of `/proc/meminfo` in KiB, or 0 if it is missing.
fn kib(text: &str, name: &str) -> u64 {
    let line = text.lines().find(|line| line.starts_with(name)).unwrap_or_default();
    line.split_whitespace().nth(1).and_then(|word| word.parse().ok()).unwrap_or_default()
}

/// Returns the share of the last ten seconds in which some task was stalled on `resource`, in thousandths.
fn pressure(resource: &str) -> Option<u64> {
    let text = std::fs::read_to_string(format!("/proc/pressure/{resource}")).ok()?;
    let some = text.lines().find(|line| line.starts_with("some"))?;
    let percent = some.split("avg10=").nth(1)?.split_whitespace().next()?;
    percent.parse::<f64>().ok().map(|percent| (percent * 10.0) as u64)
}
