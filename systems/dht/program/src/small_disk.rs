//! Limits the segments of a log that shares its disk with dumps.

use std::path::Path;

/// The log keeps up to three segments even while it is empty. At their default size, they would take a fifth of a volume of 256 MiB.
const SEGMENTS_PER_DISK_MIN: u64 = 64;
/// Each new segment costs a sync of the directory, so segments must not be tiny.
const SEGMENT_BYTES_MIN: u64 = 256 * 1024;

/// Returns the greatest size of a segment in `directory`, which is 1 TiB if the file system reports no size.
pub(crate) fn segment_bytes_max(directory: &Path) -> u64 {
    let disk = rustix::fs::statvfs(directory).ok().filter(|disk| disk.f_blocks > 0);
    disk.map_or(1 << 40, |disk| {
        let share = disk.f_blocks * disk.f_frsize / SEGMENTS_PER_DISK_MIN;
        share.max(1).next_multiple_of(SEGMENT_BYTES_MIN)
    })
}
