//! Describes the machine of a run, using /proc and /sys. The description has the machine's background load, and the
//! properties that must match for two results to be comparable. A string field that cannot be read is set to `unknown`.

use super::cpu_usage::TICKS_PER_SECOND;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fs;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Environment {
    cpu: String,
    /// The number of CPUs that this process may use.
    pub(crate) cpus: usize,
    kernel: String,
    /// The kernel's mitigation for each CPU vulnerability.
    mitigations: BTreeMap<String, String>,
    /// The soft limits of this process.
    limits: BTreeMap<String, String>,
    /// The frequency governor of CPU 0.
    governor: String,
    git_commit: String,
    /// The version of this program.
    loadgen: &'static str,
    /// `io_uring` or `epoll`.
    io_driver: &'static str,
    load_before: String,
    load_after: String,
    /// The steal time of all CPUs since boot, in seconds.
    steal_before: Option<f64>,
    steal_after: Option<f64>,
}

impl Environment {
    /// Reads the environment before the run. Call [`after`](Self::after) when the run has ended.
    pub(crate) fn before(git_commit: &str) -> Self {
        let (load, steal) = machine_load();
        Self {
            cpu: cpu_name(&read("/proc/cpuinfo")),
            cpus: std::thread::available_parallelism().map_or(0, usize::from),
            kernel: format!("{} {}", read("/proc/sys/kernel/osrelease"), read("/proc/sys/kernel/version")),
            mitigations: mitigations(),
            limits: limits(&read("/proc/self/limits")),
            governor: read("/sys/devices/system/cpu/cpu0/cpufreq/scaling_governor"),
            git_commit: git_commit.to_owned(),
            loadgen: env!("CARGO_PKG_VERSION"),
            io_driver: reactor::driver_name(),
            load_before: load.clone(),
            load_after: load,
            steal_before: steal,
            steal_after: steal,
        }
    }

    pub(crate) fn after(self) -> Self {
        let (load_after, steal_after) = machine_load();
        Self { load_after, steal_after, io_driver: reactor::driver_name(), ..self }
    }
}

/// Returns the load averages, and the steal time in seconds.
fn machine_load() -> (String, Option<f64>) {
    let load = read("/proc/loadavg").split_whitespace().take(3).collect::<Vec<_>>().join(" ");
    (load, steal_seconds(&read("/proc/stat")))
}

fn read(path: &str) -> String {
    fs::read_to_string(path).map_or_else(|_| "unknown".to_owned(), |text| text.trim_end().to_owned())
}

fn cpu_name(cpuinfo: &str) -> String {
    let mut pairs = cpuinfo.lines().filter_map(|line| line.split_once(':'));
    let found = pairs.find(|(name, _)| name.trim() == "model name");
    found.map_or_else(|| "unknown".to_owned(), |(_, value)| value.trim().to_owned())
}

fn mitigations() -> BTreeMap<String, String> {
    let entries = fs::read_dir("/sys/devices/system/cpu/vulnerabilities").into_iter().flatten().flatten();
    let named = |entry: fs::DirEntry| {
        Some((entry.file_name().to_string_lossy().into_owned(), read(entry.path().to_str()?)))
    };
    entries.filter_map(named).collect()
}

fn limits(text: &str) -> BTreeMap<String, String> {
    let wanted =
        [("Max open files", "open_files"), ("Max locked memory", "memlock"), ("Max processes", "processes")];
    let soft = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    wanted.map(|(name, short)| (short.to_owned(), soft(name).unwrap_or("unknown").to_owned())).into()
}

fn steal_seconds(stat: &str) -> Option<f64> {
    let line = stat.lines().find(|line| line.starts_with("cpu "))?;
    let ticks: u64 = line.split_whitespace().nth(8)?.parse().ok()?;
    Some(ticks as f64 / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_parsed() {
        assert_eq!(cpu_name("processor\t: 0\nmodel name\t: AMD EPYC\n"), "AMD EPYC");
        assert_eq!(cpu_name(""), "unknown");
        assert_eq!(steal_seconds("cpu  1 2 3 4 5 6 7 800 9 0\ncpu0 1 1"), Some(8.0));
        let limits = limits(
            "Limit  Soft Limit  Hard Limit  Units\nMax open files            1024      20000  files\n",
        );
        assert_eq!(limits["open_files"], "1024");
        assert_eq!(limits["memlock"], "unknown");
    }
}
