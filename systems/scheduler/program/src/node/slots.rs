//! Estimates how many programs a node can run at once before it runs out of descriptors, process IDs or memory.

use crate::load_monitor::memory_total;
use rustix::process::{Resource, getrlimit};
use std::fs::read_to_string;
use std::path::Path;

/// The descriptors that the node keeps for its log, clients and mail, and those of one program.
const OWN_FILES: u64 = 96;
const FILES_PER_PROGRAM: u64 = 3;

/// The node's own processes and threads, and those of an imported job: its helpers, two shells and a command.
const OWN_TASKS: u64 = 16;
const TASKS_PER_PROGRAM: u64 = 10;

/// An estimate for the processes of a small job that waits.
const KIB_PER_PROGRAM: u64 = 4096;

/// With fewer slots, a few hung runs would leave none.
const SLOTS_MIN: u64 = 4;

pub(super) fn of_this_process() -> u64 {
    let limit = |resource| getrlimit(resource).current.unwrap_or(u64::MAX);
    let tasks = limit(Resource::Nproc).min(cgroup_tasks_max().unwrap_or(u64::MAX));
    let by_files = limit(Resource::Nofile).saturating_sub(OWN_FILES) / FILES_PER_PROGRAM;
    let by_tasks = tasks.saturating_sub(OWN_TASKS) / TASKS_PER_PROGRAM;
    let by_memory = match memory_total() {
        // A sandbox may hide /proc/meminfo.
        0 => u64::MAX,
        kib => kib / KIB_PER_PROGRAM,
    };
    by_files.min(by_tasks).min(by_memory).clamp(SLOTS_MIN, reactor::supervisor::CHILDREN_MAX as u64)
}

/// Returns the lowest `pids.max` of this process's cgroup (v2) and its ancestors. systemd's `TasksMax` sets that file.
fn cgroup_tasks_max() -> Option<u64> {
    let groups = read_to_string("/proc/self/cgroup").ok()?;
    let own = Path::new(groups.lines().find_map(|line| line.strip_prefix("0::/"))?);
    let files = own.ancestors().map(|group| Path::new("/sys/fs/cgroup").join(group).join("pids.max"));
    files.filter_map(|file| read_to_string(file).ok()?.trim().parse().ok()).min()
}
