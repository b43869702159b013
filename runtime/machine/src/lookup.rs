//! The failure of a lookup of a host name.

use core::fmt;

/// The reason why a host name could not be resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LookupError {
    /// The kind of failure.
    pub kind: LookupFailure,
    /// The resolver's description of the failure.
    pub message: Box<str>,
}

/// The meaning of a failed lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupFailure {
    /// The name has no address.
    Denial,
    /// The resolver has failed, so the name may still exist.
    Outage,
    /// This machine lacked the descriptors or the memory for the lookup.
    Shortage,
}

impl LookupError {
    /// Creates an error of this kind.
    #[must_use]
    pub fn new(kind: LookupFailure, message: impl fmt::Display) -> Self {
        Self { kind, message: message.to_string().into() }
    }
}

impl fmt::Display for LookupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl core::error::Error for LookupError {}
