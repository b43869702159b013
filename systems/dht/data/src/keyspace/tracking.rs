//! Records reads in the table of [tracked keys](super::tracked_keys), and signals changes to everything that waits for them.

use super::Keyspace;
use crate::keyspace::invalidations::{Invalidation, Tracker};
use crate::keyspace::journal::Journal;
use crate::keyspace::store::Store;
use crate::keyspace::tracked_keys::TrackedKeys;
use machine::CoreId;

impl Store {
    /// Handles a change of a key: marks its watches as changed, signals the commands that are blocked on it, and invalidates it in the
    /// caches of clients.
    #[inline]
    pub(super) fn signal_change(&mut self, database: u8, key: &[u8], journal: &mut Journal) {
        let invalidations = &mut journal.invalidations;
        // Add the counts, so that checking all of them takes only one branch.
        if self.watches.len() + self.waiters.queues.len() + self.tracked.len() + invalidations.prefixes.len()
            > 0
        {
            self.watches.touch(database, key);
            self.waiters.signal(database, key, &mut journal.ready);
            self.tracked.invalidate(key, invalidations.writer, invalidations);
            invalidations.broadcast(key, invalidations.writer);
        }
    }
}

impl Keyspace<'_> {
    /// Records that a client has read a key.
    pub fn track(&mut self, name: &[u8], tracker: Tracker) {
        let store = usize::from(self.key(name).store);
        self.stores[store].tracked.add(name, tracker, &mut self.journal.invalidations);
    }

    /// Sets the client that makes the following changes and must not receive invalidations for them (the NOLOOP option).
    pub fn set_writer(&mut self, writer: Option<Tracker>) {
        self.journal.invalidations.writer = writer;
    }

    /// Invalidates all keys for the tracking clients of all cores.
    pub fn invalidate_all(&mut self) {
        self.stores.iter_mut().for_each(|store| store.tracked = TrackedKeys::default());
        let invalidations = &mut self.journal.invalidations;
        (0..invalidations.cores).for_each(|core| invalidations.add(CoreId(core), Invalidation::All));
    }
}
