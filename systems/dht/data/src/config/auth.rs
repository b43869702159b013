//! Users with passwords and full access, as `--auth-file` defines them.
//!
//! The users become ACL users, against which logins are checked. Passwords never appear in logs or in `Debug` output.

use crate::acl::table::UserTable;
use crate::acl::user::{self, DEFAULT, PasswordHash, WORD_MAX};
use core::fmt;
use wire::auth::{self, Credential};

#[derive(Clone, PartialEq, Eq)]
struct User {
    name: Box<str>,
    password: Box<str>,
}

/// All users. Without any, every client may use the service.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Users {
    all: Vec<User>,
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} users", self.all.len())
    }
}

impl Users {
    /// Parses credentials. Each line is either `user:password` or only a password, which then belongs to the default user. Lines that are
    /// empty or begin with `#` are skipped. A password that contains a colon must be preceded by `user:`. A user may have several
    /// passwords, on several lines.
    ///
    /// # Errors
    /// Returns a message if a line is invalid or there is no user.
    pub fn read(text: &str) -> Result<Self, String> {
        let mut users = Self::default();
        for Credential { line, whole, name, secret } in auth::read(text)? {
            let is_ambiguous = name.is_none() && whole.contains(':');
            if name.is_some_and(str::is_empty) || secret.is_empty() || is_ambiguous {
                return Err(format!("line {line} is neither user:password nor a password"));
            }
            users
                .add_password(name.unwrap_or(DEFAULT), secret)
                .map_err(|why| format!("line {line}: {why}"))?;
        }
        Ok(users)
    }

    /// Adds a password for a user, who may have several.
    ///
    /// # Errors
    /// When the name or the password is longer than 1,024 bytes.
    pub fn add_password(&mut self, name: &str, password: &str) -> Result<(), String> {
        if name.len() > WORD_MAX || password.len() > WORD_MAX {
            return Err(format!("a name or password is longer than {WORD_MAX} bytes"));
        }
        self.all.push(User { name: name.into(), password: password.into() });
        Ok(())
    }

    /// Converts the users into ACL users. If passwords are required but the default user has none, that user is disabled.
    pub fn table(&self) -> UserTable {
        let mut table = UserTable::default();
        let mut default = user::User::unrestricted(DEFAULT);
        (default.is_enabled, default.accepts_any_password) = (self.is_open(), self.is_open());
        table.insert(default.into());
        for entry in &self.all {
            let known = table.get(&*entry.name).map(|known| user::User::clone(known));
            let mut user = known.unwrap_or_else(|| user::User::unrestricted(&entry.name));
            user.add_password(PasswordHash::of(entry.password.as_bytes()));
            user.is_enabled = true;
            table.insert(user.into());
        }
        table
    }

    /// Returns `user:password` for the first password. This node uses that line to log in to other nodes, which have the same
    /// `--auth-file`.
    pub(crate) fn first_line(&self) -> Option<Vec<u8>> {
        self.all.first().map(|user| format!("{}:{}", user.name, user.password).into_bytes())
    }

    /// Returns whether every client may use the service without a password.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.all.is_empty()
    }
}

/// Splits a login of the framed text protocol into a user name and a password. The login has the line format of [`Users::read`].
pub fn split_line(line: &[u8]) -> Option<(&str, &str)> {
    let found = auth::read(str::from_utf8(line).ok()?).ok()?;
    Some((found[0].name.unwrap_or(DEFAULT), found[0].secret))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_a_user_with_a_password_or_a_password() {
        let users = Users::read("# allowed users\nsesame\n\nalice:open:wide\nalice:second\n")
            .expect("the file is valid");
        for (name, secret, expected) in [
            ("default", "sesame", true),
            ("alice", "open:wide", true),
            ("alice", "second", true),
            ("alice", "sesame", false),
            ("default", "second", false),
            ("default", "sesam", false),
            ("default", "sesamesesame", false),
            ("default", "", false),
            ("", "sesame", false),
            ("bob", "sesame", false),
        ] {
            let hash = PasswordHash::of(secret.as_bytes());
            assert_eq!(
                users.table().authenticate(name.as_bytes(), hash).is_some(),
                expected,
                "{name} {secret}"
            );
        }
        assert!(!users.is_open() && !users.table().is_open());
        assert_eq!(split_line(b"alice:open:wide"), Some(("alice", "open:wide")));
        assert_eq!(split_line(b"sesame"), Some((DEFAULT, "sesame")));
        assert_eq!(split_line(&users.first_line().expect("a user exists")), Some((DEFAULT, "sesame")));
        assert_eq!([split_line(b""), split_line(b"#")], [None, None]);
        assert_eq!(format!("{users:?}"), "3 users");
    }

    #[test]
    fn a_file_without_users_is_refused() {
        for (text, words) in
            [("", "no token"), ("# a\n", "no token"), ("a\n:b\n", "line 2"), ("a:\n", "line 1")]
        {
            let error = Users::read(text).expect_err(text);
            assert!(error.contains(words), "{text:?}: {error}");
        }
        assert!(Users::default().is_open() && Users::default().table().is_open());
    }
}
