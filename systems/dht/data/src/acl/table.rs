//! The table of all users.

use crate::acl::user::{DEFAULT, PasswordHash, User};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of users. It bounds the cost of a change, because every change copies the table.
pub(crate) const USERS_MAX: usize = 10_000;

/// The users by name. The default user always exists.
#[derive(Clone, Debug)]
pub struct UserTable(BTreeMap<Arc<[u8]>, Arc<User>>);

impl Default for UserTable {
    /// The only user is the default user, who has full access without a password.
    fn default() -> Self {
        let mut user = User::unrestricted(DEFAULT);
        user.accepts_any_password = true;
        Self([(DEFAULT.as_bytes().into(), user.into())].into())
    }
}

impl UserTable {
    pub fn get(&self, name: impl AsRef<[u8]>) -> Option<&Arc<User>> {
        self.0.get(name.as_ref())
    }

    pub fn default_user(&self) -> &Arc<User> {
        self.get(DEFAULT).expect("the default user is never removed")
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<User>> {
        self.0.values()
    }

    /// Whether the default user is enabled and needs no password. If so, a new connection is logged in as that user automatically.
    pub fn is_open(&self) -> bool {
        self.default_user().accepts(PasswordHash::default())
    }

    pub fn authenticate(&self, name: &[u8], password: PasswordHash) -> Option<&Arc<User>> {
        self.get(name).filter(|user| user.accepts(password))
    }

    pub(crate) fn insert(&mut self, user: Arc<User>) {
        self.0.insert(user.name.as_bytes().into(), user);
    }

    pub(crate) fn remove(&mut self, name: &str) {
        if name != DEFAULT {
            self.0.remove(name.as_bytes());
        }
    }
}
