//! Reference-counted bytes that move between cores without being copied.
//!
//! Once the kernel has received a large value into a dedicated buffer, the value can be stored in a table, passed to
//! another core or sent to a socket without another copy. Small values should be copied instead: below a few KiB, a
//! copy is cheaper than updating a reference count whose cache line is shared between cores.

use core::fmt;
use core::ops::{Deref, Range};
use core::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, OnceLock};

/// A value of at least this many bytes is cheaper to share as a blob than to copy.
pub const BLOB_MIN: usize = 16 * 1024;

/// A range of shared, immutable bytes. Cloning increments a reference count and never copies the bytes.
#[derive(Clone)]
pub struct Blob {
    buffer: Arc<Buffer>,
    start: usize,
    end: usize,
}

struct Buffer {
    bytes: Vec<u8>,
    /// Is dropped when no blob needs the bytes any more.
    guard: OnceLock<Box<dyn Send + Sync + UnwindSafe + RefUnwindSafe>>,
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
        if self.start == 0 && self.end == self.buffer.bytes.len() {
            Arc::try_unwrap(self.buffer).map_or_else(|shared| shared.bytes.clone(), |buffer| buffer.bytes)
        } else {
            self[..].to_vec()
        }
    }
}

/// The methods with which the runtime lends its buffers.
#[doc(hidden)]
impl Blob {
    /// Returns the size of the allocation that this blob keeps alive.
    #[must_use]
    pub fn buffer_capacity(&self) -> usize {
        self.buffer.bytes.capacity()
    }

    /// Returns the bytes that dropping this blob would free, unless a guard already accounts for them.
    #[must_use]
    pub fn unguarded_memory(&self) -> usize {
        if self.is_shared() || self.buffer.guard.get().is_some() { 0 } else { self.buffer_capacity() }
    }

    /// Returns a blob for `part`, if that lies within this blob's memory.
    #[must_use]
    pub fn slice_of(&self, part: &[u8]) -> Option<Self> {
        let start = part.as_ptr().addr().checked_sub(self.as_ptr().addr())?;
        (start + part.len() <= self.len()).then(|| self.slice(start..start + part.len()))
    }

    /// Keeps `guard` for as long as any blob refers to these bytes. If the buffer already has a guard, the new one is dropped.
    pub fn attach_guard(&self, guard: impl Send + Sync + UnwindSafe + RefUnwindSafe + 'static) {
        drop(self.buffer.guard.set(Box::new(guard)));
    }

    /// Changes the buffer. The blob then covers all of it.
    ///
    /// # Panics
    /// Panics if the buffer is shared.
    pub fn edit_buffer<R>(&mut self, edit: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        let bytes = &mut Arc::get_mut(&mut self.buffer).expect("a shared buffer must not change").bytes;
        let result = edit(bytes);
        (self.start, self.end) = (0, bytes.len());
        result
    }

    /// Empties the blob. It keeps its allocation, unless another blob still needs that.
    pub fn recycle(&mut self) {
        let Some(buffer) = Arc::get_mut(&mut self.buffer) else { return *self = Vec::new().into() };
        buffer.bytes.clear();
        buffer.guard.take();
        (self.start, self.end) = (0, 0);
    }
}

impl From<Vec<u8>> for Blob {
    fn from(bytes: Vec<u8>) -> Self {
        let end = bytes.len();
        Self { buffer: Arc::new(Buffer { bytes, guard: OnceLock::new() }), start: 0, end }
    }
}

impl Deref for Blob {
    type Target = [u8];
    #[inline]
    fn deref(&self) -> &[u8] {
        &self.buffer.bytes[self.start..self.end]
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
    fn buffer_is_reused_and_its_guard_is_dropped_only_after_its_last_slice() {
        let guard = Arc::new(());
        let mut blob = Blob::from(b"first".to_vec());
        let kept = blob.slice_of(&blob[1..]).unwrap();
        kept.attach_guard(guard.clone());
        blob.recycle();
        blob.edit_buffer(|buffer| buffer.extend(b"second"));
        assert_eq!((&kept[..], blob.slice_of(&kept), Arc::strong_count(&guard)), (&b"irst"[..], None, 2));
        drop(kept);
        let address = blob.as_ptr();
        blob.attach_guard(guard.clone());
        blob.recycle();
        assert_eq!((blob.as_ptr(), Arc::strong_count(&guard)), (address, 1));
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
