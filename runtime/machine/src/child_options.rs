//! Further options of an [isolated](crate::Limit::Isolated) child. Adding a field to [`Command`] would break existing
//! services, so each option is an entry of `Command::env`, with a name that no environment variable can have.

use crate::event::Command;
use core::time::Duration;

/// The child's working directory, in place of its private directory. A leading `~` means the child's `HOME`.
pub const DIRECTORY: &str = "==directory";

/// Makes the command's `dir` itself the child's private directory, which then outlasts the child. If children have their
/// own users, the value is the ID of the user who owns the directory, and the child runs as that user.
pub const PREPARED: &str = "==prepared";

/// Removes the command's `dir`, which was [`PREPARED`] for an earlier child. No child is started.
pub const DISCARD: &str = "==discard";

/// Makes the child depend on [its core's lease](crate::Context::lease_children). The value is the time from SIGTERM to
/// SIGKILL after the lease has expired, in milliseconds.
///
/// [`Signal::Terminate`](crate::Signal::Terminate) reaches all descendants of such a child, once. The child's end is
/// then reported only when all of them have exited or have been killed.
pub const LEASE_GRACE: &str = "==lease";

/// The text of the [`Unstarted`](crate::ChildEvent::Unstarted) event of a child that was stopped, or not started,
/// because the lease had expired.
pub const LEASE_EXPIRED: &str = "its lease expired";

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
