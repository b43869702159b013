//! Helpers for system calls that several parts of the crate share.

use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

/// Converts the return value of a system call that returns -1 and sets `errno` on failure.
pub(crate) fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Returns the soft and hard limits of a resource (see getrlimit(2)).
pub(crate) fn limit_of(resource: libc::__rlimit_resource_t) -> io::Result<libc::rlimit> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `getrlimit` writes only to `limit`.
    check(unsafe { libc::getrlimit(resource, &raw mut limit) })?;
    Ok(limit)
}

/// Returns the result of a call as io_uring reports it, with the negated errno for a failure.
pub(crate) fn result_or_errno(result: isize) -> i32 {
    if result < 0 { -io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO) } else { result as i32 }
}

/// Returns whether an error number can mean that the kernel, the file system or a seccomp filter lacks a call or a flag.
pub(crate) fn is_unsupported(errno: i32) -> bool {
    matches!(errno, libc::ENOSYS | libc::EOPNOTSUPP | libc::EINVAL | libc::EPERM)
}

/// Returns the size of a page in bytes. It is 4, 16 or 64 KiB on aarch64.
pub(crate) fn page_bytes() -> usize {
    // SAFETY: `sysconf` has no preconditions.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) as usize }
}

pub(crate) fn eventfd() -> io::Result<OwnedFd> {
    // SAFETY: the descriptor is new, is checked for errors, and has no other owner.
    unsafe { Ok(OwnedFd::from_raw_fd(check(libc::eventfd(0, libc::EFD_CLOEXEC))?)) }
}

/// Lets a system call append up to `count_max` bytes to a buffer, without initializing their memory first.
///
/// # Safety
/// `call` must write at most `count_max` bytes to its argument, and return their number. After a failure, it must return -1 and set `errno`.
pub(crate) unsafe fn append_from(
    buffer: &mut Vec<u8>,
    count_max: usize,
    call: impl FnOnce(*mut libc::c_void) -> isize,
) -> io::Result<usize> {
    buffer.reserve(count_max);
    let result = call(buffer.spare_capacity_mut().as_mut_ptr().cast());
    let count = usize::try_from(result).map_err(|_| io::Error::last_os_error())?;
    // SAFETY: `call` has initialised `count` bytes after the old length.
    unsafe { buffer.set_len(buffer.len() + count) };
    Ok(count)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileSystem {
    /// ext4, XFS, Btrfs, F2FS, ZFS or overlayfs, which open and close a cached file without waiting.
    LocalDisk,
    Memory,
    /// Such as NFS, FUSE or procfs.
    Other,
}

impl FileSystem {
    pub(crate) fn of(file: &impl AsRawFd) -> Self {
        // SAFETY: an all-zero `statfs` is valid, and the call writes only to it. After a failure, its type stays 0.
        let magic = unsafe {
            let mut found: libc::statfs = std::mem::zeroed();
            libc::fstatfs(file.as_raw_fd(), &raw mut found);
            found.f_type as u32
        };
        match magic {
            0xef53 | 0x5846_5342 | 0x9123_683e | 0xf2f5_2010 | 0x2fc1_2fc1 | 0x794c_7630 => Self::LocalDisk,
            0x0102_1994 => Self::Memory,
            _ => Self::Other,
        }
    }
}

/// Reserves or releases the disk space of a range of a file, with a mode of fallocate(2).
pub(crate) fn allocate(file: &impl AsRawFd, mode: libc::c_int, range: Range<u64>) -> io::Result<()> {
    let (offset, length) = (range.start.cast_signed(), (range.end - range.start).cast_signed());
    // SAFETY: the descriptor is open, and the other arguments are integers.
    check(unsafe { libc::fallocate(file.as_raw_fd(), mode, offset, length) }).map(drop)
}
