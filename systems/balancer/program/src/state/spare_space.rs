//! Keeps buffered bodies from filling a file system, or the memory of a container.

use reactor::cgroup::ContainerLimits;
use std::fs::File;
use std::io;
use std::sync::LazyLock;

/// Bodies leave as many bytes free as they take, up to this number, because applications, logs and deploys need the same disk.
const RESERVE_MAX: u64 = 256 << 20;
/// Files in a tmpfs cannot be evicted, so bodies may fill only one part in this many of a container's memory with them.
const MEMORY_PARTS: u64 = 8;

static MEMORY_MAX: LazyLock<u64> =
    LazyLock::new(|| ContainerLimits::of_this_process().memory.unwrap_or(u64::MAX));

/// Fails if the bodies of requests or of responses, which take `used` bytes, must not grow in the file system of `file`.
pub(super) fn check(file: &File, used: u64) -> io::Result<()> {
    let Ok(disk) = rustix::fs::fstatfs(file) else { return Ok(()) };
    if disk.f_type == nix::libc::TMPFS_MAGIC && used > *MEMORY_MAX / MEMORY_PARTS {
        return Err(io::Error::new(
            io::ErrorKind::StorageFull,
            "it would take too much of the container's memory; put state-directory on a disk",
        ));
    }
    // A file system without a fixed size reports no blocks.
    if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_bsize as u64) < used.min(RESERVE_MAX) {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is nearly full"));
    }
    Ok(())
}
