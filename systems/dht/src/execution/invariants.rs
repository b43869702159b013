//! The conditions that hold between any two events. Simulations check them after every event.

use super::Engine;
use dht_data::keyspace::store::StoreId;
use machine::CoreId;

impl Engine {
    /// # Panics
    /// Panics if an invariant is violated.
    pub(crate) fn check_invariants(&self) {
        let (arrangement, core) = (self.cluster.arrangement(), self.shard.core);
        self.stores.check_invariants();
        if let Some(first) = self.stores.first() {
            let end = StoreId(first.id.0 + self.stores.len() as u16);
            let expected = (arrangement.first_store(core), arrangement.first_store(CoreId(core.0 + 1)));
            assert_eq!((first.id, end), expected, "a core holds the stores that the arrangement gives it");
            assert!(self.common.is_copy_of(first), "the copy of the common values is current");
            assert!(!self.journal.has_ready_keys(), "waiters are served within the event that wakes them");
        }
        assert!(
            !self.has_lent_stores() || !self.locks.is_idle(),
            "a core is locked while its stores are lent"
        );
        assert!(self.wakes.is_empty(), "the transactions that serve waiters have been started");
        assert!(!self.journal.is_undoable(), "no script is half executed");
        assert!(self.outbox.has_none_for_own_core(), "a core delivers its own shipments within their event");
    }
}
