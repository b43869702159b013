//! Decides when a log must be compacted because its disk is small. The reactor and the simulator share this rule.
//!
//! A snapshot is written beside the previous snapshot and the log, and frees them only when it is complete. A log that has filled its
//! disk can therefore never be compacted, so compaction must begin while the snapshot still fits.

/// A smaller log is not worth a snapshot, because files take up whole blocks.
const LOG_BYTES_MIN: u64 = 4096;

/// The disk space of one core's log, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskUse {
    /// This log's share of the free space.
    pub free: u64,
    /// The size of the last snapshot.
    pub snapshot: u64,
    /// The size of the records that a snapshot would replace.
    pub log: u64,
    /// The size of the records since the last snapshot began, whether it succeeded or not.
    pub since_attempt: u64,
}

impl DiskUse {
    /// Whether a snapshot should begin now.
    #[must_use]
    pub fn needs_snapshot(&self) -> bool {
        // If every record has added data, the next snapshot is as large as the last one and the log together. The rest is a margin
        // for the records that arrive meanwhile.
        let is_short = self.snapshot + self.snapshot / 4 + 2 * self.log > self.free;
        // If the last snapshot would not fit again, an attempt succeeds only if the data have shrunk, and otherwise fills the disk for
        // a moment. Such attempts must be few.
        let pause = if self.snapshot > self.free { self.free / 2 } else { self.snapshot / 8 };
        is_short && self.since_attempt >= pause.max(self.snapshot / 64).max(LOG_BYTES_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_needed_while_it_still_fits_and_not_after_every_record() {
        const DISK: u64 = 256 << 20;
        for snapshot in [0, 1 << 20, DISK / 10, DISK / 3, DISK * 2 / 5] {
            let after = |log| DiskUse { free: DISK - snapshot - log, snapshot, log, since_attempt: log };
            let due = (0..DISK).step_by(4096).map(after).find(DiskUse::needs_snapshot).unwrap();
            assert!(due.free >= due.snapshot + due.log, "{due:?}");
            assert!(due.log >= DISK / 20, "{due:?}");
            assert!(!DiskUse { since_attempt: 0, ..due }.needs_snapshot());
        }
    }
}
