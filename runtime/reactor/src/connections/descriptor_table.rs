//! Grows the kernel's file descriptor table in advance. The table doubles when it is full. In a multithreaded process,
//! the thread that causes the table to grow waits for an RCU grace period (10 to 60 ms, measured), which stalls its
//! core.

use std::fs::File;
use std::os::fd::AsRawFd as _;

/// The number of table entries to reserve, which is enough for a proxy with ten thousand clients. Each entry takes 8
/// bytes of kernel memory.
const RESERVED: libc::c_long = 32_768;

/// Grows the table. Call this before the core threads start. If it fails, the table grows on demand.
pub(crate) fn reserve() {
    let Ok(any) = File::open("/") else { return };
    // SAFETY: these calls take only integers. The duplicate gets an unused descriptor, which no other code sees.
    unsafe {
        let last = libc::sysconf(libc::_SC_OPEN_MAX).min(RESERVED) - 1;
        let copy = libc::fcntl(any.as_raw_fd(), libc::F_DUPFD_CLOEXEC, last as libc::c_int);
        if copy >= 0 {
            libc::close(copy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_grows_the_descriptor_table() {
        let allowed = crate::doctor::raise_open_files().unwrap();
        reserve();
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let size = status.lines().find_map(|line| line.strip_prefix("FDSize:")?.trim().parse::<u64>().ok());
        assert!(size >= Some(allowed.min(RESERVED.unsigned_abs())), "{size:?}");
    }
}
