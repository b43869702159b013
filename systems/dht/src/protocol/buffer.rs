//! A byte buffer that refers to large values instead of copying them.

use machine::{Blob, Piece};

/// Bytes with blobs between them.
#[derive(Debug, Default)]
pub(crate) struct Buffer {
    pub(crate) bytes: Vec<u8>,
    /// Each blob with the number of bytes that precede it.
    blobs: Vec<(usize, Blob)>,
    blob_bytes: usize,
}

/// A position in a [`Buffer`]: the number of bytes and of blobs before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) bytes: usize,
    pub(crate) blobs: usize,
}

impl Buffer {
    /// The length in bytes, including blobs.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.bytes.len() + self.blob_bytes
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.blobs.is_empty()
    }

    #[inline]
    pub(crate) fn end(&self) -> Mark {
        Mark { bytes: self.bytes.len(), blobs: self.blobs.len() }
    }

    #[inline]
    pub(crate) fn push(&mut self, piece: Piece<'_>) {
        match piece {
            Piece::Bytes(bytes) => self.bytes.extend_from_slice(bytes),
            Piece::Blob(blob) => {
                self.blob_bytes += blob.len();
                self.blobs.push((self.bytes.len(), blob));
            }
        }
    }

    pub(crate) fn blob(&self, index: usize) -> &Blob {
        &self.blobs[index].1
    }

    #[inline]
    pub(crate) fn truncate(&mut self, mark: Mark) {
        self.bytes.truncate(mark.bytes);
        if mark.blobs < self.blobs.len() {
            self.blob_bytes -= self.blobs.drain(mark.blobs..).map(|(_, blob)| blob.len()).sum::<usize>();
        }
    }

    /// Moves everything from `start` on to the end of another buffer.
    pub(crate) fn move_tail(&mut self, start: Mark, into: &mut Self) {
        self.pieces(start, self.end(), |piece| into.push(piece));
        self.truncate(start);
    }

    /// Passes everything between two marks to `out`, in order.
    #[inline]
    pub(crate) fn pieces(&self, from: Mark, to: Mark, mut out: impl FnMut(Piece<'_>)) {
        let mut start = from.bytes;
        for (end, blob) in &self.blobs[from.blobs..to.blobs] {
            out(Piece::Bytes(&self.bytes[start..*end]));
            out(Piece::Blob(blob.clone()));
            start = *end;
        }
        out(Piece::Bytes(&self.bytes[start..to.bytes]));
    }
}
