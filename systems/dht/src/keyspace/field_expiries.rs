//! The hashes of one database that have fields with an expiry, in the order in which they are due.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct FieldExpiries {
    by_key: BTreeMap<Arc<[u8]>, u64>,
    by_time: BTreeSet<(u64, Arc<[u8]>)>,
}

impl FieldExpiries {
    /// Records the time, in Unix milliseconds, at which a key is next due. `None` forgets the key.
    #[inline]
    pub(super) fn set(&mut self, key: &[u8], due: Option<u64>) {
        if (due.is_some() || !self.by_key.is_empty()) && self.by_key.get(key).copied() != due {
            self.change(key, due);
        }
    }

    fn change(&mut self, key: &[u8], due: Option<u64>) {
        if let Some((key, before)) = self.by_key.remove_entry(key) {
            self.by_time.remove(&(before, key));
        }
        if let Some(due) = due {
            let key: Arc<[u8]> = key.into();
            self.by_key.insert(Arc::clone(&key), due);
            self.by_time.insert((due, key));
        }
    }

    pub(super) fn first(&self) -> Option<&(u64, Arc<[u8]>)> {
        self.by_time.first()
    }
}
