//! The facts about the machine and the process that the service cannot find out by itself.

use dht::Host;
use machine::WallTime;
use reactor::cgroup::ContainerLimits;
use std::hash::{BuildHasher as _, RandomState};
use std::time::UNIX_EPOCH;

pub(crate) fn describe(data_directory: Option<String>) -> Host {
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total_kib = memory
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB")?.parse().ok());
    let random = RandomState::new();
    Host {
        os: format!("Linux {} {}", reactor::doctor::kernel_release(), std::env::consts::ARCH),
        memory_bytes: total_kib.unwrap_or(0u64) * 1024,
        container_bytes: ContainerLimits::of_this_process().memory,
        data_directory,
        pid: std::process::id(),
        run_id: core::array::from_fn(|index| random.hash_one(index) as u8),
        hash_seed: Some(random.hash_one("collections")),
        started_at: WallTime::from_millis(UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as u64)),
    }
}
