//! Limits the memory of a child and its descendants. The kernel enforces the limit if a control group is available.
//! Otherwise the supervisor polls the usage and kills children that exceed their limit.
//!
//! Only anonymous, shared and swapped memory counts. Unused address space does not count, and neither do file pages,
//! because the kernel can evict them.

use super::memory_group::{MemoryGroup, MemoryGroups};
use super::process_table::{Families, read_proc_file, tree_of};
use machine::{ChildId, Command, Limit};
use std::fs::File;
use std::io;
use std::time::Duration;

/// The polling interval. A program can fill about 100 MiB of memory in this time, so it can exceed its limit by that
/// much before it is killed.
pub(super) const WATCH_EVERY: Duration = Duration::from_millis(50);

/// If there are many processes, the interval grows so that polling takes at most about `1 / WATCH_TIME_DIVISOR` of the time.
pub(super) const WATCH_TIME_DIVISOR: u32 = 20;

#[derive(Debug)]
pub(super) struct MemoryLimit {
    bytes: u64,
    /// `None` if the limit is enforced by polling.
    group: Option<MemoryGroup>,
    /// The usage in bytes at the time when polling found it above the limit. It is `None` until then.
    used: Option<u64>,
}

impl MemoryLimit {
    /// Creates the memory limit of a command that is about to start, if it has one.
    pub(super) fn of(command: &Command, child: ChildId) -> Option<Self> {
        let bytes = command.limits.iter().find_map(|limit| {
            let Limit::ResidentMemory(bytes) = limit else { return None };
            Some(*bytes)
        })?;
        let group = MemoryGroups::of_this_process().and_then(|groups| groups.create(child.0, bytes).ok());
        Some(Self { bytes, group, used: None })
    }

    /// Opens the control group's `cgroup.procs`, if there is a group. A process joins the group by writing 0 to that
    /// file.
    pub(super) fn open_group(&self) -> io::Result<Option<File>> {
        self.group.as_ref().map(MemoryGroup::open).transpose()
    }

    pub(super) fn is_watched(&self) -> bool {
        self.group.is_none() && self.used.is_none()
    }

    /// Whether `root` and its descendants together exceed the limit.
    pub(super) fn is_over(&mut self, root: libc::pid_t, families: &Families) -> bool {
        let tree = tree_of(root, families);
        // Pages that several processes share, for example after a fork, should count only once. The sum of the PSS
        // values does that, but is slow to read. So first check the sum of the RSS values, which is an upper bound.
        if tree.iter().map(|pid| used(*pid)).sum::<u64>() > self.bytes {
            self.used = Some(used_together(&tree, used_proportionally)).filter(|used| *used > self.bytes);
        }
        self.used.is_some()
    }

    /// Returns an error message if the child was killed for exceeding the limit.
    pub(super) fn excess(&self) -> Option<String> {
        let used = self.used.or_else(|| self.group.as_ref()?.usage_at_oom_kill(self.bytes))?;
        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        Some(format!("used {} MiB, but its memory limit is {} MiB", mib(used), mib(self.bytes)))
    }
}

/// Returns a process's memory in bytes, counting shared pages in full (RSS).
fn used(pid: libc::pid_t) -> u64 {
    let status = read_proc_file(pid, "status").unwrap_or_default();
    // gVisor reports only the total, which includes file pages.
    let has_parts = status.contains("RssAnon:");
    sum_of(&status, if has_parts { &["RssAnon:", "RssShmem:", "VmSwap:"] } else { &["VmRSS:"] })
}

/// Returns a process's memory in bytes, counting its proportional share of shared pages (PSS).
fn used_proportionally(pid: libc::pid_t) -> u64 {
    if let Some(rollup) = read_proc_file(pid, "smaps_rollup") {
        return proportional_share(&rollup, || used(pid));
    }
    // gVisor has no summary, and shows only here which pages belong to files.
    read_proc_file(pid, "smaps").map_or_else(|| used(pid), |mappings| sum_of(&mappings, &["Anonymous:"]))
}

/// Before Linux 5.3, the PSS includes the file pages. It is then one upper bound, and `in_full` is another.
fn proportional_share(rollup: &str, in_full: impl FnOnce() -> u64) -> u64 {
    if rollup.contains("Pss_Anon:") {
        sum_of(rollup, &["Pss_Anon:", "Pss_Shmem:", "SwapPss:"])
    } else {
        sum_of(rollup, &["Pss:", "SwapPss:"]).min(in_full())
    }
}

/// Sums the proportional memory of the processes. A process's share of a page changes when another process exits or
/// forks during the scan, so a single pass could count the page more than once. Each process is therefore read twice,
/// and the smaller value is used.
fn used_together(tree: &[libc::pid_t], mut part: impl FnMut(libc::pid_t) -> u64) -> u64 {
    let first: Vec<u64> = tree.iter().map(|pid| part(*pid)).collect();
    tree.iter().zip(first).map(|(pid, first)| part(*pid).min(first)).sum()
}

/// Sums the named lines, which have the form `Name: 123 kB`, and returns bytes.
fn sum_of(text: &str, names: &[&str]) -> u64 {
    let lines = text.lines().filter_map(|line| {
        let (name, value) = line.split_once(char::is_whitespace)?;
        names.contains(&name).then(|| value.trim().strip_suffix(" kB")?.parse::<u64>().ok())?
    });
    lines.sum::<u64>() << 10
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_backed_pages_do_not_count_as_used_memory() {
        let status = "Name:\tx\nVmRSS:\t 900 kB\nRssAnon:\t 100 kB\nRssFile:\t 799 kB\nRssShmem:\t 1 kB\nVmSwap:\t 2 kB\n";
        assert_eq!(sum_of(status, &["RssAnon:", "RssShmem:", "VmSwap:"]), 103 << 10);
    }

    #[test]
    fn memory_is_counted_without_the_fields_of_linux_5_3() {
        let old = "Rss: 900 kB\nPss: 500 kB\nSwapPss: 2 kB\n";
        assert_eq!(proportional_share(old, || 800 << 10), 502 << 10);
        assert_eq!(proportional_share(old, || 100 << 10), 100 << 10);
        assert_eq!(proportional_share(&format!("{old}Pss_Anon: 70 kB\n"), || 100 << 10), 72 << 10);
    }

    #[test]
    fn shared_pages_count_once_if_processes_exit_during_the_scan() {
        // Four processes share 120 bytes, and all but the first exit after they have been read.
        let mut parts = [30, 30, 40, 60, 120, 0, 0, 0].into_iter();
        assert_eq!(
            used_together(&[1, 2, 3, 4], |_| parts.next().expect("a process was read more than twice")),
            30
        );
        assert_eq!(used_together(&[1, 2, 3, 4], |_| 30), 120);
    }

    #[test]
    fn exceeded_limit_reports_the_usage() {
        let own = std::process::id().cast_signed();
        // Make this process the child of a process that does not exist.
        let families = Families::from([(libc::pid_t::MAX, vec![own])]);
        let mut limit = MemoryLimit { bytes: 1 << 40, group: None, used: None };
        assert!(!limit.is_over(libc::pid_t::MAX, &families) && limit.excess().is_none());
        limit.bytes = 1;
        assert!(limit.is_over(libc::pid_t::MAX, &families) && !limit.is_watched());
        limit = MemoryLimit { bytes: 128 << 20, group: None, used: Some((142 << 20) + 1) };
        assert_eq!(limit.excess().as_deref(), Some("used 143 MiB, but its memory limit is 128 MiB"));
    }
}
