//! Updates this core's copy of the values that are the same in every store, such as the users.
//!
//! Requests are checked against the copy, which stays available while the stores are lent. A core that holds stores updates its copy from
//! them. A core without stores gets the new values from the core that has changed them, in the same turn as the reply to that change.

use super::Engine;
use crate::execution::outbox::Shipment;
use crate::log::SEQUENCER;
use dht_data::keyspace::common::{Common, Source};
use std::sync::Arc;

impl Engine {
    /// Updates the copy from this core's stores, and returns the old copy if it has changed. It must be called whenever the stores return or may
    /// have changed, before they are used or lent again.
    pub(super) fn copy_common(&mut self, source: Source) -> Option<Common> {
        let changed = self.stores.first().filter(|store| !self.common.is_copy_of(store)).map(Common::of);
        changed.map(|common| self.adopt_common(common, source))
    }

    /// Like [`copy_common`](Self::copy_common), on the one core that also informs the cores without stores of a change.
    pub(super) fn share_common(&mut self, source: Source) {
        if self.copy_common(source).is_some_and(|old| old.differs_for_clients(&self.common)) {
            for core in self.cluster.arrangement().cores_without_stores() {
                self.outbox.ship(core, Shipment::Common(Box::new(self.common.clone()), source));
            }
        }
    }

    /// Must be called after this core has applied logged effects. All holders apply the effects that change the common values.
    pub(super) fn on_effects_applied(&mut self, source: Source) {
        if self.shard.core == SEQUENCER { self.share_common(source) } else { _ = self.copy_common(source) }
    }

    /// Returns the old copy.
    pub(super) fn adopt_common(&mut self, new: Common, source: Source) -> Common {
        let old = core::mem::replace(&mut self.common, new);
        let new = &self.common;
        if let Some(state) = self.role.replicated_mut() {
            let were_outdated = source == Source::Leader || (new.has_shared_users && state.lacks_users());
            self.were_users_outdated |= were_outdated && !Arc::ptr_eq(&old.users, &new.users);
            state.has_shared_users |= new.has_shared_users;
        }
        if !old.has_same_settings(&self.common) {
            self.on_stored_settings_changed();
        }
        if !Arc::ptr_eq(&old.upstream, &self.common.upstream) {
            self.update_refusals();
        }
        if !Arc::ptr_eq(&old.ownership, &self.common.ownership) {
            self.on_ownership_changed(&old.ownership);
        }
        old
    }
}
