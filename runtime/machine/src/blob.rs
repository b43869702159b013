//! Reference-counted bytes that move between cores without being copied.
//!
//! Once the kernel has received a large value into a dedicated buffer, the value can be stored in a table, passed to
//! another core or sent to a socket without another copy. Small values should be copied instead: below a few KiB, a
//! copy is cheaper than updating a reference count whose cache line is shared between cores.

use core::fmt;
use core::ops::{Deref, Range};
use std::sync::Arc;

/// A value of at least this many bytes is cheaper to share as a blob than to copy.
pub const BLOB_MIN: usize = 16 * 1024;

/// A range of shared, immutable bytes. Cloning increments a reference count and never copies the bytes.
#[derive(Clone)]
pub struct Blob {
    buffer: Arc<Vec<u8>>,
    start: usize,
    end: usize,
}

impl Blob {
    /// Returns a blob for `range` that shares this blob's buffer.
    ///
    /// # Panics
    /// Panics if the range is out of bounds.
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> Self {
        assert!(range.start <= range.end && range.end <= self.len(), "a slice must lie within its blob");
        Self { buffer: self.buffer.clone(), start: self.start + range.start, end: self.start + range.end }
    }

    /// Returns whether another blob shares the buffer, for example in a connection that is still sending it. If so,
    /// dropping this blob frees no memory.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.buffer) > 1
    }

    /// Converts the blob into a vector. The bytes are copied if the buffer is shared or the blob covers only part of
    /// it.
    #[must_use]
    pub fn into_vec(self) -> Vec<u8> {
        if self.start == 0 && self.end == self.buffer.len() {
            Arc::try_unwrap(self.buffer).unwrap_or_else(|shared| shared.to_vec())
        } else {
            self[..].to_vec()
        }
    }
}

impl From<Vec<u8>> for Blob {
    fn from(bytes: Vec<u8>) -> Self {
        let end = bytes.len();
        Self { buffer: Arc::new(bytes), start: 0, end }
    }
}

impl Deref for Blob {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }
}

impl AsRef<[u8]> for Blob {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl PartialEq for Blob {
    fn eq(&self, other: &Self) -> bool {
        self[..] == other[..]
    }
}

impl Eq for Blob {}

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "blob of {} bytes", self.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slice_of_a_slice_shares_the_buffer() {
        let blob = Blob::from(b"hello world".to_vec());
        let world = blob.slice(6..11);
        assert_eq!(&world[..], b"world");
        assert_eq!(&world.slice(1..3)[..], b"or");
        assert_eq!(world.as_ptr(), blob[6..].as_ptr());
    }

    #[test]
    fn into_vec_does_not_copy_an_unshared_buffer() {
        let blob = Blob::from(vec![7; 100]);
        let address = blob.as_ptr();
        let other = blob.clone();
        assert!(blob.is_shared());
        drop(other);
        assert!(!blob.is_shared());
        let bytes = blob.into_vec();
        assert_eq!(bytes.as_ptr(), address);
    }
}
