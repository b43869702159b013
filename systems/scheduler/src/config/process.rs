//! A node's access to its own process. It is configurable because a node in a simulation has no process of its own.

use crate::crash_point::CrashPoint;

/// The identity of the node's process, and the functions that act on it.
///
/// By default, the node prints nothing, never crashes, and panics on a fatal error.
#[derive(Clone, Debug)]
pub struct ProcessConfig {
    /// The ID of this process.
    pub pid: u32,
    /// Identifies the set of processes that `has_exited` can see. If a worker and the leader have the same value, the leader can check the
    /// worker's process directly, and reassigns the worker's jobs as soon as that process has exited. With `None`, the jobs are reassigned
    /// only after the worker timeout.
    pub pid_space: Option<String>,
    /// Returns whether it is certain that no process with this ID is running.
    pub has_exited: fn(u32) -> bool,
    /// Prints the log lines.
    pub logger: Logger,
    /// The point at which to crash, for tests.
    pub crash_point: Option<CrashPoint>,
    /// Kills the process at `crash_point`, unless another node of the cluster has already crashed there.
    pub crash: fn(CrashPoint),
    /// Prints a fatal error and exits the process.
    pub fail: fn(&str),
    /// Called with a message when the node has been removed from its cluster. The node does nothing afterwards.
    pub on_removed: fn(&str),
}

impl Default for ProcessConfig {
    fn default() -> Self {
        Self {
            pid: 0,
            pid_space: None,
            has_exited: |_| false,
            logger: Logger::Cluster(|_| {}),
            crash_point: None,
            crash: |_| {},
            fail: |why| panic!("{why}"),
            on_removed: |_| {},
        }
    }
}

/// The format of a node's log lines, and the function that prints them.
#[derive(Clone, Copy, Debug)]
pub enum Logger {
    /// Each line begins with the node's name and a comma, so that the lines of several nodes can be mixed.
    Cluster(fn(&str)),
    /// Each line has a severity. The start and the end of each job are logged too.
    Plain(fn(Severity, &str)),
}

/// The importance of a log line.
#[derive(Clone, Copy, Debug)]
pub enum Severity {
    /// A problem that needs attention.
    Warning,
    /// An ordinary event.
    Info,
    /// A step of the protocol.
    Debug,
}
