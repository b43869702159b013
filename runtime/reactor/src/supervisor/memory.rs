//! How much memory a child may have with all that it starts. Where a control group can be had the kernel holds it; else it is
//! watched, and who has more is ended.
//!
//! Only what takes room that others need counts: not address space, and not files, which the kernel reads again.

use super::memory_group::{MemoryGroup, MemoryGroups};
use super::process_table::{Families, read_about};
use machine::{ChildId, Command, Limit};
use std::fs::File;
use std::io;
use std::time::Duration;

/// How often it is watched. In this time a program fills some 100 MiB.
pub(super) const WATCH_EVERY: Duration = Duration::from_millis(50);

/// Where a look takes long, because there are many processes, it takes at most one part in so many of the time.
pub(super) const WATCH_SHARE: u32 = 20;

#[derive(Debug)]
pub(super) struct MemoryLimit {
    bytes: u64,
    /// None where it is watched.
    group: Option<MemoryGroup>,
    /// What was found when it was too much.
    used: Option<u64>,
}

impl MemoryLimit {
    /// That of a command which is about to be started.
    pub(super) fn of(command: &Command, child: ChildId) -> Option<Self> {
        let bytes = command.limits.iter().find_map(|limit| {
            let Limit::ResidentMemory(bytes) = limit else { return None };
            Some(*bytes)
        })?;
        let group = MemoryGroups::of_this_process().and_then(|groups| groups.create(child.0, bytes).ok());
        Some(Self { bytes, group, used: None })
    }

    /// Who writes 0 to this file joins the control group, if there is one.
    pub(super) fn open_group(&self) -> io::Result<Option<File>> {
        self.group.as_ref().map(MemoryGroup::open).transpose()
    }

    pub(super) fn is_watched(&self) -> bool {
        self.group.is_none() && self.used.is_none()
    }

    /// Whether this process and its descendants have more than they may.
    pub(super) fn is_over(&mut self, root: libc::pid_t, families: &Families) -> bool {
        let mut tree = vec![root];
        let mut next = 0;
        while let Some(pid) = tree.get(next).copied() {
            tree.extend(families.get(&pid).into_iter().flatten());
            next += 1;
        }
        // What several share, as a fork does its parent's pages, counts once. To find that out takes longer.
        if tree.iter().map(|pid| used(*pid)).sum::<u64>() > self.bytes {
            self.used = Some(used_together(&tree, used_alone)).filter(|used| *used > self.bytes);
        }
        self.used.is_some()
    }

    /// A sentence, if it was ended because it had too much.
    pub(super) fn excess(&self) -> Option<String> {
        let used = self.used.or_else(|| self.group.as_ref()?.used_too_much(self.bytes))?;
        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        Some(format!("used {} MiB of the {} MiB it may", mib(used), mib(self.bytes)))
    }
}

/// Bytes of a process, each page that it shares as if it were its own.
fn used(pid: libc::pid_t) -> u64 {
    let status = read_about(pid, "status").unwrap_or_default();
    sum_of(&status, &["RssAnon:", "RssShmem:", "VmSwap:"])
}

/// Bytes of a process, of each page that it shares its part.
fn used_alone(pid: libc::pid_t) -> u64 {
    match read_about(pid, "smaps_rollup") {
        Some(text) => sum_of(&text, &["Pss_Anon:", "Pss_Shmem:", "SwapPss:"]),
        None => used(pid),
    }
}

/// Bytes of all these processes. Their parts of shared pages change while they are read, as others end or fork, and a page would
/// count more than once: so all are read twice, and of each the smaller part counts.
fn used_together(tree: &[libc::pid_t], mut part: impl FnMut(libc::pid_t) -> u64) -> u64 {
    let first: Vec<u64> = tree.iter().map(|pid| part(*pid)).collect();
    tree.iter().zip(first).map(|(pid, first)| part(*pid).min(first)).sum()
}

/// The bytes that these lines tell, which look like `Name:  123 kB`.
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
    fn files_do_not_count() {
        let status = "Name:\tx\nVmRSS:\t 900 kB\nRssAnon:\t 100 kB\nRssFile:\t 799 kB\nRssShmem:\t 1 kB\nVmSwap:\t 2 kB\n";
        assert_eq!(sum_of(status, &["RssAnon:", "RssShmem:", "VmSwap:"]), 103 << 10);
    }

    #[test]
    fn pages_count_once_though_those_who_share_them_end_meanwhile() {
        // Four share 120 bytes, and each but the first ends when it has been read.
        let mut parts = [30, 30, 40, 60, 120, 0, 0, 0].into_iter();
        assert_eq!(used_together(&[1, 2, 3, 4], |_| parts.next().expect("each is read twice")), 30);
        assert_eq!(used_together(&[1, 2, 3, 4], |_| 30), 120);
    }

    #[test]
    fn who_has_too_much_is_told_how_much() {
        let own = std::process::id().cast_signed();
        // Below another process, which is not there.
        let families = Families::from([(libc::pid_t::MAX, vec![own])]);
        let mut limit = MemoryLimit { bytes: 1 << 40, group: None, used: None };
        assert!(!limit.is_over(libc::pid_t::MAX, &families) && limit.excess().is_none());
        limit.bytes = 1;
        assert!(limit.is_over(libc::pid_t::MAX, &families) && !limit.is_watched());
        limit = MemoryLimit { bytes: 128 << 20, group: None, used: Some((142 << 20) + 1) };
        assert_eq!(limit.excess().as_deref(), Some("used 143 MiB of the 128 MiB it may"));
    }
}
