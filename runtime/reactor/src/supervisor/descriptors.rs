//! Closes the descriptors that a forked process has inherited.
//!
//! Linux has close_range(2) since 5.9, and its flag for close-on-exec since 5.11. Elsewhere the descriptors are listed in /proc. These
//! functions run between fork and exec, so they do not allocate.

use crate::syscall::limit_of;
use std::ffi::{CStr, c_int};
use std::ops::RangeInclusive;

/// Without /proc, every number below the limit on open files is tried, up to the default of `fs.nr_open`.
const TRIED_MAX: u64 = 1 << 20;

/// The offsets of the entry's length and of its name in `struct linux_dirent64`.
const LENGTH_AT: usize = 16;
const NAME_AT: usize = 19;

/// Closes all descriptors in a range.
///
/// # Safety
/// The process must never use these descriptors again.
pub(super) unsafe fn close(range: RangeInclusive<u32>) {
    // SAFETY: the calls take only integers, and the caller has given the descriptors up.
    unsafe {
        if libc::syscall(libc::SYS_close_range, *range.start(), *range.end(), 0_u32) != 0 {
            for_each_open(range, |fd| _ = libc::close(fd));
        }
    }
}

/// Marks all descriptors in a range as close-on-exec.
pub(super) fn close_on_exec(range: RangeInclusive<u32>) {
    // SAFETY: the calls take only integers, and set only a flag.
    unsafe {
        if libc::syscall(libc::SYS_close_range, *range.start(), *range.end(), libc::CLOSE_RANGE_CLOEXEC) != 0
        {
            for_each_open(range, |fd| _ = libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC));
        }
    }
}

/// Calls `act` for at least every open descriptor in `range`.
fn for_each_open(range: RangeInclusive<u32>, act: impl Fn(c_int)) {
    let act_in_range = |fd: c_int| {
        if range.contains(&fd.unsigned_abs()) {
            act(fd);
        }
    };
    if !for_each_listed(act_in_range) {
        let end = limit_of(libc::RLIMIT_NOFILE).map_or(TRIED_MAX, |limit| limit.rlim_max.min(TRIED_MAX));
        (0..end as c_int).for_each(act_in_range);
    }
}

/// Returns false if /proc could not be read to its end.
fn for_each_listed(act: impl Fn(c_int)) -> bool {
    let flags = libc::O_RDONLY | libc::O_DIRECTORY | libc::O_CLOEXEC;
    // SAFETY: the path is a C string.
    let directory = unsafe { libc::open(c"/proc/self/fd".as_ptr(), flags) };
    let mut buffer = [0_u8; 1024];
    loop {
        // SAFETY: the kernel writes at most `buffer.len()` bytes. The call fails if `directory` is -1.
        let filled =
            unsafe { libc::syscall(libc::SYS_getdents64, directory, buffer.as_mut_ptr(), buffer.len()) };
        if filled <= 0 {
            // SAFETY: the descriptor was opened above, and has no other owner.
            unsafe { libc::close(directory) };
            return filled == 0;
        }
        let mut entries = &buffer[..filled as usize];
        while !entries.is_empty() {
            let name =
                CStr::from_bytes_until_nul(&entries[NAME_AT..]).ok().and_then(|name| name.to_str().ok());
            if let Some(fd) = name.and_then(|name| name.parse().ok()).filter(|fd| *fd != directory) {
                act(fd);
            }
            entries = &entries[u16::from_ne_bytes([entries[LENGTH_AT], entries[LENGTH_AT + 1]]).into()..];
        }
    }
}
