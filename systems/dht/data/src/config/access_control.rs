//! The configuration of access control lists.

use crate::acl::table::UserTable;
use crate::acl::user::PasswordHash;
use crate::config::auth::Users;
use machine::Instant;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// A node's initial users, plus the file access and the source of random bytes that the ACL commands need.
#[derive(Clone, Debug)]
pub struct AccessControl {
    /// The users with their permissions.
    pub users: UserTable,
    /// The line `user:password` with which this node logs in to the other static nodes.
    pub node_login: Option<Vec<u8>>,
    /// The file of ACL LOAD and ACL SAVE. Without it, those commands fail.
    pub file: Option<AclFile>,
    /// Returns cryptographically secure random bytes, or `None` if they are unavailable. ACL GENPASS fails if the function returns `None`.
    /// The default function always returns `None`.
    pub random: fn() -> Option<[u8; 512]>,
}

impl Default for AccessControl {
    /// Requires no authentication.
    fn default() -> Self {
        Self::new(&Users::default())
    }
}

impl AccessControl {
    /// Starts with the given users, who have full access.
    #[must_use]
    pub fn new(users: &Users) -> Self {
        Self { users: users.table(), node_login: users.first_line(), file: None, random: || None }
    }

    /// Returns whether clients are logged in as the default user without a password.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.users.is_open()
    }

    /// Returns whether any user is enabled and either has a password or accepts every password.
    #[must_use]
    pub fn allows_any_login(&self) -> bool {
        self.users
            .iter()
            .any(|user| user.is_enabled && (user.accepts_any_password || !user.passwords.is_empty()))
    }

    /// Returns whether the user `name` is enabled and accepts `password`.
    #[must_use]
    pub fn accepts(&self, name: &[u8], password: &[u8]) -> bool {
        self.users.authenticate(name, PasswordHash::of(password)).is_some()
    }
}

/// An ACL file, with the functions that access it.
#[derive(Clone, Debug)]
pub struct AclFile {
    /// The path that CONFIG GET reports.
    pub path: PathBuf,
    /// Reads the file for ACL LOAD.
    pub read: fn(&Path) -> Result<String, String>,
    write: fn(&Path, &str) -> Result<(), String>,
    /// ACL SAVE copies the users and then writes the copy to the file. This is the `copied_at` of the copy that was written last. Only the
    /// threads for blocking work take this lock, so a core never waits for it.
    saved_at: Arc<Mutex<Instant>>,
}

impl AclFile {
    /// `read` and `write` run on the runtime's threads for blocking work, possibly at the same time. Their errors are sent to the client.
    #[must_use]
    pub fn new(
        path: PathBuf,
        read: fn(&Path) -> Result<String, String>,
        write: fn(&Path, &str) -> Result<(), String>,
    ) -> Self {
        Self { path, read, write, saved_at: Arc::default() }
    }

    /// Writes the users that were copied at `copied_at`, unless a concurrent ACL SAVE has already written a newer copy.
    pub fn save(&self, copied_at: Instant, text: &str) -> Result<(), String> {
        let mut saved_at = self.saved_at.lock().unwrap_or_else(PoisonError::into_inner);
        if copied_at >= *saved_at {
            (self.write)(&self.path, text)?;
            *saved_at = copied_at;
        }
        Ok(())
    }
}
