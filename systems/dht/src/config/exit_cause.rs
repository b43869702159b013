//! Tells the program why the service has failed. The runtime passes on only the message, which is meant for the operator.

use machine::Context;
use std::sync::{Arc, OnceLock};

/// A failure that the program does more about than to print it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitCause {
    /// The node has only just loaded the files of Redis, and has then found its cluster.
    ClusterExists,
    /// The node cannot be a cluster member with its current data directory. A restart would not help.
    Misconfigured,
}

/// Holds the first [`ExitCause`] of a run. All clones share it.
#[derive(Clone, Debug, Default)]
pub struct ExitReport(Arc<OnceLock<ExitCause>>);

impl ExitReport {
    /// Returns `None` if the service has not failed, or has failed for another reason.
    #[must_use]
    pub fn cause(&self) -> Option<ExitCause> {
        self.0.get().copied()
    }

    /// Ends the program with the message `why`.
    pub(crate) fn fail(&self, cause: ExitCause, why: &str, cx: &mut impl Context) {
        self.0.get_or_init(|| cause);
        cx.fail(why);
    }
}
