//! An entry as it is seen from outside: a key, a value on its way in or as it lies, and what else is known.

use super::relocation::Relocator;
use super::usage::{Track, Usage};
use core::any::Any;
use core::fmt::Debug;
use core::panic::{RefUnwindSafe, UnwindSafe};
use machine::{Blob, WallTime};

/// What a small entry costs beside its key and value, in bytes, on average over segments that are two thirds full:
/// what stands before them in its record (5), its tag and offset (5), its part of the rest of its segment and of the
/// slot's table (5), of ends of chunks (5), and of what the allocator keeps to itself (2).
pub const ENTRY_OVERHEAD: usize = 22;

/// A value on its way into the table.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    /// To be copied.
    Bytes(&'a [u8]),
    /// To be shared; copied after all when it is shorter than [`BLOB_MIN`](machine::blob::BLOB_MIN).
    Blob(Blob),
}

impl Value<'_> {
    /// Its bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Blob(blob) => blob,
        }
    }
}

impl<'a> From<&'a [u8]> for Value<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self::Bytes(bytes)
    }
}

impl From<Blob> for Value<'_> {
    fn from(blob: Blob) -> Self {
        Self::Blob(blob)
    }
}

/// A value as it lies in the table: a blob from [`BLOB_MIN`](machine::blob::BLOB_MIN) bytes on, else bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View<'a> {
    /// Copied when it is to leave the table.
    Bytes(&'a [u8]),
    /// Cloned when it is to leave the table.
    Blob(&'a Blob),
}

impl<'a> View<'a> {
    /// Its bytes.
    #[must_use]
    pub fn as_bytes(self) -> &'a [u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Blob(blob) => blob,
        }
    }

    /// The same, to be put into a table.
    #[must_use]
    pub fn to_value(self) -> Value<'a> {
        match self {
            Self::Bytes(bytes) => Value::Bytes(bytes),
            Self::Blob(blob) => Value::Blob(blob.clone()),
        }
    }
}

/// A value with a structure of its own, such as a large collection. The table owns it and accounts for its memory.
pub trait Object: Any + Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// The memory that it uses, in bytes. The result may change only within [`Table::edit_object`](super::Table::edit_object).
    fn bytes(&self) -> usize;

    /// Returns an independent copy.
    fn duplicate(&self) -> Box<dyn Object>;

    /// The typical size of its heap blocks, in bytes. Compaction counts the whole object in that size class, so a
    /// new result can start a pass and should be rare. It may change only when that of [`bytes`](Self::bytes) may.
    fn block_bytes(&self) -> usize {
        0
    }

    /// Passes its heap blocks to `relocator`, beginning at the position `from`, which is 0 at first. If the relocator
    /// is exhausted before the end, it returns a later position at which to continue.
    ///
    /// The object may change between calls, so every position must be accepted. [`bytes`](Self::bytes) must not change.
    fn relocate(&mut self, from: u64, relocator: &mut Relocator) -> Option<u64> {
        let _ = (from, relocator);
        None
    }
}

/// An entry as it is shown.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// Its key.
    pub key: &'a [u8],
    /// Its value. It is empty if the value is an [object](Self::object).
    pub value: View<'a>,
    /// From when on it is gone; none when it stays.
    pub expiry: Option<WallTime>,
    /// When it was last looked up or set, in whole seconds of the wall clock modulo 2^32; modulo 2^24 in a sample.
    pub used_second: u32,
    pub(super) tag: u8,
    pub(super) object: Option<&'a dyn Object>,
    pub(super) usage: Usage,
    pub(super) track: Track,
}

impl<'a> Entry<'a> {
    /// The bytes of its value.
    #[must_use]
    pub fn as_bytes(&self) -> &'a [u8] {
        self.value.as_bytes()
    }

    /// The type tag of its value. [`Table::set`](super::Table::set) stores the tag 0.
    #[must_use]
    #[inline]
    pub const fn tag(&self) -> u8 {
        self.tag
    }

    /// Its value, if that is an object.
    #[must_use]
    #[inline]
    pub const fn object(&self) -> Option<&'a dyn Object> {
        self.object
    }

    /// Seconds since it was last looked up or set, modulo 194 days. In whole minutes modulo 45 days, while the
    /// table tracks frequency.
    #[must_use]
    pub fn idle_seconds(&self, now: WallTime) -> u32 {
        self.usage.idle_seconds(self.track, now)
    }

    /// About how often it was used, on a scale to 255 that some million uses reach; none unless the table tracks
    /// frequency.
    #[must_use]
    pub fn frequency(&self, now: WallTime) -> Option<u8> {
        match self.track {
            Track::Recency => None,
            Track::Frequency => Some(self.usage.count(now)),
        }
    }

    /// About what it costs in memory, in bytes.
    #[must_use]
    pub fn cost(&self) -> usize {
        let expiry = if self.expiry.is_some() { size_of::<WallTime>() } else { 0 };
        self.key.len()
            + self.value.as_bytes().len()
            + self.object.map_or(0, Object::bytes)
            + expiry
            + ENTRY_OVERHEAD
    }
}
