//! Reads a body from a file, a piece at a time and without waiting for the disk.

use rustix::io::{ReadWriteFlags, preadv2};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

/// The size of a piece that is read into memory.
const READ_BYTES: u64 = 64 * 1024;
/// The size of a piece that the kernel sends from the page cache.
const SEND_BYTES: u64 = 2 << 20;
/// A shorter piece is read into memory, so that it is sent together with the head.
const SEND_BYTES_MIN: u64 = 16 * 1024;
/// A piece counts as cached if its last byte is, and the bytes at each multiple of this distance before that. Only a file's owner may ask the
/// kernel for an exact answer.
const PROBE_DISTANCE: usize = 256 * 1024;

#[derive(Clone, Debug)]
pub(super) enum Part {
    Text(Vec<u8>),
    File(Range<u64>),
}

/// The rest of a body.
#[derive(Clone, Debug)]
pub struct FileBody {
    file: Arc<File>,
    /// Whether the file system reports that a read would wait.
    is_local: bool,
    parts: VecDeque<Part>,
}

/// The next piece of a body.
#[derive(Debug)]
pub enum Next {
    /// The bytes of the piece.
    Bytes(Vec<u8>),
    /// A range that is in the page cache.
    Cached(Arc<File>, Range<u64>),
    /// The piece is not cached. Run the read on the thread pool, and send its result before you ask for another piece.
    Blocked(BlockingRead),
}

/// A read that may wait for the disk.
#[derive(Debug)]
pub struct BlockingRead(Arc<File>, Range<u64>);

impl BlockingRead {
    /// Reads the piece.
    ///
    /// # Errors
    /// Fails if the disk fails, or if the file has become shorter.
    pub fn run(self) -> io::Result<Vec<u8>> {
        let Self(file, range) = self;
        let mut bytes = vec![0; (range.end - range.start) as usize];
        file.read_exact_at(&mut bytes, range.start).map(|()| bytes)
    }
}

impl FileBody {
    pub(super) fn new(file: Arc<File>, is_local: bool, mut parts: Vec<Part>) -> Self {
        parts.retain(|part| part.len() > 0);
        Self { file, is_local, parts: parts.into() }
    }

    /// Creates a body that consists of the first `length` bytes of a file that this process has just written, followed by `tail`.
    #[must_use]
    pub fn with_tail(file: Arc<File>, length: u64, tail: Vec<u8>) -> Self {
        Self::new(file, true, vec![Part::File(0..length), Part::Text(tail)])
    }

    /// Returns the number of bytes that are left.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.parts.iter().map(Part::len).sum()
    }

    /// Returns whether all pieces have been taken.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Takes the next piece. It is [`Next::Cached`] only if `can_send_file` is true.
    pub fn take(&mut self, can_send_file: bool) -> Option<Next> {
        let rest = match self.parts.pop_front()? {
            Part::Text(bytes) => return Some(Next::Bytes(bytes)),
            Part::File(range) => range,
        };
        let first = |bytes: u64| rest.start..rest.end.min(rest.start + bytes);
        let (end, next) = if can_send_file
            && rest.end - rest.start >= SEND_BYTES_MIN
            && self.is_cached(first(SEND_BYTES))
        {
            (first(SEND_BYTES).end, Next::Cached(self.file.clone(), first(SEND_BYTES)))
        } else {
            let range = first(READ_BYTES);
            let mut bytes = vec![0; (range.end - range.start) as usize];
            match self.read_cached(&mut bytes, range.start) {
                true => (range.end, Next::Bytes(bytes)),
                false => (range.end, Next::Blocked(BlockingRead(self.file.clone(), range))),
            }
        };
        if end < rest.end {
            self.parts.push_front(Part::File(end..rest.end));
        }
        Some(next)
    }

    fn is_cached(&self, range: Range<u64>) -> bool {
        range.rev().step_by(PROBE_DISTANCE).all(|offset| self.read_cached(&mut [0], offset))
    }

    fn read_cached(&self, into: &mut [u8], offset: u64) -> bool {
        let length = into.len();
        self.is_local
            && preadv2(&self.file, &mut [IoSliceMut::new(into)], offset, ReadWriteFlags::NOWAIT) == Ok(length)
    }
}

impl Part {
    fn len(&self) -> u64 {
        match self {
            Self::Text(bytes) => bytes.len() as u64,
            Self::File(range) => range.end - range.start,
        }
    }
}
