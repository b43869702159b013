//! The description of a request or a login that was refused.

use crate::acl::user::WORD_MAX;
use crate::protocol::errors::Error;
use rkyv::{Archive, Deserialize, Serialize};

/// The part of a request that the user is not allowed to use. A user can have several sets of permissions (selectors). If they refuse a
/// request for different reasons, the reason that comes last in this enum is reported.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Auth,
    Command,
    Key,
    Channel,
}

impl Reason {
    pub const ALL: [Self; 4] = [Self::Auth, Self::Command, Self::Key, Self::Channel];

    pub fn name(self) -> &'static str {
        ["auth", "command", "key", "channel"][self as usize]
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    pub reason: Reason,
    /// The name of the command, the key or the channel.
    pub object: Vec<u8>,
    pub user: String,
}

impl Denial {
    /// Creates a denial. `object` and `user` come from a client and may have any length, so they are truncated to `WORD_MAX` bytes.
    pub fn new(reason: Reason, object: &[u8], user: &[u8]) -> Self {
        let [object, user] = [object, user].map(|name| &name[..name.len().min(WORD_MAX)]);
        Self { reason, object: object.to_vec(), user: String::from_utf8_lossy(user).into_owned() }
    }

    /// Returns the explanation that ACL DRYRUN gives.
    pub fn explanation(&self) -> Vec<u8> {
        let action = if self.reason == Reason::Command { "run" } else { "access" };
        let start = format!("User {} has no permissions to {action} the '", self.user);
        [start.as_bytes(), &self.object, b"' ", self.reason.name().as_bytes()].concat()
    }

    /// Returns the error for the client, which begins with `prefix`.
    pub fn error(&self, prefix: &str) -> Error {
        match self.reason {
            Reason::Auth | Reason::Command => {
                format!("{prefix} {}", String::from_utf8_lossy(&self.explanation()))
            }
            Reason::Key | Reason::Channel => {
                format!("{prefix} No permissions to access a {}", self.reason.name())
            }
        }
        .into()
    }
}
