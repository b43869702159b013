//! The bytes that a task has written in its current poll. Their buffer then moves to the runtime.

use super::spare;
use machine::blob::BLOB_MIN;
use machine::{Blob, ConnId, Context};

pub(super) enum Output {
    Copied(Vec<u8>),
    /// It is boxed, so that an idle stream pays nothing for this variant. The blob is never empty.
    Owned(Box<Blob>),
}

impl Default for Output {
    fn default() -> Self {
        Self::Copied(Vec::new())
    }
}

impl Output {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::Copied(bytes) if bytes.is_empty())
    }

    /// Returns false for a blob, because further bytes would force a copy of it.
    #[inline]
    pub(super) fn has_room(&self, length_max: usize) -> bool {
        matches!(self, Self::Copied(bytes) if bytes.len() < length_max)
    }

    /// Returns the buffer to which the caller appends `count` bytes.
    #[inline]
    pub(super) fn buffer_for(&mut self, count: usize) -> &mut Vec<u8> {
        match self {
            Self::Copied(bytes) => spare::reserve(bytes, count),
            Self::Owned(blob) => *self = Self::Copied(blob.to_vec()),
        }
        let Self::Copied(bytes) = self else { unreachable!("the blob has been replaced") };
        bytes
    }

    #[inline]
    pub(super) fn write_to(self, id: ConnId, cx: &mut impl Context) {
        let mut bytes = match self {
            Self::Copied(bytes) => bytes,
            Self::Owned(blob) => return cx.write_blob(id, *blob),
        };
        cx.task_sockets().try_write_buffer(id, &mut bytes);
        match bytes.len() {
            0 => {}
            1..BLOB_MIN => cx.write(id, &bytes),
            BLOB_MIN.. => return cx.write_blob(id, bytes.into()),
        }
        spare::give_back(bytes);
    }
}
