//! An index of the keys in one database whose values have parts that expire, ordered by the time at which their next part is due. These
//! are the hashes with expiring fields, and the streams with idempotent producers.

use crate::values::PartExpiry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The memory that a key needs besides its name, in bytes. It covers reference counts, the allocator's rounding, and an entry in each of
/// the two B-trees, whose nodes are assumed to be half full.
const KEY_OVERHEAD: usize = 136;

#[derive(Debug, Default)]
pub(super) struct FieldExpiries {
    by_key: BTreeMap<Arc<[u8]>, PartExpiry>,
    by_time: BTreeSet<(u64, Arc<[u8]>)>,
    streams: usize,
    bytes: usize,
}

impl FieldExpiries {
    /// Records when the next part of a value expires. `None` removes the key from the index.
    #[inline]
    pub(super) fn set(&mut self, key: &[u8], expiry: Option<PartExpiry>) {
        if (expiry.is_some() || !self.by_key.is_empty()) && self.by_key.get(key).copied() != expiry {
            self.change(key, expiry);
        }
    }

    fn change(&mut self, key: &[u8], expiry: Option<PartExpiry>) {
        if let Some((key, before)) = self.by_key.remove_entry(key) {
            self.bytes -= key.len() + KEY_OVERHEAD;
            self.streams -= usize::from(matches!(before, PartExpiry::Message(_)));
            if let Some(due) = before.time_ms() {
                self.by_time.remove(&(due, key));
            }
        }
        if let Some(expiry) = expiry {
            self.bytes += key.len() + KEY_OVERHEAD;
            self.streams += usize::from(matches!(expiry, PartExpiry::Message(_)));
            let key: Arc<[u8]> = key.into();
            self.by_key.insert(Arc::clone(&key), expiry);
            self.by_time.extend(expiry.time_ms().map(|due| (due, key)));
        }
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the earliest time, in Unix milliseconds, with its key.
    pub(super) fn first(&self) -> Option<&(u64, Arc<[u8]>)> {
        self.by_time.first()
    }

    pub(super) fn any_key(&self) -> Option<&Arc<[u8]>> {
        self.by_key.keys().next()
    }

    pub(super) fn has_hashes(&self) -> bool {
        self.by_key.len() > self.streams
    }

    pub(super) fn has_streams(&self) -> bool {
        self.streams > 0
    }
}
