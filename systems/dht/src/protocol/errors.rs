//! Errors, in the exact words that clients match on.
//!
//! There are two kinds: what is wrong with a request is a [`RequestError`] of the core that read it; what goes wrong
//! while it is carried out is an [`ExecutionError`], which may come from another core and so is a plain value.

use rkyv::{Archive, Deserialize, Serialize};
use std::borrow::Cow;

/// To a client that has not authenticated.
pub(crate) const NOAUTH: &str = "NOAUTH Authentication required.";
/// To wrong credentials.
pub(crate) const WRONGPASS: &str = "WRONGPASS invalid username-password pair or user is disabled.";
/// To a command whose keys are in different slots, where each slot has its own node.
pub(crate) const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// Why a command failed.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExecutionError {
    /// The value is not a decimal integer of 64 bits.
    NotAnInteger,
    /// The sum does not fit 64 bits.
    Overflow,
    /// The value or the increment is not a decimal number.
    NotAFloat,
    /// The sum is infinite.
    NotFinite,
    /// The expiry that GETEX asks for is out of range.
    InvalidExpiry,
    NoSuchKey,
    /// The memory limit does not allow what would be stored.
    OutOfMemory,
    /// OBJECT FREQ: the frequency of use is not counted.
    NoFrequency,
    /// Too many commands of this core wait for locked keys.
    TooManyWaiting,
    /// The value would exceed `value_max`.
    ValueTooLong,
    /// The values of one reply would exceed `reply_max` together.
    ReplyTooLong,
    DiskFull,
    DiskFailed,
    /// The server has no directory for snapshots.
    NoDataDirectory,
    SnapshotInProgress,
    /// The disk has no space for a snapshot, or its file cannot be created.
    NoSpaceForSnapshot,
    /// All keys were removed again and again while the snapshot was being written.
    SnapshotOutrun,
}

impl ExecutionError {
    /// The text of the error reply; its first word is the code.
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::NotAnInteger => "ERR value is not an integer or out of range",
            Self::Overflow => "ERR increment or decrement would overflow",
            Self::NotAFloat => "ERR value is not a valid float",
            Self::NotFinite => "ERR increment would produce NaN or Infinity",
            Self::InvalidExpiry => "ERR invalid expire time in 'getex' command",
            Self::NoSuchKey => "ERR no such key",
            Self::OutOfMemory => "OOM command not allowed when used memory > 'maxmemory'.",
            Self::NoFrequency => {
                "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
                 switching between policies at runtime LRU and LFU data will take some time to adjust."
            }
            Self::TooManyWaiting => {
                "ERR too many requests wait for keys that are being changed together; try again"
            }
            Self::ValueTooLong => "ERR string exceeds maximum allowed size (proto-max-bulk-len)",
            Self::ReplyTooLong => {
                "ERR the values of this answer are too long together; ask for fewer keys at once"
            }
            Self::DiskFull => {
                "MISCONF the disk is full: writes are refused until there is room; one that waited for the disk may or \
                 may not outlive a restart"
            }
            Self::DiskFailed => {
                "MISCONF the disk failed: writes are refused until a restart; one that waited for the disk may or may \
                 not outlive it"
            }
            Self::NoDataDirectory => "ERR there is nowhere to save to: start the server with --data DIR",
            Self::SnapshotInProgress => "ERR Background save already in progress",
            Self::NoSpaceForSnapshot => {
                "ERR there is no room on the disk for a snapshot, or its file cannot be created: the server's log has the \
                 cause, and the previous snapshot is kept"
            }
            Self::SnapshotOutrun => {
                "ERR no snapshot was made: everything was removed again and again before it was whole; try again"
            }
        }
    }
}

/// Why a request is not carried out at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequestError {
    /// The wrong number of arguments for this command.
    Arity(Cow<'static, str>),
    Syntax,
    /// An argument is not a decimal integer of 64 bits.
    NotAnInteger,
    /// An expiry is out of range, for this command.
    InvalidExpiry(&'static str),
    /// A key is longer than `key_max`, which is this.
    KeyTooLong(usize),
    /// Any other text, its code first.
    Other(Cow<'static, str>),
}

impl RequestError {
    /// The text of the error reply; its first word is the code.
    pub(crate) fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Arity(name) => format!("ERR wrong number of arguments for '{name}' command").into(),
            Self::Syntax => "ERR syntax error".into(),
            Self::NotAnInteger => "ERR value is not an integer or out of range".into(),
            Self::InvalidExpiry(name) => format!("ERR invalid expire time in '{name}' command").into(),
            Self::KeyTooLong(key_max) => format!("ERR key is too long (maximum is {key_max} bytes)").into(),
            Self::Other(text) => Cow::Borrowed(text),
        }
    }
}

impl From<&'static str> for RequestError {
    fn from(text: &'static str) -> Self {
        Self::Other(text.into())
    }
}

impl From<String> for RequestError {
    fn from(text: String) -> Self {
        Self::Other(text.into())
    }
}
