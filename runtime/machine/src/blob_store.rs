//! The blob store, which keeps each large value in its own file on disk, and reads the value on demand. The log cannot
//! serve this purpose, because the runtime reads the log only at startup.

use crate::blob::Blob;
use core::fmt;

/// The name of a stored blob, such as the SHA-256 of its bytes. All cores of a node share one namespace.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlobKey(pub [u8; 32]);

impl BlobKey {
    /// Parses a key from 64 hexadecimal digits.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut key = [0; 32];
        if text.len() != 64 || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return None;
        }
        for (at, byte) in key.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&text[2 * at..2 * at + 2], 16).ok()?;
        }
        Some(Self(key))
    }
}

impl fmt::Display for BlobKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A request to the blob store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobRequest {
    /// Stores a blob, replacing any blob with the same key. The write is atomic, even if the power fails.
    Store(BlobKey, Blob),
    /// Reads a blob into memory.
    Load(BlobKey),
    /// Removes a blob. No event follows, and the blob may reappear after a power cut.
    Remove(BlobKey),
    /// Lists all keys.
    List,
}

/// The result of a [`BlobRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobEvent {
    /// The result of `Store`. `Ok` means that the blob is durable.
    Stored(BlobKey, Result<(), BlobError>),
    /// The result of `Load`: the bytes of the blob, or an error.
    Loaded(BlobKey, Result<Blob, BlobError>),
    /// The result of `List`: all keys in sorted order, or an error.
    Listed(Result<Vec<BlobKey>, BlobError>),
}

/// The reason why a blob store request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobError {
    /// No blob has this key.
    Missing,
    /// The blob's file is corrupt.
    Damaged,
    /// An operating system error, such as a full disk. A retry may succeed.
    Io(Box<str>),
}

impl fmt::Display for BlobError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "its file is missing",
            Self::Damaged => "its file is damaged",
            Self::Io(why) => why,
        })
    }
}

impl core::error::Error for BlobError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_round_trips_through_text() {
        let key = BlobKey([0xa7; 32]);
        assert_eq!(BlobKey::parse(&key.to_string()), Some(key));
        for wrong in ["", "a7", &"g".repeat(64), &"+1".repeat(32), &"ä".repeat(32)] {
            assert_eq!(BlobKey::parse(wrong), None, "{wrong}");
        }
    }
}
