//! Updates this core's copy of the values that are the same in every store, such as the users.
//!
//! Requests are checked against the copy, which stays available while the stores are lent. A core that holds stores updates its copy from
//! them. A core without stores gets the new values from the core that has changed them, in the same turn as the reply to that change.

use super::Engine;
use crate::execution::outbox::Shipment;
use crate::execution::ownership::dismiss_clients_of;
use crate::log::SEQUENCER;
use dht_data::acl::table::UserTable;
use dht_data::config::settings::Settings;
use dht_data::keyspace::common::{Common, Source};
use dht_data::keyspace::user_store::UserStore;
use std::sync::Arc;

impl Engine {
    /// Sets the users of the configuration. It must be called before replication is enabled, and before the recovery.
    pub(crate) fn configure_users(&mut self, users: UserTable, has_file: bool) {
        self.common.users = users.into();
        self.data.stores[0].users = UserStore::new(self.common.users.clone(), has_file);
    }

    /// Sets the node's own values, and returns the values in effect.
    pub(crate) fn configure(&mut self, node: Settings) -> Settings {
        self.settings.node = node;
        self.combine_settings();
        self.configure_stores();
        self.settings.has_changed = false;
        self.settings.current().clone()
    }

    fn combine_settings(&mut self) {
        let values = self.settings.combine(&self.common);
        self.data.journal.notifications = values.keyspace_events;
        self.stats.configure(&values.limits);
        self.memory.configure(&values.limits);
    }

    /// Must be called whenever stores have arrived on this core, before they are used or lent again.
    pub(super) fn configure_stores(&mut self) {
        self.copy_common(Source::ThisNode);
        self.settings.pass_to(&mut self.data.stores);
        self.run_instructions();
    }

    /// Updates the copy from this core's stores, and returns the old copy if it has changed. It must be called whenever the stores return or may
    /// have changed, before they are used or lent again.
    fn copy_common(&mut self, source: Source) -> Option<Common> {
        let changed = self.data.stores.first().filter(|store| !self.common.is_copy_of(store)).map(Common::of);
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
        if let Some(state) = self.role.replicated_mut() {
            state.on_common_changed(&old, &self.common, source);
        }
        if !old.has_same_settings(&self.common) {
            self.settings.has_changed = true;
            self.combine_settings();
            self.settings.pass_to(&mut self.data.stores);
        }
        if !Arc::ptr_eq(&old.upstream, &self.common.upstream) {
            self.update_refusals();
        }
        if !Arc::ptr_eq(&old.ownership, &self.common.ownership) {
            let lost = self.common.ownership.absent.without(&old.ownership.absent);
            dismiss_clients_of(&lost, &mut self.data, &mut self.outbox);
            self.update_slot_states();
        }
        old
    }

    pub(super) fn update_refusals(&mut self) {
        self.following.update_refusals(&self.common.upstream, self.shard.core);
        self.apply_role();
    }

    /// Recomputes the states of the slots, and lets waiting clients try again.
    pub(super) fn update_slot_states(&mut self) {
        self.slot_states.update(&self.common.ownership, self.role.topology());
        self.role.replicated_mut().into_iter().for_each(|state| state.has_changed = true);
    }
}
