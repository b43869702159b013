//! Records every read and write of a run with its call and return times, so that the server's consistency can be
//! checked.
//!
//! The call time is the last clock reading before the request was passed to the kernel, and the return time is the
//! first clock reading after the reply arrived. The operation therefore took effect between the two, regardless of
//! delays in the generator. An unacknowledged write has no return time. Such a write may take effect at any time after
//! its call, or never, so the checks allow both outcomes.

use machine::Instant;

/// The maximum number of entries per core. Each entry takes 40 bytes. The run ends when this limit is reached.
const ENTRIES_MAX: usize = 10_000_000;
/// The version recorded for a read of a missing key.
pub(crate) const NO_VALUE: u64 = u64::MAX;
/// The return time of a write that was not acknowledged.
pub(super) const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HistoryEntry {
    pub(crate) key: u64,
    /// The version number that identifies the value that was written or read, or [`NO_VALUE`] if the key was missing.
    pub(crate) version: u64,
    /// The call time in nanoseconds, on the core's clock.
    pub(crate) called: u64,
    pub(super) returned: u64,
    pub(super) connection: u32,
    pub(super) core: u16,
    pub(crate) kind: EntryKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EntryKind {
    Write,
    Read,
    /// A read that is sent after the run, when all writing has stopped.
    FinalRead,
}

impl HistoryEntry {
    /// Returns the return time, or `None` for an unacknowledged write, which may or may not have taken effect.
    pub(crate) fn returned(&self) -> Option<u64> {
        (self.returned != NEVER).then_some(self.returned)
    }

    /// Returns whether this operation returned before `other` was called.
    pub(super) fn precedes(&self, other: &Self) -> bool {
        self.returned < other.called
    }
}

#[derive(Clone, Debug)]
pub(crate) struct History {
    core: u16,
    pub(super) entries: Vec<HistoryEntry>,
}

impl History {
    pub(crate) fn new(core: u16) -> Self {
        Self { core, entries: Vec::new() }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.entries.len() >= ENTRIES_MAX
    }

    /// Adds an entry. `returned` is `None` for a write that was not acknowledged.
    pub(crate) fn record(
        &mut self,
        connection: u32,
        kind: EntryKind,
        (key, version): (u64, u64),
        called: Instant,
        returned: Option<Instant>,
    ) {
        let (called, returned) = (called.nanos(), returned.map_or(NEVER, Instant::nanos));
        self.entries.push(HistoryEntry { key, version, called, returned, connection, core: self.core, kind });
    }

    /// Returns the entries, [sorted](sort).
    pub(crate) fn into_entries(mut self) -> Vec<HistoryEntry> {
        sort(&mut self.entries);
        self.entries
    }
}

/// Sorts by key and then by version, with the write of each version before its reads.
pub(super) fn sort(entries: &mut [HistoryEntry]) {
    entries.sort_unstable_by_key(|entry| (entry.key, entry.version, entry.kind, entry.called));
}

#[cfg(test)]
pub(super) fn entry(kind: EntryKind, version: u64, called: u64, returned: u64) -> HistoryEntry {
    HistoryEntry { key: 7, version, called, returned, connection: 3, core: 1, kind }
}
