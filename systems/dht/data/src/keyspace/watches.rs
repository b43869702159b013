//! The keys that clients watch, and whether each key has changed since its watch began.

use std::collections::BTreeMap;

/// One client's watch of a key in one database.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyWatch {
    client: u64,
    database: u8,
    has_changed: bool,
    /// Whether the key existed when the watch began. A follower does not remove expired keys by itself, so an expiry does not set
    /// `has_changed` there. This field lets `remove` detect the expiry anyway.
    existed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Watches(BTreeMap<Box<[u8]>, Vec<KeyWatch>>);

impl Watches {
    /// The number of watched keys.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Begins a watch. The client must not be watching this key already.
    pub(super) fn add(&mut self, client: u64, database: u8, key: &[u8], existed: bool) {
        self.0.entry(key.into()).or_default().push(KeyWatch {
            client,
            database,
            has_changed: false,
            existed,
        });
    }

    /// Ends a watch, and returns whether the key has changed.
    pub(super) fn remove(&mut self, client: u64, database: u8, key: &[u8], exists: bool) -> bool {
        let Some(watches) = self.0.get_mut(key) else { return false };
        let index = watches.iter().position(|watch| watch.client == client && watch.database == database);
        let has_changed = index
            .map(|index| watches.swap_remove(index))
            .is_some_and(|watch| watch.has_changed || (watch.existed && !exists));
        if watches.is_empty() {
            self.0.remove(key);
        }
        has_changed
    }

    #[inline]
    pub(super) fn touch(&mut self, database: u8, key: &[u8]) {
        if !self.0.is_empty()
            && let Some(watches) = self.0.get_mut(key)
        {
            mark(watches, database);
        }
    }

    /// Marks as changed each watched key in `database` for which `is_affected` returns true.
    pub(super) fn touch_all(&mut self, database: u8, is_affected: impl Fn(&[u8]) -> bool) {
        self.0
            .iter_mut()
            .filter(|(key, _)| is_affected(key))
            .for_each(|(_, watches)| mark(watches, database));
    }

    /// Like [`touch_all`](Self::touch_all), for all databases.
    pub(super) fn touch_in_all_databases(&mut self, is_affected: impl Fn(&[u8]) -> bool) {
        let affected = self.0.iter_mut().filter(|(key, _)| is_affected(key));
        affected.flat_map(|(_, watches)| watches).for_each(|watch| watch.has_changed = true);
    }

    /// Returns a copy of the watches of a key in one database.
    pub(super) fn copy(&self, database: u8, key: &[u8]) -> Vec<KeyWatch> {
        self.0.get(key).into_iter().flatten().filter(|watch| watch.database == database).copied().collect()
    }

    /// Replaces the watches of a key in one database with an earlier [`copy`](Self::copy).
    pub(super) fn reset(&mut self, database: u8, key: &[u8], mut copy: Vec<KeyWatch>) {
        copy.extend(self.take(key).into_iter().filter(|watch| watch.database != database));
        self.restore(key, copy);
    }

    /// Removes all watches of a key, so that they can move to another core with the key's value.
    pub(super) fn take(&mut self, key: &[u8]) -> Vec<KeyWatch> {
        self.0.remove(key).unwrap_or_default()
    }

    pub(super) fn restore(&mut self, key: &[u8], watches: Vec<KeyWatch>) {
        if !watches.is_empty() {
            self.0.insert(key.into(), watches);
        }
    }
}

fn mark(watches: &mut [KeyWatch], database: u8) {
    watches.iter_mut().for_each(|watch| watch.has_changed |= watch.database == database);
}
