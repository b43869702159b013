//! The public types for storing values in a table and reading entries from it.

use super::relocation::Relocator;
use super::usage::{Tracking, Usage};
use core::any::Any;
use core::fmt::Debug;
use core::panic::{RefUnwindSafe, UnwindSafe};
use machine::{Blob, WallTime};

/// The average memory overhead of a small entry in bytes, when the table's segments (groups of up to 64 entries) are two thirds full. The
/// overhead consists of 5 bytes for the record header, 5 for the hash byte and offset that lookups use, 5 for the rest of the
/// segment and for the directory, 5 for unused space at the ends of chunks, and 2 for allocator overhead.
pub const ENTRY_OVERHEAD: usize = 22;

/// A value to be stored in a table.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    /// Bytes that the table copies.
    Bytes(&'a [u8]),
    /// A blob that the table stores without copying its bytes. A blob shorter than [`BLOB_MIN`](machine::blob::BLOB_MIN) is copied.
    Blob(Blob),
}

impl Value<'_> {
    /// Returns the bytes of the value.
    #[must_use]
    #[inline]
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

/// A borrowed value in a table. Values of at least [`BLOB_MIN`](machine::blob::BLOB_MIN) bytes are blobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View<'a> {
    /// Plain bytes. To keep them after the borrow of the table ends, copy them.
    Bytes(&'a [u8]),
    /// A blob. To keep it after the borrow of the table ends, clone it, which does not copy its bytes.
    Blob(&'a Blob),
}

impl<'a> View<'a> {
    /// Returns the bytes of the value.
    #[must_use]
    #[inline]
    pub fn as_bytes(self) -> &'a [u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Blob(blob) => blob,
        }
    }
}

/// A value with a structure of its own, such as a large collection. The table owns it and accounts for its memory.
pub trait Object: Any + Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// Returns the object's memory use in bytes. The result may change only within
    /// [`Table::edit_object`](super::Table::edit_object).
    fn bytes(&self) -> usize;

    /// Returns an independent copy.
    fn duplicate(&self) -> Box<dyn Object>;

    /// Returns the typical size of the object's heap blocks, in bytes. Compaction attributes all of the object's memory to the size class
    /// of such blocks. If the result changes, that memory appears to have been freed in the old class, which can start a compaction pass.
    /// The result should therefore change rarely. Like the result of [`bytes`](Self::bytes), it may change only during an edit.
    fn block_bytes(&self) -> usize {
        0
    }

    /// Passes the object's heap blocks to `relocator`, starting at position `from`, which is 0 in the first call. Returns `None` once all
    /// blocks have been passed. If the relocator's work budget runs out first, returns the position at which the next call should continue,
    /// which must be greater than `from`.
    ///
    /// The object may change between calls, so this method must accept any value of `from`. Relocating must not change
    /// the result of [`bytes`](Self::bytes).
    fn relocate(&mut self, from: u64, relocator: &mut Relocator) -> Option<u64> {
        let _ = (from, relocator);
        None
    }
}

/// A borrowed entry of a table.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value. It is empty if the value is an [object](Self::object).
    pub value: View<'a>,
    /// The time at which the entry expires, if any.
    pub expiry: Option<WallTime>,
    /// The wall-clock second of the last lookup or write, modulo 2^32. In an entry returned by random sampling, only the low 24 bits are
    /// meaningful.
    pub used_second: u32,
    pub(super) tag: u8,
    pub(super) object: Option<&'a dyn Object>,
    pub(super) usage: Usage,
    pub(super) track: Tracking,
}

impl<'a> Entry<'a> {
    /// Returns the bytes of the value.
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> &'a [u8] {
        self.value.as_bytes()
    }

    /// Returns the type tag of the value. [`Table::set`](super::Table::set) stores the tag 0.
    #[must_use]
    #[inline]
    pub const fn tag(&self) -> u8 {
        self.tag
    }

    /// Returns the value if it is an object.
    #[must_use]
    #[inline]
    pub const fn object(&self) -> Option<&'a dyn Object> {
        self.object
    }

    /// Returns the seconds since the last lookup or write, modulo 2^24 (194 days). If the table tracks frequency, the result
    /// has a resolution of one minute and wraps after 45 days.
    #[must_use]
    pub fn idle_seconds(&self, now: WallTime) -> u32 {
        self.usage.idle_seconds(self.track, now)
    }

    /// Returns the logarithmic access counter, which reaches its maximum of 255 after about a million uses. Returns
    /// `None` unless the table tracks frequency.
    #[must_use]
    pub fn frequency(&self, now: WallTime) -> Option<u8> {
        match self.track {
            Tracking::Recency | Tracking::WeightedRecency => None,
            Tracking::Frequency => Some(self.usage.count(now)),
        }
    }

    /// Returns the approximate memory use of the entry in bytes.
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
