//! Measures the CPU time and wake-ups of a process and its descendants. Wake-ups are counted as voluntary context
//! switches.
//!
//! A request takes about 50 µs, but /proc/PID/stat counts in units of 10 ms. CPU time is therefore read from
//! /proc/PID/task/TID/schedstat, which is in nanoseconds.

use super::super::process::parents;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Cumulative resource usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) cpu_nanos: u64,
    pub(super) wakes: u64,
}

impl Usage {
    /// Reads the usage of a process and all its descendants.
    pub(super) fn of(pid: u32) -> Self {
        let all = family(pid, &parents());
        let threads =
            all.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten());
        threads.flatten().map(|thread| Self::of_thread(&thread.path())).fold(Self::default(), Self::and)
    }

    fn of_thread(folder: &Path) -> Self {
        let read = |name| fs::read_to_string(folder.join(name)).unwrap_or_default();
        Self::read(&read("schedstat"), &read("status"))
    }

    fn read(schedstat: &str, status: &str) -> Self {
        let wakes = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        Self {
            cpu_nanos: schedstat.split(' ').next().and_then(|word| word.parse().ok()).unwrap_or(0),
            wakes: wakes.and_then(|word| word.trim().parse().ok()).unwrap_or(0),
        }
    }

    const fn and(self, other: Self) -> Self {
        Self { cpu_nanos: self.cpu_nanos + other.cpu_nanos, wakes: self.wakes + other.wakes }
    }

    /// Returns the usage since `before`. The difference saturates at zero, because the totals can decrease when a
    /// thread exits and its counts are lost.
    pub(super) const fn since(self, before: Self) -> Self {
        Self {
            cpu_nanos: self.cpu_nanos.saturating_sub(before.cpu_nanos),
            wakes: self.wakes.saturating_sub(before.wakes),
        }
    }
}

/// Returns `pid` and all its descendants, given each process's parent.
fn family(pid: u32, parents: &BTreeMap<u32, u32>) -> Vec<u32> {
    let mut all = vec![pid];
    let mut next = 0;
    while let Some(parent) = all.get(next).copied() {
        all.extend(parents.iter().filter(|(_, of)| **of == parent).map(|(pid, _)| *pid));
        next += 1;
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_schedstat_and_status() {
        let status = "Name:\tdht\nvoluntary_ctxt_switches:\t7\nnonvoluntary_ctxt_switches:\t9\n";
        let usage = Usage::read("12197624 36928744 23\n", status);
        assert_eq!(usage, Usage { cpu_nanos: 12_197_624, wakes: 7 });
        assert_eq!(Usage::read("", ""), Usage::default());
    }

    #[test]
    fn family_contains_exactly_the_descendants() {
        let parents = BTreeMap::from([(1, 0), (5, 1), (6, 5), (7, 6), (8, 1), (9, 8)]);
        assert_eq!(family(5, &parents), [5, 6, 7]);
        assert_eq!(family(9, &parents), [9]);
    }
}
