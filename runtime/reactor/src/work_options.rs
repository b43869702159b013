//! The settings of blocking work.

/// The stack size of a pool thread. It equals the usual stack size of a main thread on Linux, because interpreters and other C libraries
/// expect that much stack.
pub(crate) const STACK_BYTES: usize = 8 << 20;

/// The settings of the threads that run blocking work. All runs of a process share these threads.
#[derive(Clone, Copy, Debug)]
pub struct WorkOptions {
    /// Whether blocking work runs at a lower priority than the cores, which is the default. Turn this off if a few jobs can hold up all
    /// clients. For example, the clients of `dht` wait while a long script runs.
    pub lowers_priority: bool,
    /// The stack size of a new thread, 8 MiB by default. A whole stack counts towards `ulimit -d`, even if it is never touched.
    pub stack_bytes: usize,
}

impl Default for WorkOptions {
    fn default() -> Self {
        Self { lowers_priority: true, stack_bytes: STACK_BYTES }
    }
}
