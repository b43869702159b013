//! Decides whether a single transfer has stalled. The module `stalls` acts on the result.

use machine::Instant;
use std::time::Duration;

/// A transfer is stalled if it has advanced by less than [`PROGRESS_MIN`] bytes in this time.
const STALLED_AFTER: Duration = Duration::from_secs(1);
const PROGRESS_MIN: u64 = 1024;

/// The last progress of a transfer that the checks have seen.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transfer {
    bytes: u64,
    pub(super) advanced_at: Instant,
    pub(super) is_stalled: bool,
}

impl Transfer {
    pub(super) fn stalled_since(self) -> Option<Instant> {
        self.is_stalled.then_some(self.advanced_at)
    }

    pub(super) fn observe(before: Option<Self>, bytes: u64, now: Instant) -> Self {
        match before.filter(|before| bytes.abs_diff(before.bytes) < PROGRESS_MIN) {
            Some(before) => Self { is_stalled: now.since(before.advanced_at) >= STALLED_AFTER, ..before },
            None => Self { bytes, advanced_at: now, is_stalled: false },
        }
    }
}
