//! The files of the request bodies without a length that are still arriving, on all cores.
//!
//! Such a body cannot be streamed, so it fails if the disk has no room. To keep an endless upload from making all others fail, a body that
//! lacks room evicts the largest one from this table, and takes over its space. The owner finds out when it next removes its entry.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};

/// Identifies a file in the table. Entries are ordered by their size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub(crate) bytes: u64,
    id: u64,
}

#[derive(Debug, Default)]
pub(crate) struct UnfinishedBodies(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    last_id: u64,
    files: BTreeMap<Entry, Weak<File>>,
}

impl UnfinishedBodies {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn insert(&self, bytes: u64, file: Weak<File>) -> Entry {
        let mut table = self.table();
        table.last_id += 1;
        let entry = Entry { bytes, id: table.last_id };
        table.files.insert(entry, file);
        entry
    }

    /// Returns false if the entry has been evicted.
    pub(crate) fn remove(&self, entry: Entry) -> bool {
        self.table().files.remove(&entry).is_some()
    }

    /// Evicts the largest file, provided that it has more than `bytes`.
    pub(crate) fn evict_larger_than(&self, bytes: u64) -> Option<(Entry, Weak<File>)> {
        let mut table = self.table();
        let largest = table.files.last_entry()?;
        (largest.key().bytes > bytes).then(|| largest.remove_entry())
    }
}
