//! The settings with which the balancer takes the place of an application's systemd units.

/// A program and its arguments.
pub(crate) type Words = Vec<Box<str>>;

/// The commands that run besides an application's replicas, and their user.
#[derive(Clone, Debug, Default)]
pub struct Lifecycle {
    /// The user of all the application's processes. By default, it is the balancer's.
    pub user: Option<Box<str>>,
    /// The directory in which each such user has a directory for Unix sockets.
    pub user_sockets: Option<Box<str>>,
    /// The command that must succeed before a new version starts.
    pub release_command: Option<Words>,
    /// The commands that run beside the active version, and have no port.
    pub workers: Vec<Words>,
    /// Whether a version stops before the next one starts.
    pub stops_first: bool,
}

/// The purpose of a pool's processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    #[default]
    Replicas,
    /// The pool has one process, which runs the worker command at this index.
    Worker(usize),
    /// The pool has one process, and closes when that process has ended.
    Release,
}
