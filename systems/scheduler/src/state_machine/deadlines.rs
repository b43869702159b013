//! The times at which an unfinished run causes an alarm. See `definitions/alarms.rs`.

use serde::{Deserialize, Serialize};

/// The deadlines of a run, in Unix milliseconds. Each is `None` once it has been handled.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Deadlines {
    pub(super) start_ms: Option<u64>,
    pub(super) end_ms: Option<u64>,
    /// The time for which the run was scheduled. A run that a user has started has none, and is never dropped.
    pub(super) occurrence_ms: Option<u64>,
    /// Why the run had not started at `start_ms`.
    pub(super) overdue: Option<String>,
    /// Whether `end_ms` has passed.
    pub(super) is_slow: bool,
}

impl Deadlines {
    pub(super) fn next_ms(&self) -> Option<u64> {
        self.start_ms.into_iter().chain(self.end_ms).min()
    }
}
