//! Unpins threads, and reads the affinity of other threads. `core_affinity`, which pins them, can do neither.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The ids of the threads that stand in for the main thread, which may be a pinned core meanwhile.
static UNPINNED: Mutex<Vec<libc::pid_t>> = Mutex::new(Vec::new());

/// While this guard exists, its thread has the affinity that helper threads should get.
pub(crate) struct UnpinnedThread(libc::pid_t);

impl UnpinnedThread {
    pub(crate) fn register() -> Self {
        // SAFETY: `gettid` has no preconditions.
        let thread = unsafe { libc::gettid() };
        unpinned().push(thread);
        Self(thread)
    }
}

impl Drop for UnpinnedThread {
    fn drop(&mut self) {
        unpinned().retain(|thread| *thread != self.0);
    }
}

/// Resets this thread's CPU affinity to that of the main thread. A thread that a core spawns inherits the core's
/// affinity, and would otherwise compete with the core for its CPU. If the reset fails, the thread keeps running on
/// that CPU.
pub fn unpin_this_thread() {
    let main = unpinned().first().copied().unwrap_or_else(|| std::process::id().cast_signed());
    if let Some(allowed) = affinity(main) {
        set_affinity(&allowed);
    }
}

/// Calls `work`, and then restores this thread's affinity.
pub(crate) fn keeping_affinity<T>(work: impl FnOnce() -> T) -> T {
    let before = affinity(0);
    let result = work();
    if let Some(allowed) = before {
        set_affinity(&allowed);
    }
    result
}

/// Returns the CPUs on which a thread may run, in ascending order, or none if the kernel refuses.
pub(crate) fn cpus_of(thread: libc::pid_t) -> Vec<usize> {
    let Some(allowed) = affinity(thread) else { return Vec::new() };
    // SAFETY: the index is within the set.
    (0..libc::CPU_SETSIZE as usize).filter(|cpu| unsafe { libc::CPU_ISSET(*cpu, &allowed) }).collect()
}

fn unpinned() -> MutexGuard<'static, Vec<libc::pid_t>> {
    UNPINNED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the CPUs of a thread. The id 0 means this thread.
fn affinity(thread: libc::pid_t) -> Option<libc::cpu_set_t> {
    // SAFETY: an all-zero `cpu_set_t` is a valid empty set, and the call is given its size.
    unsafe {
        let mut allowed: libc::cpu_set_t = std::mem::zeroed();
        (libc::sched_getaffinity(thread, size_of_val(&allowed), &raw mut allowed) == 0).then_some(allowed)
    }
}

fn set_affinity(allowed: &libc::cpu_set_t) -> bool {
    // SAFETY: the call is given the size of the set, and only reads it.
    unsafe { libc::sched_setaffinity(0, size_of_val(allowed), allowed) == 0 }
}
