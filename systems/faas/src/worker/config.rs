//! The configuration of a worker.

use super::data_files::Files;
use super::schedule::Schedules;
use crate::dispatch::WorkerMode;
use core::num::NonZeroUsize;
use core::time::Duration;
use machine::Address;
use std::sync::Arc;

/// The configuration of a worker.
#[derive(Clone, Debug)]
pub struct Config {
    /// The addresses of the service, of which there must be at least one. The worker tries the next address when it loses the service.
    pub services: Vec<Address>,
    /// The authentication token. It is empty if none is required.
    pub token: Box<str>,
    /// How the worker gets tasks.
    pub mode: WorkerMode,
    /// The worker's labels, each of which names a queue. The worker runs the functions that were registered with one of these queues or
    /// with no queue. The service refuses a worker with more than [`ITEMS_MAX`](crate::protocol::ITEMS_MAX) labels.
    pub labels: Vec<Box<str>>,
    /// The worker's own process ID, which it reports to the service.
    pub pid: u32,

    /// How many tasks run at once, each in a process of its own.
    pub slots: u16,
    /// A slot's process is replaced after it has run this many tasks.
    pub tasks_per_process_max: Option<NonZeroUsize>,
    /// The Python that runs functions.
    pub python: Interpreter,
    /// The restrictions on functions.
    pub sandbox: Sandbox,
    /// The application that the worker serves, without a sandbox. If it is set, `labels` must come from [`App::labels`].
    pub app: Option<App>,

    /// The worker's directory, which holds the socket for slots and a subdirectory for each slot.
    pub directory: Box<str>,
    /// Provides access to the files in `directory`.
    pub files: Arc<dyn Files>,
    /// The size limit of the cache of large arguments in `directory`, in bytes, or 0 for no limit.
    pub data_bytes_max: u64,

    /// The worker calls this once, when its first slot can run a task.
    pub on_ready: fn(),
    /// Writes a line to the operator's log.
    pub log_line: fn(&str),
    /// Writes a warning to the operator's log.
    pub log_warning: fn(&str),
}

/// A Python interpreter and its modules.
#[derive(Clone, Debug)]
pub struct Interpreter {
    /// The name or path of the executable.
    pub program: Box<str>,
    /// Modules that Python imports before it forks slots.
    pub preload: Vec<Box<str>>,
    /// Directories to search for modules before Python's own.
    pub path: Vec<Box<str>>,
}

/// The restrictions on the processes that run functions.
#[derive(Clone, Debug, Default)]
pub struct Sandbox {
    /// The resource limits of each slot.
    pub limits: SlotLimits,
    /// Whether functions may use the network.
    pub is_networked: bool,
    /// Directories that functions may read, in addition to the world-readable ones.
    pub mounts: Vec<Box<str>>,
    /// Files and directories that functions must not be able to read.
    pub hidden: Vec<Box<str>>,
    /// Whether to run functions even if the sandbox cannot hide the `hidden` paths.
    pub is_unrestricted: bool,
    /// The first of 65,536 user IDs for slots. If it is 0, a range above 1,000,000,000 is chosen.
    pub user_base: u32,
}

/// An application, and the process state that its tasks inherit.
#[derive(Clone, Debug)]
pub struct App {
    /// The location of the `ringwise.App`, as `MODULE` or `MODULE:NAME`.
    pub target: Box<str>,
    /// The working directory.
    pub directory: Box<str>,
    /// The environment variables.
    pub env: Vec<(Box<str>, Box<str>)>,
    /// The name of a level of Python's `logging`.
    pub log_level: &'static str,
    /// The periodic tasks.
    pub schedules: Schedules,
}

/// The resource limits of a slot. Zero means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotLimits {
    /// The writable memory of a process, in bytes. The process's address space is limited to eight times this value.
    pub memory: u64,
    /// The maximum size of a file that a task writes, in bytes.
    pub file_size: u64,
    /// The maximum CPU time that a process may use for one task.
    pub cpu: Duration,
    /// The number of processes in a slot.
    pub processes: u64,
    /// The maximum output of a task, in bytes.
    pub output: u64,
}

impl Default for SlotLimits {
    /// Returns limits of 2 GiB of memory, 1 GiB per file, 64 processes and 16 MiB of output, and no limit on CPU time.
    fn default() -> Self {
        const MIB: u64 = 1024 * 1024;
        Self {
            memory: 2048 * MIB,
            file_size: 1024 * MIB,
            cpu: Duration::ZERO,
            processes: 64,
            output: 16 * MIB,
        }
    }
}
