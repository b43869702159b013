//! Compares the memory limit of a node with that of its container.

const MIB: u64 = 1 << 20;
/// The process needs this percentage of `maxmemory`, and `CORE_BYTES` for each core; see docs/operate/sizing.md.
const NEEDED_PERCENT: u64 = 115;
const CORE_BYTES: u64 = 50 * MIB;
/// Up to this memory limit, the program uses an allocator that wastes less, and a core needs only `SMALL_CORE_BYTES`.
pub const SMALL_MEMORY_MAX: u64 = 512 * MIB;
const SMALL_CORE_BYTES: u64 = 10 * MIB;
/// The buffers of the log and of snapshots need this many bytes.
const LOG_BYTES: u64 = 20 * MIB;

/// Returns how many busy cores fit into a container beside `memory_max` bytes of data. If that limit is 0 or leaves less, the cores get a
/// quarter of the container.
#[must_use]
pub fn cores_that_fit(memory_max: u64, container_bytes: u64) -> u64 {
    let needed = memory_max.div_ceil(100).saturating_mul(NEEDED_PERCENT);
    let left = if memory_max == 0 { 0 } else { container_bytes.saturating_sub(needed) };
    left.max(container_bytes / 4) / CORE_BYTES
}

/// Returns a warning if the kernel may kill the process before its data reach `memory_max`, which is 0 without a limit.
pub(crate) fn warning(memory_max: u64, container_bytes: u64, cores: u16, has_data: bool) -> Option<String> {
    let fitting_with = |core_bytes: u64| {
        let reserve = core_bytes * u64::from(cores) + if has_data { LOG_BYTES } else { 0 };
        // Some room for data must remain in a tiny container, or beside many `--cores`.
        (container_bytes - reserve.min(container_bytes / 2)) / NEEDED_PERCENT * 100
    };
    let fitting = fitting_with(SMALL_CORE_BYTES).min(SMALL_MEMORY_MAX).max(fitting_with(CORE_BYTES));
    let problem = match memory_max {
        0 => "is not set".to_owned(),
        _ if memory_max > fitting => format!("is {} MiB", memory_max / MIB),
        _ => return None,
    };
    Some(format!(
        "maxmemory {problem}, but the container's memory limit is {} MiB, so the kernel may kill the server when it fills up: set \
         --max-memory to at most {}mb",
        container_bytes / MIB,
        fitting / MIB
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_unless_the_limit_leaves_room_for_the_process() {
        let warns =
            |own: u64, container: u64, cores| warning(own * MIB, container * MIB, cores, false).is_some();
        assert!(warns(0, 512, 1) && warns(512, 512, 1) && warns(4096, 4608, 4) && warns(166, 256, 8));
        assert!(!warns(4096, 5120, 4) && !warns(100, 256, 64) && !warns(12, 32, 1));
        assert!(!warns(100, 128, 1) && warning(100 * MIB, 128 * MIB, 1, true).is_some());
        assert!(!warns(512, 640, 2) && warns(513, 640, 2));
    }
}
