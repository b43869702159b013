//! The reasons in a job's result and history on which the state machine acts.
//!
//! Logs, snapshots and the messages between nodes of all releases have only the text of a reason. These texts are therefore a part of the
//! stored format, and must never change. [`Reason::of`] is the only code that interprets them.

/// The failure reason of a program that was killed because its job was cancelled. If a result has this reason, the job keeps
/// only the result's output.
pub(crate) const CANCELLED: &str = "it was cancelled";

/// The reason recorded when a job loses its worker to a shutdown. Such a loss does not count towards `ATTEMPTS_MAX`.
pub const NODE_STOPPED: &str = "not finished, its node was stopped";

/// The reason recorded when an imported job is repeated.
pub(crate) const REPEATED: &str =
    "it is repeated once, because it was killed with its node, which has restarted without a reboot";

/// The reason for a change of a schedule, or for a run, that was not due.
pub(crate) const BY_USER: &str = "a user requested it";

/// The start of the reason with which an overdue run is cancelled.
pub(crate) const OVERDUE: &str = "it could not start in time";

/// The start of the reason for a program that has ended by itself.
pub(crate) const EXITED: &str = "exit status";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    Cancelled,
    NodeStopped,
    Repeated,
    ByUser,
    Overdue,
    Exited,
    Other,
}

impl Reason {
    pub(crate) fn of(why: &str) -> Self {
        match why {
            CANCELLED => Self::Cancelled,
            NODE_STOPPED => Self::NodeStopped,
            REPEATED => Self::Repeated,
            BY_USER => Self::ByUser,
            _ if why.starts_with(OVERDUE) => Self::Overdue,
            _ if why.starts_with(EXITED) => Self::Exited,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_that_earlier_releases_have_stored_keep_their_meaning() {
        for (why, reason) in [
            ("it was cancelled", Reason::Cancelled),
            ("not finished, its node was stopped", Reason::NodeStopped),
            (
                "it is repeated once, because it was killed with its node, which has restarted without a reboot",
                Reason::Repeated,
            ),
            ("a user requested it", Reason::ByUser),
            ("it could not start in time: no node has room", Reason::Overdue),
            ("exit status 3", Reason::Exited),
        ] {
            assert_eq!(Reason::of(why), reason);
        }
    }
}
