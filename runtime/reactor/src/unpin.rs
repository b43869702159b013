//! Unpins helper threads from the CPU of the core that spawned them.

/// Resets this thread's CPU affinity to that of the main thread. A thread that a core spawns inherits the core's
/// affinity, and would otherwise compete with the core for its CPU. If the reset fails, the thread keeps running on
/// that CPU.
pub(crate) fn unpin_this_thread() {
    let size = size_of::<libc::cpu_set_t>();
    // SAFETY: an all-zero `cpu_set_t` is a valid empty set, and both calls are given its size.
    unsafe {
        let mut allowed: libc::cpu_set_t = std::mem::zeroed();
        if libc::sched_getaffinity(libc::getpid(), size, &raw mut allowed) == 0 {
            libc::sched_setaffinity(0, size, &raw const allowed);
        }
    }
}
