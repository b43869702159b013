//! Options for a child process, most of them for an [isolated](crate::Limit::Isolated) one. They are not fields of `Command`. Adding a field to
//! [`Command`] would break existing services, so each option is an entry of `Command::env`, with a name that no
//! environment variable can have.

use crate::event::Command;
use core::time::Duration;

/// Sets the child's working directory. Without this option, the child starts in the private directory that is created
/// for it. A leading `~` means the child's `HOME`.
pub const DIRECTORY: &str = "==directory";

/// Uses the command's `dir` as the child's private directory, instead of creating a temporary directory inside `dir`.
/// The directory is not removed when the child exits. If the supervisor runs each child as a separate user, the
/// option's value is the ID of the user who owns the directory, and the child runs as that user.
pub const PREPARED: &str = "==prepared";

/// Removes the command's `dir`, which was [`PREPARED`] for an earlier child. No child is started.
pub const DISCARD: &str = "==discard";

/// Lets the child run only while [its core's lease](crate::Context::lease_children) is valid. When the lease expires,
/// the child gets SIGTERM and later SIGKILL. The option's value is the time between the two signals, in milliseconds.
///
/// The first [`Signal::Terminate`](crate::Signal::Terminate) for such a child is also sent to all its descendants, and
/// any later one is ignored. After the first signal, the child's exit is reported only when all its descendants have
/// exited or have been killed.
pub const LEASE_GRACE: &str = "==lease";

/// With [`LEASE_GRACE`], lets the child run for this many milliseconds after the lease has expired.
pub const LEASE_EXTENSION: &str = "==extension";

/// The reason that [`Unstarted`](crate::ChildEvent::Unstarted) reports if a child was stopped, or not started, because
/// the lease had expired.
pub const LEASE_EXPIRED: &str = "its lease expired";

/// Runs a child as the user with this name, with that user's groups and `HOME`. If the command's `program` is [`NEEDS_RESTART`], its first
/// argument is the program. Only an isolated child of a server that runs as root can be root.
pub const USER: &str = "==user";

/// A hot upgrade keeps the supervisor, which may be from a release that ignores [`USER`]. With this text as the program, such a supervisor
/// fails with a useful message, instead of running the child as the wrong user.
pub const NEEDS_RESTART: &str = "a process of another user before the next full restart";

/// With [`USER`], the path of a FIFO that becomes the child's standard output and standard error. The user needs no access to it.
pub const OUTPUT: &str = "==output";

/// After a signal, reports the child's exit only when its whole process group has exited. SIGTERM spares the descendants of a process that
/// handles it, for as long as that process runs. This option is not meant for an isolated child.
pub const GROUP_STOP: &str = "==group-stop";

/// Whether an entry of the environment is an option.
#[must_use]
pub fn is_option(name: &str) -> bool {
    name.starts_with("==")
}

/// Returns the value of an option.
#[must_use]
pub fn get<'a>(command: &'a Command, option: &str) -> Option<&'a str> {
    command.env.iter().find(|(name, _)| **name == *option).map(|(_, value)| &**value)
}

/// Returns the value of [`LEASE_GRACE`].
#[must_use]
pub fn lease_grace(command: &Command) -> Option<Duration> {
    get(command, LEASE_GRACE)?.parse().ok().map(Duration::from_millis)
}

/// Returns the value of [`LEASE_EXTENSION`], or zero.
#[must_use]
pub fn lease_extension(command: &Command) -> Duration {
    Duration::from_millis(get(command, LEASE_EXTENSION).and_then(|text| text.parse().ok()).unwrap_or(0))
}
