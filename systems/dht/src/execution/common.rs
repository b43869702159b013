//! This core's copy of the values that are the same in every store, such as the users.
//!
//! Requests are checked against the copy, which stays available while the stores are lent. A core that holds stores updates its copy from
//! them. A core without stores gets the new values from the core that has changed them, in the same turn as the reply to that change.

use super::Engine;
use crate::acl::table::UserTable;
use crate::config::stored_settings::StoredSettings;
use crate::execution::outbox::Shipment;
use crate::keyspace::ownership::Ownership;
use crate::keyspace::store::Store;
use crate::keyspace::upstream::Upstream;
use crate::log::SEQUENCER;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub(crate) struct Common {
    pub(crate) users: Arc<UserTable>,
    /// Whether the stores have received the users of the coordinator shard.
    has_shared_users: bool,
    pub(crate) settings: Option<Arc<StoredSettings>>,
    pub(super) upstream: Arc<Upstream>,
    pub(super) ownership: Arc<Ownership>,
    /// The number of function libraries, and the number of their functions.
    pub(super) libraries: (usize, usize),
}

/// The origin of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    ThisNode,
    /// A follower has applied the change, so its clients may have logged in against outdated users.
    Leader,
}

impl Common {
    fn of(store: &Store) -> Self {
        Self {
            users: store.users.table.clone(),
            has_shared_users: store.programs.version.changes > 0,
            settings: store.settings.clone(),
            upstream: store.upstream.clone(),
            ownership: store.ownership.clone(),
            libraries: count_libraries(store),
        }
    }

    /// Whether a core without stores could tell the two apart. Such a core ignores the position in a primary's stream, which changes with
    /// every batch.
    fn differs_for_clients(&self, other: &Self) -> bool {
        let role = |Self { upstream, .. }: &Self| {
            (upstream.primary.clone(), upstream.is_set_by_command, upstream.is_loading())
        };
        !Arc::ptr_eq(&self.users, &other.users)
            || self.has_shared_users != other.has_shared_users
            || address(self.settings.as_ref()) != address(other.settings.as_ref())
            || role(self) != role(other)
            || !Arc::ptr_eq(&self.ownership, &other.ownership)
            || self.libraries != other.libraries
    }

    pub(super) fn is_copy_of(&self, store: &Store) -> bool {
        Arc::ptr_eq(&self.users, &store.users.table)
            && self.has_shared_users == (store.programs.version.changes > 0)
            && address(self.settings.as_ref()) == address(store.settings.as_ref())
            && Arc::ptr_eq(&self.upstream, &store.upstream)
            && Arc::ptr_eq(&self.ownership, &store.ownership)
            && self.libraries == count_libraries(store)
    }
}

fn address(settings: Option<&Arc<StoredSettings>>) -> Option<*const StoredSettings> {
    settings.map(Arc::as_ptr)
}

fn count_libraries(Store { programs, .. }: &Store) -> (usize, usize) {
    (programs.libraries.iter().len(), programs.libraries.function_count())
}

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
        if address(old.settings.as_ref()) != address(self.common.settings.as_ref()) {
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
