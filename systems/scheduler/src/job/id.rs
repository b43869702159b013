//! Job IDs. An ID is a hash of the job's idempotency key, so submitting the same job twice creates only one job.

use core::fmt;
use rkyv::{Archive, Deserialize, Serialize};

/// Identifies a job. It is displayed as 16 hexadecimal digits.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct JobId(pub u64);

impl JobId {
    /// Returns the ID of the job with this idempotency key.
    #[must_use]
    pub fn from_key(key: &str) -> Self {
        Self(state::hash::hash64(key.as_bytes(), 0))
    }

    /// Parses an ID in the format that [`fmt::Display`] writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_hex = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hex.then(|| u64::from_str_radix(text, 16).ok()).flatten().map(Self)
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_sixteen_digits() {
        let id = JobId::from_key("key");
        assert_eq!(JobId::parse(&id.to_string()), Some(id));
        for wrong in ["", "1", "+23456789abcdef0", "0123456789abcdefg", "0123456789abcdeg"] {
            assert_eq!(JobId::parse(wrong), None, "{wrong}");
        }
    }
}
