//! Reads a file through a buffer that grows until it holds a whole record.
//!
//! When a parser runs out of bytes, the buffer is doubled and the record is parsed again from its start. Doubling keeps the total
//! work linear in the size of the record.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

/// The least number of bytes that are read at once.
const READ_MIN: u64 = 1024 * 1024;

pub(super) struct Window<'f> {
    file: &'f File,
    /// The offset at which reading ends. Later bytes are ignored.
    end: u64,
    buffer: Vec<u8>,
    /// `start` is the index of the first unread byte in the buffer, and `position` is the offset of that byte in the file.
    start: usize,
    position: u64,
}

impl<'f> Window<'f> {
    pub(super) fn new(file: &'f File, bytes: Range<u64>) -> Self {
        Self { file, end: bytes.end, buffer: Vec::new(), start: 0, position: bytes.start }
    }

    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Returns the number of bytes between the current position and the end.
    pub(super) fn remaining(&self) -> u64 {
        self.end - self.position
    }

    /// Returns the bytes that have been buffered but not consumed yet.
    pub(super) fn unread(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    pub(super) fn consume(&mut self, count: usize) {
        self.start += count;
        self.position += count as u64;
    }

    /// Buffers at least `missing` further bytes. Returns false, and reads nothing, if the file does not have that many.
    pub(super) fn extend(&mut self, missing: u64) -> io::Result<bool> {
        let buffered = self.unread().len();
        let available = self.remaining() - buffered as u64;
        if missing > available {
            return Ok(false);
        }
        let count = (missing.max(buffered as u64) + READ_MIN).min(available) as usize;
        self.buffer.drain(..self.start);
        self.start = 0;
        self.buffer.shrink_to(2 * (buffered + count));
        self.buffer.try_reserve_exact(count)?;
        self.buffer.resize(buffered + count, 0);
        self.file.read_exact_at(&mut self.buffer[buffered..], self.position + buffered as u64).map(|()| true)
    }
}
