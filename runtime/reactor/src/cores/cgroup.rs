//! Reads a container's CPU and memory limits from its control groups.
//!
//! Some machines use cgroup v1 and v2 side by side, and a limit may be set in the process's own cgroup directory or in
//! any of its ancestors. The cgroup path in /proc is the path on the host. Inside a container, most directories of that
//! path are missing, and the root of the cgroup mount is the container's own group.

use std::fs;
use std::path::{Component, Path, PathBuf};

/// The limits of a process's control groups. `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ContainerLimits {
    /// The CPU quota, as a number of CPUs.
    pub processors: Option<f64>,
    /// The memory limit in bytes.
    pub memory: Option<u64>,
}

impl ContainerLimits {
    /// Reads the limits of this process.
    #[must_use]
    pub fn of_this_process() -> Self {
        Self::read(Path::new("/"))
    }

    /// Reads the limits from the `proc` and `sys` directories under `root`.
    #[must_use]
    pub fn read(root: &Path) -> Self {
        let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
        let mounts = root.join("sys/fs/cgroup");
        let mut limits = Self::default();
        // Each line is NUMBER:CONTROLLERS:PATH. The list of controllers is empty for cgroup v2.
        for line in groups.lines() {
            let mut parts = line.splitn(3, ':').skip(1);
            let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
            // This line may list `cpuacct,cpu` while the directory is named `cpu,cpuacct`. So prefer the symlink that
            // is named after a single controller, such as `cpu`.
            let mount = |one: &str| {
                let alone = mounts.join(one);
                if alone.exists() { alone } else { mounts.join(controllers) }
            };
            if controllers.is_empty() {
                limits.tighten(
                    least(&mounts, path, cpu_quota_v2),
                    least(&mounts, path, |at| number(at, "memory.max")),
                );
            }
            if controllers.split(',').any(|one| one == "cpu") {
                limits.tighten(least(&mount("cpu"), path, cpu_quota_v1), None);
            }
            if controllers.split(',').any(|one| one == "memory") {
                limits.tighten(None, least(&mount("memory"), path, memory_limit_v1));
            }
        }
        limits
    }

    /// Returns the CPU quota rounded up to a whole number of CPUs, but at most `allowed`. Without a quota, returns
    /// `allowed`.
    #[must_use]
    pub fn whole_processors(&self, allowed: usize) -> usize {
        self.processors.map_or(allowed, |quota| allowed.min((quota.ceil() as usize).max(1)))
    }

    fn tighten(&mut self, processors: Option<f64>, memory: Option<u64>) {
        self.processors = self.processors.into_iter().chain(processors).reduce(f64::min);
        self.memory = self.memory.into_iter().chain(memory).min();
    }
}

/// Returns the lowest limit that is set in any directory from `mount` down to `path`. The function `allowed` reads the
/// limit of one directory. Missing directories impose no limit.
fn least<T: PartialOrd>(mount: &Path, path: &str, allowed: impl Fn(&Path) -> Option<T>) -> Option<T> {
    // Skip `..` components, which lead to groups that are not visible in this container.
    let names = Path::new(path).components().filter(|part| matches!(part, Component::Normal(_)));
    let path: PathBuf = names.collect();
    let found = path.ancestors().filter_map(|folder| allowed(&mount.join(folder)));
    found.reduce(|least, next| if next < least { next } else { least })
}

/// `cpu.max` is `QUOTA PERIOD`, or `max PERIOD`.
fn cpu_quota_v2(folder: &Path) -> Option<f64> {
    let text = fs::read_to_string(folder.join("cpu.max")).ok()?;
    let mut words = text.split_whitespace().map(str::parse::<f64>);
    share(words.next()?.ok()?, words.next()?.ok()?)
}

/// cgroup v1 has separate files for the quota and the period. A quota of -1 means unlimited.
fn cpu_quota_v1(folder: &Path) -> Option<f64> {
    let quota = number::<f64>(folder, "cpu.cfs_quota_us")?;
    share(quota, number(folder, "cpu.cfs_period_us")?)
}

