//! Finds the [`LogMark`] at which a stored log ends, without applying its effects.

use crate::config::dumps::LogMark;
use crate::log::record;
use machine::Recovered;

/// Follows the snapshot parts and records of a log.
#[derive(Clone, Copy, Debug, Default)]
pub struct MarkReader {
    /// The end of the data that have been read.
    pub mark: LogMark,
    /// Whether the log has records of a cluster or of an earlier format. Otherwise it has only effects, and its records mean the same as
    /// parts of a snapshot.
    pub has_other_records: bool,
}

impl MarkReader {
    /// Advances the mark. A snapshot replaces everything before it.
    pub fn read(&mut self, stored: Recovered<'_>) {
        let (Recovered::Record(bytes) | Recovered::SnapshotPart(bytes)) = stored;
        if let Some(snapshot) = record::snapshot_number(bytes) {
            *self = Self { mark: LogMark { snapshot, bytes: 0 }, has_other_records: false };
        } else if !record::has_effects(bytes) {
            self.has_other_records = true;
        } else if matches!(stored, Recovered::Record(_)) {
            self.mark.bytes += bytes.len() as u64 - 1;
        }
    }
}

impl LogMark {
    /// The mark of a directory that has only its first snapshot.
    pub const FIRST_SNAPSHOT: Self = Self { snapshot: 1, bytes: 0 };

    /// Returns the part with which the mark's snapshot begins.
    #[must_use]
    pub fn snapshot_start(self) -> Vec<u8> {
        record::snapshot_start(self.snapshot)
    }
}
