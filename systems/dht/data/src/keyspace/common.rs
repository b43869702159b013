//! A copy of the values that are the same in every store.

use crate::acl::table::UserTable;
use crate::config::stored_settings::StoredSettings;
use crate::keyspace::ownership::Ownership;
use crate::keyspace::store::Store;
use crate::keyspace::upstream::Upstream;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub struct Common {
    pub users: Arc<UserTable>,
    /// Whether the stores have received the users of the coordinator shard.
    pub has_shared_users: bool,
    pub settings: Option<Arc<StoredSettings>>,
    pub upstream: Arc<Upstream>,
    pub ownership: Arc<Ownership>,
    /// The number of function libraries, and the number of their functions.
    pub libraries: (usize, usize),
}

/// The origin of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    ThisNode,
    /// A follower has applied the change, so its clients may have logged in against outdated users.
    Leader,
}

impl Common {
    pub fn of(store: &Store) -> Self {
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
    pub fn differs_for_clients(&self, other: &Self) -> bool {
        let role = |Self { upstream, .. }: &Self| {
            (
                upstream.primary.clone(),
                upstream.is_set_by_command,
                upstream.is_loading(),
                upstream.awaits_copy(),
            )
        };
        !Arc::ptr_eq(&self.users, &other.users)
            || self.has_shared_users != other.has_shared_users
            || !self.has_same_settings(other)
            || role(self) != role(other)
            || !Arc::ptr_eq(&self.ownership, &other.ownership)
            || self.libraries != other.libraries
    }

    pub fn has_same_settings(&self, other: &Self) -> bool {
        address(self.settings.as_ref()) == address(other.settings.as_ref())
    }

    pub fn is_copy_of(&self, store: &Store) -> bool {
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
