//! Error replies. Clients match on their exact text, whose first word is the error code.

use rkyv::{Archive, Deserialize, Serialize};
use std::borrow::Cow;

/// The reason why a command was refused or failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(Cow<'static, str>);

pub type Result<T = ()> = core::result::Result<T, Error>;

pub const NOAUTH: &str = "NOAUTH Authentication required.";
pub const WRONGPASS: &str = "WRONGPASS invalid username-password pair or user is disabled.";

impl Error {
    pub const CROSS_SLOT: Self = Self::new("CROSSSLOT Keys in request don't hash to the same slot");
    pub const NOT_AN_INTEGER: Self = Self::new("ERR value is not an integer or out of range");
    pub(crate) const NOT_A_FLOAT: Self = Self::new("ERR value is not a valid float");
    pub(crate) const NOT_FINITE: Self = Self::new("ERR increment would produce NaN or Infinity");
    pub(crate) const NO_SUCH_KEY: Self = Self::new("ERR no such key");
    pub const OUT_OF_MEMORY: Self = Self::new("OOM command not allowed when used memory > 'maxmemory'.");
    pub(crate) const OVERFLOW: Self = Self::new("ERR increment or decrement would overflow");
    pub const REPLY_TOO_LONG: Self = Self::new("ERR the reply would be too long; ask for fewer keys at once");
    pub const SYNTAX: Self = Self::new("ERR syntax error");
    pub const VALUE_TOO_LONG: Self =
        Self::new("ERR string exceeds maximum allowed size (proto-max-bulk-len)");
    pub(crate) const WRONG_TYPE: Self =
        Self::new("WRONGTYPE Operation against a key holding the wrong kind of value");

    pub const fn new(text: &'static str) -> Self {
        Self(Cow::Borrowed(text))
    }

    pub(crate) fn arity(command: &str) -> Self {
        format!("ERR wrong number of arguments for '{command}' command").into()
    }

    pub fn key_too_long(key_max: usize) -> Self {
        format!("ERR key is too long (maximum is {key_max} bytes)").into()
    }

    pub(crate) fn invalid_expiry(command: &str) -> Self {
        format!("ERR invalid expire time in '{command}' command").into()
    }

    /// Returns the EXECABORT error that gives `self` as the reason for refusing an EXEC.
    pub fn aborts_exec(&self) -> Self {
        let reason = self.text();
        format!(
            "EXECABORT Transaction discarded because of: {}",
            reason.strip_prefix("ERR ").unwrap_or(reason)
        )
        .into()
    }

    pub fn text(&self) -> &str {
        &self.0
    }
}

impl From<&'static str> for Error {
    fn from(text: &'static str) -> Self {
        Self::new(text)
    }
}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

/// The reason why a write or a snapshot cannot be stored.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageError {
    DiskFull,
    DiskFailed,
    NoDataDirectory,
    SnapshotInProgress,
    /// The disk has no space for a snapshot, or the snapshot file cannot be created.
    NoSpaceForSnapshot,
    /// The node is a member of a cluster and is not its leader.
    NotLeader,
    /// The state of replication does not allow a snapshot at the moment.
    SnapshotInterrupted,
}

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        Self::new(match error {
            StorageError::DiskFull => {
                "MISCONF the disk is full: writes are refused until there is room; one that waited for the disk may or \
                 may not outlive a restart"
            }
            StorageError::DiskFailed => {
                "MISCONF the disk failed: writes are refused until a restart; one that waited for the disk may or may \
                 not outlive it"
            }
            StorageError::NoDataDirectory => {
                "ERR there is nowhere to save to: start the server with --data DIR"
            }
            StorageError::NotLeader => {
                "TRYAGAIN this node is no longer the leader, and has not executed the command"
            }
            StorageError::SnapshotInterrupted => {
                "ERR the snapshot was interrupted because this node is catching up or changing its role: try again"
            }
            StorageError::SnapshotInProgress => "ERR Background save already in progress",
            StorageError::NoSpaceForSnapshot => {
                "ERR there is no room on the disk for a snapshot, or its file cannot be created: the server's log has the \
                 cause, and the previous snapshot is kept"
            }
        })
    }
}

/// As in Redis, an error message quotes at most this many bytes of a client's argument.
pub const SHOWN_MAX: usize = 128;

/// Returns the beginning of an argument, for an error message.
pub fn shown(word: &[u8]) -> String {
    shown_up_to(SHOWN_MAX, word)
}

/// Returns at most `length` bytes of an argument. As in Redis, the text ends at the first zero byte.
pub fn shown_up_to(length: usize, word: &[u8]) -> String {
    let text = word[..word.len().min(length)].split(|byte| *byte == 0).next().unwrap_or_default();
    String::from_utf8_lossy(text).into_owned()
}
