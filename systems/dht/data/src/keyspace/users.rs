//! Changes the [ACL users](super::user_store) of all stores. Only a replicated node logs the changes. A standalone node keeps its users in
//! its ACL file, as Redis does.

use super::Keyspace;
use crate::keyspace::effect::{Effect, users};
use crate::keyspace::user_store::{UserChange, UserStore, replacement};

impl Keyspace<'_> {
    pub(crate) fn users(&self) -> &UserStore {
        &self.stores[0].users
    }

    /// Applies changes atomically, and sets [`UserStore::last_request`]. The keyspace must have the stores of all cores.
    pub(crate) fn change_users(&mut self, mut changes: Vec<UserChange>, request: Option<u64>) {
        let mut store = self.users().clone();
        if store.is_replicated {
            // ACL SAVE updates the ACL file of only one node, so the files of the other nodes become stale. The first change therefore logs
            // all users, so that a stale file cannot bring back a deleted user.
            if store.has_file && !store.is_cleared {
                changes.splice(..0, replacement(store.table.iter().cloned()));
            }
            self.journal.record_for_all(1, &Effect::ChangeUsers(&users::encode(&changes)));
        }
        changes.iter().for_each(|change| store.apply(change));
        store.last_request = request;
        self.stores.iter_mut().for_each(|other| other.users = store.clone());
    }
}
