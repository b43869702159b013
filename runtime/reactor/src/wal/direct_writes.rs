//! Detects whether a file can bypass the page cache.

use machine::file_io::BLOCK;
use std::fs::File;
use std::os::fd::AsRawFd;

/// Whether this file supports direct writes of our block size. A successful open with `O_DIRECT` is no proof:
/// the disk may need larger blocks, and a file system that journals data accepts the flag but still uses the page
/// cache. Returns `None` if the kernel does not report the required alignment, which is the case before Linux 6.1 and
/// on some file systems.
pub(super) fn supports_direct_writes(file: &File) -> Option<bool> {
    // SAFETY: an all-zero `statx` is valid.
    let mut found: libc::statx = unsafe { std::mem::zeroed() };
    let (fd, flags, mask) = (file.as_raw_fd(), libc::AT_EMPTY_PATH, libc::STATX_DIOALIGN);
    // SAFETY: the descriptor is open, the path is a valid C string, and `found` is valid for writes.
    let result = unsafe { libc::statx(fd, c"".as_ptr(), flags, mask, &raw mut found) };
    let is_known = result == 0 && found.stx_mask & mask != 0;
    is_known.then(|| suits_blocks(found.stx_dio_mem_align) && suits_blocks(found.stx_dio_offset_align))
}

/// Whether our blocks satisfy this alignment. An alignment of 0 means that direct I/O is unsupported.
fn suits_blocks(alignment: u32) -> bool {
    alignment != 0 && BLOCK.is_multiple_of(alignment as usize)
}
