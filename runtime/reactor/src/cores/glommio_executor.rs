//! Creates a core's glommio executor with as little locked memory as possible. Only the feature `glommio` builds this module.

use crate::io_uring::Uring;
use crate::syscall::page_bytes;
use glommio::{GlommioError, LocalExecutor, LocalExecutorBuilder, Placement};
use std::collections::BTreeSet;
use std::io;
use std::os::fd::RawFd;
use std::time::Duration;

/// The number of submission entries in each of an executor's three rings. They fill one page, which is the minimum allocation.
const EXECUTOR_ENTRIES: usize = 64;
/// The buffer memory that an executor registers for file I/O. This is the minimum that it accepts.
const EXECUTOR_FILE_MEMORY: usize = 64 * 1024;
/// The executor's preemption interval. It is long, because with a short interval an executor can park while a task is
/// runnable (measured).
const PREEMPT: Duration = Duration::from_secs(10);

/// The pages that an executor's three rings lock.
pub(super) const EXECUTOR_PAGES: usize = 3 * 2;
/// The pages of locked memory that must be available before an executor is created. The first executor of a process creates an
/// extra ring to probe the kernel's features. If creating that ring fails for lack of memory, glommio permanently
/// treats the features as missing.
const EXECUTOR_PAGES_AT_FIRST: usize = EXECUTOR_PAGES + 2;

/// Creates the executor of the core that owns `ring`. Only one thread may call this at a time, because this function finds the
/// executor's descriptors by comparing the open descriptors before and after the executor is created.
pub(super) fn create(ring: &Uring) -> io::Result<LocalExecutor> {
    ring.may_lock(EXECUTOR_PAGES_AT_FIRST * page_bytes())?;
    let before = open_descriptors();
    let executor = LocalExecutorBuilder::new(Placement::Unbound)
        .ring_depth(EXECUTOR_ENTRIES)
        .io_memory(EXECUTOR_FILE_MEMORY)
        .preempt_timer(PREEMPT)
        .make()
        .map_err(|error| match error {
            GlommioError::IoError(error) => error,
            other => io::Error::other(other.to_string()),
        })?;
    open_descriptors().difference(&before).for_each(|fd| unregister_buffers(*fd));
    Ok(executor)
}

/// Unregisters an executor's file buffers, which we never use. The kernel counts them as locked memory once for each of
/// the executor's three rings. That is 192 KiB in total, or more if the allocator has placed them in huge pages, which
/// count in full.
fn unregister_buffers(fd: RawFd) {
    const UNREGISTER_BUFFERS: libc::c_uint = 1;
    // SAFETY: no memory is passed. If `fd` is not a ring or has no registered buffers, the call fails without effect.
    unsafe { libc::syscall(libc::SYS_io_uring_register, fd, UNREGISTER_BUFFERS, std::ptr::null::<u8>(), 0) };
}

/// Returns this process's open descriptors, or an empty set if /proc is unavailable. In that case the executor's
/// buffers stay registered, so more memory stays locked.
fn open_descriptors() -> BTreeSet<RawFd> {
    let entries = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}
