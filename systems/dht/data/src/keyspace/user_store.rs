//! The users of a store. Every store has the same users, because a command that changes them borrows all stores.
//!
//! A replicated node logs changes to the users, but does not log the users that its configuration defines. The operator can therefore
//! change the password of a configured user by editing the configuration and restarting, unless a command has changed that user.

use crate::acl::selector::RuleContext;
use crate::acl::table::UserTable;
use crate::acl::user::User;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub enum UserChange {
    /// Undoes all earlier changes, so that only the configured users exist.
    Reset,
    /// Removes all users. From then on, the users in the ACL file are ignored. As an exception, a node without an ACL file keeps the users
    /// that its configuration defines. This change must be followed by a `Set` of the default user.
    Clear,
    Set(Arc<User>),
    Remove(Box<str>),
}

#[derive(Clone, Debug, Default)]
pub struct UserStore {
    pub table: Arc<UserTable>,
    configured: Arc<UserTable>,
    /// Whether a `Clear` has been applied since the last `Reset`. If so, the changes in a snapshot must begin with a `Clear`.
    pub(super) is_cleared: bool,
    pub(super) has_file: bool,
    pub is_replicated: bool,
    /// The context in which new ACL rules are parsed. The engine sets this field.
    pub context: RuleContext,
    /// If the last change was an ACL SETUSER from a cluster client, this is a hash of the command's arguments. Such a client sends the
    /// request to every core or node, and the hash is used to recognize and ignore the repeats.
    pub(crate) last_request: Option<u64>,
}

impl UserStore {
    pub fn new(configured: Arc<UserTable>, has_file: bool) -> Self {
        Self { table: configured.clone(), configured, has_file, ..Self::default() }
    }

    pub(super) fn apply(&mut self, change: &UserChange) {
        match change {
            // `is_changed` compares pointers. The table is copied, not shared, so that `is_changed` returns true after a reset.
            UserChange::Reset => {
                (self.table, self.is_cleared) = (UserTable::clone(&self.configured).into(), false)
            }
            // Users that were configured without an ACL file are kept, so that a locked-out operator can configure a new user.
            UserChange::Clear if !self.has_file => {
                (self.table, self.is_cleared) = (self.configured.clone(), true)
            }
            UserChange::Clear => (self.table, self.is_cleared) = (Arc::default(), true),
            UserChange::Set(user) => Arc::make_mut(&mut self.table).insert(user.clone()),
            UserChange::Remove(name) => Arc::make_mut(&mut self.table).remove(name),
        }
    }

    fn is_changed(&self) -> bool {
        !Arc::ptr_eq(&self.table, &self.configured)
    }

    /// Returns the configured users that have been removed or modified by changes in the log.
    pub fn overridden(&self) -> impl Iterator<Item = &Arc<User>> {
        self.configured
            .iter()
            .filter(|user| self.table.get(&*user.name).is_none_or(|current| current.rules() != user.rules()))
    }

    /// Returns the changes for a snapshot. Applying them to any earlier state produces the current users, so a follower can keep enforcing
    /// its old rules until the changes arrive.
    pub fn snapshot(&self) -> Option<Vec<UserChange>> {
        (self.is_replicated && self.is_changed()).then(|| self.stored_changes())
    }

    /// Returns changes that describe all users, including the configured ones. Another shard passes these changes to
    /// [`matching`](Self::matching).
    pub(super) fn describe_all(&self) -> Vec<UserChange> {
        let start = if self.is_cleared { UserChange::Clear } else { UserChange::Reset };
        [start].into_iter().chain(self.table.iter().cloned().map(UserChange::Set)).collect()
    }

    /// Returns a store with exactly the described users. If this node's configuration defines an identical user, the store reuses that
    /// user, so that it is not logged as a change.
    pub(super) fn matching(&self, description: &[UserChange]) -> Self {
        let mut table = UserTable::default();
        for change in description {
            if let UserChange::Set(user) = change {
                let is_same = |own: &&Arc<User>| own.id == user.id && own.rules() == user.rules();
                table.insert(self.configured.get(&*user.name).filter(is_same).unwrap_or(user).clone());
            }
        }
        Self {
            table: table.into(),
            is_cleared: matches!(description, [UserChange::Clear, ..]),
            ..self.clone()
        }
    }

    /// Returns the changes that lead from any state to the current users.
    pub(super) fn stored_changes(&self) -> Vec<UserChange> {
        if self.is_cleared && self.has_file {
            return replacement(self.table.iter().cloned());
        }
        let removed = self.configured.iter().filter(|user| self.table.get(&*user.name).is_none());
        let changed = self
            .table
            .iter()
            .filter(|user| self.configured.get(&*user.name).is_none_or(|old| !Arc::ptr_eq(old, user)));
        let mut changes = match self.is_cleared {
            true => replacement([self.table.default_user().clone()].into_iter()),
            false => vec![UserChange::Reset],
        };
        changes.extend(removed.map(|user| UserChange::Remove(user.name.clone())));
        changes.extend(changed.cloned().map(UserChange::Set));
        changes
    }
}

/// Returns the changes that replace all users. `users` must include the default user.
pub(crate) fn replacement(users: impl Iterator<Item = Arc<User>>) -> Vec<UserChange> {
    [UserChange::Clear].into_iter().chain(users.map(UserChange::Set)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a replicated store whose configuration has these users, without an ACL file.
    fn store(names: &[&str]) -> UserStore {
        let mut configured = UserTable::default();
        names.iter().for_each(|name| configured.insert(User::unrestricted(name).into()));
        UserStore { is_replicated: true, ..UserStore::new(configured.into(), false) }
    }

    #[test]
    fn snapshot_does_not_revive_deleted_or_unconfigured_users() {
        let mut before = store(&["deleted", "unconfigured"]);
        let mut changes =
            replacement(["default", "stored"].into_iter().map(|name| User::unrestricted(name).into()));
        changes.push(UserChange::Remove("deleted".into()));
        changes.iter().for_each(|change| before.apply(change));
        let mut after = store(&["deleted"]);
        before.snapshot().unwrap().iter().for_each(|change| after.apply(change));
        assert_eq!(after.table.iter().map(|user| &*user.name).collect::<Vec<_>>(), ["default", "stored"]);
    }
}
