//! The ways in which a node stops taking part in its Raft group.

use crate::config::exit_cause::ExitCause;

/// If a node cannot be a member with its current data directory, its error message ends with this text. A restart does not fix such an
/// error.
pub(super) const TO_JOIN_AGAIN: &str = "keep this data directory until you have checked the cluster's data; to make this node a \
    new member, start it with --join and another, empty directory";

#[derive(Debug)]
#[must_use]
pub(super) enum Exit {
    /// Stop the process with this error.
    Fail(String),
    /// Like `Fail`, and report the cause to the program.
    FailBecause(ExitCause, String),
    /// Restart and reload the data from disk, because the data in memory no longer match the log.
    Reload(String),
    /// Log a membership record that replaces this node's group, and restart once the record is durable.
    Replace { record: Vec<u8>, why: &'static str },
}

impl Exit {
    /// The node cannot be a member with its current data directory.
    pub(super) fn rejected(why: &str) -> Self {
        Self::misconfigured(format!("{why}; {TO_JOIN_AGAIN}"))
    }

    /// Like `rejected`, for a message that already has its advice.
    pub(super) fn misconfigured(sentence: String) -> Self {
        Self::FailBecause(ExitCause::Misconfigured, sentence)
    }

    pub(super) fn removed() -> Self {
        Self::rejected("this node has been removed from its cluster")
    }
}
