//! An index of the hashes in one database that have expiring fields, ordered by the time at which their next field is due to expire.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The memory that a key needs besides its name, in bytes. It covers reference counts, the allocator's rounding, and an entry in each of
/// the two B-trees, whose nodes are assumed to be half full.
const KEY_OVERHEAD: usize = 120;

#[derive(Debug, Default)]
pub(super) struct FieldExpiries {
    by_key: BTreeMap<Arc<[u8]>, u64>,
    by_time: BTreeSet<(u64, Arc<[u8]>)>,
    bytes: usize,
}

impl FieldExpiries {
    /// Records the time, in Unix milliseconds, at which the next field of a hash expires. `None` removes the key from the index.
    #[inline]
    pub(super) fn set(&mut self, key: &[u8], due: Option<u64>) {
        if (due.is_some() || !self.by_key.is_empty()) && self.by_key.get(key).copied() != due {
            self.change(key, due);
        }
    }

    fn change(&mut self, key: &[u8], due: Option<u64>) {
        if let Some((key, before)) = self.by_key.remove_entry(key) {
            self.bytes -= key.len() + KEY_OVERHEAD;
            self.by_time.remove(&(before, key));
        }
        if let Some(due) = due {
            self.bytes += key.len() + KEY_OVERHEAD;
            let key: Arc<[u8]> = key.into();
            self.by_key.insert(Arc::clone(&key), due);
            self.by_time.insert((due, key));
        }
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn first(&self) -> Option<&(u64, Arc<[u8]>)> {
        self.by_time.first()
    }
}
