//! Prefetches the keys of a command that has several, so that the cache misses of their look-ups overlap.

use super::{Key, Keyspace};
use crate::protocol::errors::Result;
use smallvec::SmallVec;
use state::table::{PREFETCH_MAX, Warming};

impl Keyspace<'_> {
    /// Calls `visit` with each of the keys in the selected database, until it fails. The keys are prefetched in batches.
    #[inline]
    pub(crate) fn for_each_key<'k>(
        &mut self,
        mut names: impl ExactSizeIterator<Item = &'k [u8]>,
        mut visit: impl FnMut(&mut Self, Key<'k>) -> Result,
    ) -> Result {
        let mut keys: SmallVec<Key<'k>, PREFETCH_MAX> = SmallVec::new();
        while names.len() > 0 {
            keys.clear();
            keys.extend(names.by_ref().take(PREFETCH_MAX).map(|name| self.key(name)));
            self.prefetch(&keys);
            keys.iter().try_for_each(|key| visit(self, *key))?;
        }
        Ok(())
    }

    /// Prefetches the first few of these keys in the selected database.
    #[inline(never)]
    pub fn prefetch_names<'k>(&self, names: impl Iterator<Item = &'k [u8]>) {
        let keys: SmallVec<Key<'k>, PREFETCH_MAX> =
            names.take(PREFETCH_MAX).map(|name| self.key(name)).collect();
        self.prefetch(&keys);
    }

    #[inline]
    pub(super) fn prefetch(&self, keys: &[Key<'_>]) {
        if keys.len() > 1 {
            Warming::default().run_all(keys.len(), |index| {
                let Key { location, store, database, .. } = keys[index];
                (self.stores[usize::from(store)].databases.table(database), location)
            });
        }
    }
}
