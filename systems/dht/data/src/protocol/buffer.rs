//! A byte buffer that refers to large values instead of copying them.

use crate::protocol::continuation::Continuation;
use machine::{Blob, Piece};

/// A sequence of bytes interleaved with blobs. The bytes are copied into the buffer, and the blobs are held by reference.
#[derive(Debug, Default)]
pub struct Buffer {
    pub bytes: Vec<u8>,
    /// Each blob with the number of bytes that precede it.
    blobs: Vec<(usize, Blob)>,
    blob_bytes: usize,
    /// The unwritten parts of long replies. Each has the index of the marker blob that holds its place (see `Marked`), and the vector is
    /// sorted by that index.
    continuations: Vec<(usize, Continuation)>,
    /// The sum of the [charges](Continuation::charge) of all continuations. A charge is the number of bytes that a continuation counts
    /// towards the limits on unread replies.
    charges: usize,
}

/// A continuation that has been copied out of a `Buffer`, together with its marker. The marker is a one-byte blob that is queued in place
/// of the continuation, because reply queues can hold only bytes and blobs.
#[derive(Debug)]
pub struct Marked {
    marker: Blob,
    pub continuation: Continuation,
}

impl Marked {
    pub fn may_be_marker(blob: &Blob) -> bool {
        blob.len() == 1
    }

    pub fn is_marked_by(&self, blob: &Blob) -> bool {
        self.marker.as_ptr() == blob.as_ptr()
    }
}

/// A position in a [`Buffer`]: the number of bytes and of blobs before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    pub bytes: usize,
    pub blobs: usize,
}

impl Buffer {
    /// The length in bytes, including blobs.
    #[inline]
    pub fn len(&self) -> usize {
        self.bytes.len() + self.blob_bytes
    }

    /// The length in bytes, plus the charges of the continuations, which account for the unwritten parts of replies.
    #[inline]
    pub fn charged_len(&self) -> usize {
        self.len() + self.charges
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.blobs.is_empty()
    }

    #[inline]
    pub fn end(&self) -> Mark {
        Mark { bytes: self.bytes.len(), blobs: self.blobs.len() }
    }

    #[inline]
    pub fn push(&mut self, piece: Piece<'_>) {
        match piece {
            Piece::Bytes(bytes) => self.bytes.extend_from_slice(bytes),
            Piece::Blob(blob) => {
                self.blob_bytes += blob.len();
                self.blobs.push((self.bytes.len(), blob));
            }
        }
    }

    pub(super) fn push_continuation(&mut self, continuation: Continuation) {
        self.charges += continuation.charge();
        self.continuations.push((self.blobs.len(), continuation));
        // The marker is recognized by its address, so it needs an allocation of its own.
        self.push(Piece::Blob(vec![0].into()));
    }

    /// Returns copies of the continuations between two marks. A caller that sends the [`pieces`](Self::pieces) to a client needs the
    /// continuations too, because the pieces contain only their markers.
    #[inline]
    pub fn continuations(&self, from: Mark, to: Mark) -> impl Iterator<Item = Marked> {
        self.continuations_between(from, to).iter().map(|(index, continuation)| Marked {
            marker: self.blob(*index).clone(),
            continuation: continuation.duplicate(),
        })
    }

    #[inline]
    fn continuations_between(&self, from: Mark, to: Mark) -> &[(usize, Continuation)] {
        if self.continuations.is_empty() {
            return &[];
        }
        let [start, end] =
            [from, to].map(|mark| self.continuations.partition_point(|(index, _)| *index < mark.blobs));
        &self.continuations[start..end]
    }

    pub(crate) fn blob(&self, index: usize) -> &Blob {
        &self.blobs[index].1
    }

    #[inline]
    pub fn truncate(&mut self, mark: Mark) {
        self.bytes.truncate(mark.bytes);
        if mark.blobs < self.blobs.len() {
            self.blob_bytes -= self.blobs.drain(mark.blobs..).map(|(_, blob)| blob.len()).sum::<usize>();
            while let Some((_, continuation)) = self.continuations.pop_if(|(index, _)| *index >= mark.blobs) {
                self.charges -= continuation.charge();
            }
        }
    }

    /// Removes everything after the mark `start`, and appends it to another buffer.
    pub fn move_tail(&mut self, start: Mark, into: &mut Self) {
        self.copy(start, self.end(), into);
        self.truncate(start);
    }

    /// Appends everything between two marks to another buffer.
    pub fn copy(&self, from: Mark, to: Mark, into: &mut Self) {
        for (index, continuation) in self.continuations_between(from, to) {
            into.charges += continuation.charge();
            into.continuations.push((into.blobs.len() + index - from.blobs, continuation.duplicate()));
        }
        self.pieces(from, to, |piece| into.push(piece));
    }

    /// Copies all blobs into `bytes`, and runs all continuations to their end, so that `bytes` holds the complete replies.
    #[inline]
    pub fn make_contiguous(&mut self) {
        if self.blobs.is_empty() {
            return;
        }
        let Self { bytes, blobs, mut continuations, .. } = core::mem::take(self);
        let mut continuations = continuations.iter_mut().peekable();
        let mut start = 0;
        for (index, (end, blob)) in blobs.iter().enumerate() {
            self.bytes.extend_from_slice(&bytes[core::mem::replace(&mut start, *end)..*end]);
            match continuations.next_if(|(marker, _)| *marker == index) {
                Some((_, continuation)) => continuation.write_all(&mut self.bytes),
                None => self.bytes.extend_from_slice(blob),
            }
        }
        self.bytes.extend_from_slice(&bytes[start..]);
    }

    /// Passes everything between two marks to `out`, in order.
    #[inline]
    pub fn pieces(&self, from: Mark, to: Mark, mut out: impl FnMut(Piece<'_>)) {
        let mut start = from.bytes;
        for (end, blob) in &self.blobs[from.blobs..to.blobs] {
            out(Piece::Bytes(&self.bytes[start..*end]));
            out(Piece::Blob(blob.clone()));
            start = *end;
        }
        out(Piece::Bytes(&self.bytes[start..to.bytes]));
    }
}
