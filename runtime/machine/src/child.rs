//! The description of a child process, and the events of its life.

use crate::event::PipeKind;
use core::fmt;
use core::time::Duration;

/// The description of a child process, which is started in its own process group.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Command {
    /// The program: a path, or a name looked up in PATH.
    pub program: Box<str>,
    /// The arguments, excluding the program name.
    pub args: Vec<Box<str>>,
    /// The child's environment variables. In addition, the child inherits `PATH`, `HOME` and `LANG`, except for any of
    /// them that are set here. No other variable is inherited.
    pub env: Vec<(Box<str>, Box<str>)>,
    /// The working directory, or `None` to inherit it.
    pub dir: Option<Box<str>>,
    /// The child's standard streams that the service receives as connections. The other streams are redirected to
    /// `/dev/null`, unless [`Limit::StandardError`] applies.
    pub pipes: Vec<PipeKind>,
    /// The resource limits and sandbox settings.
    pub limits: Vec<Limit>,
    /// The user as whom the child runs, or `None` for the user of this program.
    pub user: Option<RunAs>,
    /// After a signal, reports the child's exit only when its whole process group has exited. SIGTERM spares the descendants of a process
    /// that handles it, for as long as that process runs. This option is not meant for an isolated child.
    pub stops_group: bool,
    /// Stops the child unless its core keeps renewing a lease.
    #[doc(hidden)]
    pub lease: Option<ChildLease>,
    /// The directory and the files of an [isolated](Limit::Isolated) child, or the hidden paths of another.
    #[doc(hidden)]
    pub sandbox: Sandbox,
}

impl Command {
    /// Returns the value of a variable in [`env`](Self::env).
    #[must_use]
    pub fn variable(&self, name: &str) -> Option<&str> {
        self.env.iter().find(|(each, _)| **each == *name).map(|(_, value)| &**value)
    }
}

/// The user of a child. The child also gets that user's groups and `HOME`. Only an isolated child of a server that runs as root can be root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunAs {
    /// The name of the user.
    pub name: Box<str>,
    /// The path of a FIFO that becomes the child's standard output and standard error. The user needs no access to it.
    pub output: Option<Box<str>>,
}

/// Lets a child run only while [its core's lease](crate::RuntimeRequests::lease_children) is valid. When the lease expires, the child gets
/// SIGTERM and later SIGKILL.
///
/// The first [`Signal::Terminate`] for such a child is also sent to all its descendants, and any later one is ignored. After the first
/// signal, the child's exit is reported only when all its descendants have exited or have been killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChildLease {
    /// How long the child may still run after the lease has expired, in whole milliseconds.
    pub extension: Duration,
    /// The time between the two signals, in whole milliseconds.
    pub grace: Duration,
}

/// The directory and the files of an [isolated](Limit::Isolated) child, and the paths that any other child must not see.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Sandbox {
    /// How the child's private directory relates to [`Command::dir`].
    pub directory: PrivateDirectory,
    /// The names and contents of files that are written to the private directory before the child starts.
    pub files: Vec<(Box<str>, Box<str>)>,
    /// The working directory, or `None` for the private directory. A leading `~` means the child's `HOME`. A child of
    /// another user than root starts in `/` if the directory is `~` and that user's home is missing.
    pub working_directory: Option<Box<str>>,
    /// Absolute paths to hide from a child that is neither isolated nor run as another user. It cannot open such a file, and finds such
    /// a directory empty. Missing paths are skipped. The child does not start if the machine cannot hide the others.
    pub hidden: Vec<Box<str>>,
    /// Whether the descendants of an isolated child keep running if the child exits by itself, even after the supervisor has exited.
    pub leaves_descendants: bool,
}

/// How the private directory of an isolated child relates to [`Command::dir`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum PrivateDirectory {
    /// A new directory is created inside `dir`, and is removed when the child exits.
    #[default]
    Temporary,
    /// The child uses `dir` itself, which is not removed when the child exits.
    Prepared {
        /// If the supervisor runs each child as a separate user, the ID of the user who owns the directory. The child runs as that user.
        owner: Option<u32>,
    },
    /// No child is started. Instead, `dir` is removed, which was prepared for an earlier child.
    Discard,
}

/// A restriction or permission for a child process. Except for `ResidentMemory`, numeric limits use setrlimit(2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// Bytes of address space.
    Memory(u64),
    /// Bytes of memory and swap that the child and its descendants may use together, excluding reclaimable file pages.
    /// A child that exceeds the limit is killed, which is reported as [`StopCause::OutOfMemory`].
    ResidentMemory(u64),
    /// CPU time, in whole seconds, rounded up.
    Cpu(Duration),
    /// The number of open file descriptors.
    Files(u64),
    /// The size in bytes of any file that the child writes.
    FileSize(u64),
    /// The number of processes and threads of the child's user.
    Processes(u64),
    /// Runs an untrusted program in a sandbox.
    ///
    /// The child starts in a new directory inside `Command::dir`. The new directory is also its `TMPDIR`, and is removed when the child
    /// exits. The child cannot see the paths that the process supervisor was configured to hide. Where the system
    /// supports it, the files of other users are hidden too. All of the child's descendants are killed at most a second
    /// after the child exits, even those that left its process group. [`Signal::Kill`] kills them immediately.
    Isolated,
    /// Redirects the child's standard output and standard error to this program's standard error. A stream that is
    /// listed in `Command::pipes` is not redirected.
    StandardError,
}

/// A signal for a child's process group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGINT.
    Interrupt,
    /// SIGTERM.
    Terminate,
    /// SIGKILL.
    Kill,
    /// SIGHUP.
    HangUp,
    /// SIGSTOP.
    Stop,
    /// SIGCONT.
    Continue,
    /// SIGUSR1.
    User1,
    /// SIGUSR2.
    User2,
}

/// A state change of a child process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChildEvent {
    /// The child is running. `on_open` follows for each of its pipes.
    Started {
        /// The process id.
        pid: u32,
    },
    /// The child could not be started, for the given reason. No further event follows.
    Unstarted(Box<str>),
    /// The child exited with this status. Its pipes may still hold output, and are closed separately.
    Exited(i32),
    /// The child was terminated by this signal.
    Killed(i32),
    /// The supervisor has ended the child. If its lease had already expired, the child was never started.
    Stopped(StopCause),
}

/// The reason why the supervisor has ended a child.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopCause {
    /// The child has exceeded [`Limit::ResidentMemory`]. The text states its usage and the limit.
    OutOfMemory(Box<str>),
    /// The child's core has stopped renewing its lease.
    LeaseExpired,
}

impl fmt::Display for StopCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OutOfMemory(usage) => usage,
            Self::LeaseExpired => "its lease expired",
        })
    }
}