/// Reads the memory limit of cgroup v1, which represents "unlimited" as a number near 2^63.
fn memory_limit_v1(folder: &Path) -> Option<u64> {
    number(folder, "memory.limit_in_bytes").filter(|bytes| *bytes < 1 << 60)
}

fn share(quota: f64, period: f64) -> Option<f64> {
    (quota > 0.0 && period > 0.0).then(|| quota / period)
}

/// Parses a file that contains one number. Returns `None` for `max`.
fn number<T: std::str::FromStr>(folder: &Path, file: &str) -> Option<T> {
    fs::read_to_string(folder.join(file)).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the limits that are read when `proc/self/cgroup` contains `groups` and `sys/fs/cgroup` contains `files`.
    #[track_caller]
    fn check(groups: &str, files: &[(&str, &str)], processors: Option<f64>, memory: Option<u64>) {
        let line = std::panic::Location::caller().line();
        let root = std::env::temp_dir().join(format!("ringwise-cgroup-{}-{line}", std::process::id()));
        let write = |name: &str, text: &str| {
            let path = root.join(name);
            fs::create_dir_all(path.parent().expect("the path has no parent"))
                .expect("cannot create the directory");
            fs::write(path, text).expect("cannot write the file");
        };
        write("proc/self/cgroup", groups);
        files.iter().for_each(|(name, text)| write(&format!("sys/fs/cgroup/{name}"), text));
        let found = ContainerLimits::read(&root);
        let _ = fs::remove_dir_all(&root);
        assert_eq!(found, ContainerLimits { processors, memory });
    }

    #[test]
    fn v2_uses_the_lowest_limit_on_the_path() {
        let inside = [("cpu.max", "200000 100000\n"), ("memory.max", "1073741824\n")];
        check("0::/\n", &inside, Some(2.0), Some(1 << 30));
        check("0::/../../system.slice\n", &inside, Some(2.0), Some(1 << 30));
        let slices = [
            ("a/cpu.max", "150000 100000\n"),
            ("a/memory.max", "max\n"),
            ("a/b/cpu.max", "max 100000\n"),
            ("a/b/memory.max", "4096\n"),
            ("a/b/c/cpu.max", "400000 100000\n"),
            ("other/cpu.max", "1000 100000\n"),
        ];
        check("0::/a/b/c\n", &slices, Some(1.5), Some(4096));
        check("0::/\n", &[("cpu.max", "max 100000\n"), ("memory.max", "max\n")], None, None);
    }

    #[test]
    fn v1_reads_the_directory_of_each_controller() {
        let groups = "9:name=systemd:/\n4:memory:/docker/f00\n2:cpu,cpuacct:/docker/f00\n0::/\n";
        let quota =
            |quota| [("cpu,cpuacct/cpu.cfs_quota_us", quota), ("cpu,cpuacct/cpu.cfs_period_us", "50000\n")];
        check(groups, &quota("25000\n"), Some(0.5), None);
        check(groups, &quota("-1\n"), None, None);
        check(
            "2:cpuacct,cpu:/\n",
            &[("cpu/cpu.cfs_quota_us", "3\n"), ("cpu/cpu.cfs_period_us", "1\n")],
            Some(3.0),
            None,
        );
        let memory = |bytes| [("memory/docker/f00/memory.limit_in_bytes", bytes)];
        check(groups, &memory("8192\n"), None, Some(8192));
        check(groups, &memory("9223372036854771712\n"), None, None);
    }

    #[test]
    fn missing_or_malformed_files_mean_no_limit() {
        check("", &[], None, None);
        check("nonsense\n0:\n", &[("cpu.max", "1 1")], None, None);
        check("0::/\n", &[("cpu.max", "much\n"), ("memory.max", "\n")], None, None);
    }

    #[test]
    fn fractional_quota_is_rounded_up() {
        let whole =
            |quota, allowed| ContainerLimits { processors: quota, memory: None }.whole_processors(allowed);
        assert_eq!((whole(Some(2.0), 64), whole(Some(2.1), 64), whole(Some(0.1), 64)), (2, 3, 1));
        assert_eq!((whole(Some(9.0), 4), whole(None, 4)), (4, 4));
    }
}
