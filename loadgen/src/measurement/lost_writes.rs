//! Counts the acknowledged writes that were lost, based on a read of every key after the run.

use super::history::{EntryKind, HistoryEntry, NO_VALUE};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WriteCounts {
    pub(crate) acknowledged: u64,
    /// The number of acknowledged writes that were lost. A write W is lost if, after the run, its key was missing or held an older value.
    /// A value is older if it came from a write that was acknowledged before W was called.
    pub(crate) lost: u64,
    /// Keys that could not be read after the run. Writes lost on these keys are not counted.
    pub(crate) unread_keys: u64,
}

impl WriteCounts {
    /// Counts the writes in `entries`, which must be [sorted](super::history::sort). `keys` is the number of keys that
    /// should have been read back.
    pub(crate) fn of(entries: &[HistoryEntry], keys: u64) -> Self {
        let mut writes = Self { acknowledged: 0, lost: 0, unread_keys: keys };
        for of_key in entries.chunk_by(|a, b| a.key == b.key) {
            let acknowledged =
                || of_key.iter().filter(|entry| entry.kind == EntryKind::Write && entry.returned().is_some());
            writes.acknowledged += acknowledged().count() as u64;
            let Some(last) = of_key.iter().find(|entry| entry.kind == EntryKind::FinalRead) else { continue };
            writes.unread_keys -= 1;
            // The time by which the final value had certainly been written. Any later write should have replaced it.
            let written = match last.version {
                NO_VALUE | 0 => Some(0),
                version => of_key
                    .iter()
                    .find(|entry| entry.kind == EntryKind::Write && entry.version == version)
                    .and_then(HistoryEntry::returned),
            };
            let Some(written) = written else { continue };
            let lost = |entry: &&HistoryEntry| entry.called > written && entry.precedes(last);
            writes.lost += acknowledged().filter(lost).count() as u64;
        }
        writes
    }
}

#[cfg(test)]
mod tests {
    use super::super::history::{NEVER, entry, sort};
    use super::*;

    #[test]
    fn a_write_is_lost_if_an_older_value_remains() {
        let check = |entries: &[HistoryEntry], lost: u64| {
            let mut entries = entries.to_vec();
            sort(&mut entries);
            assert_eq!(WriteCounts::of(&entries, 1).lost, lost, "{entries:?}");
        };
        let write = |version, called, returned| entry(EntryKind::Write, version, called, returned);
        let last = |version| entry(EntryKind::FinalRead, version, 100, 110);
        let (first, second) = (write(1, 10, 20), write(2, 30, 40));
        check(&[first, second, last(2)], 0);
        check(&[first, second, last(1)], 1);
        check(&[first, second, last(0)], 2);
        check(&[first, second, last(NO_VALUE)], 2);
        // The two writes overlap, so either may have been the last.
        check(&[first, write(2, 15, 40), last(1)], 0);
        // The first write was not acknowledged, so it may have taken effect at any time.
        check(&[write(1, 10, NEVER), second, last(1)], 0);
        // The second write was never acknowledged.
        check(&[first, write(2, 30, NEVER), last(1)], 0);
        let expected = WriteCounts { acknowledged: 1, lost: 0, unread_keys: 5 };
        assert_eq!(WriteCounts::of(&[first], 5), expected);
    }
}
