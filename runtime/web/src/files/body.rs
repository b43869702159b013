//! Reads a body from a file, a piece at a time and without waiting for the disk.

use super::opening::Identity;
use super::recent_reads::{BLOCK_BYTES, RecentReads};
use machine::Instant;
use rustix::fs::fcntl_get_seals;
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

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

/// The way to find out whether a read would wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probe {
    /// Reading with `RWF_NOWAIT`. A local file uses this until its file system refuses the flag.
    NoWait,
    /// The file is on tmpfs. Like the process's own memory, it waits only for swap.
    InMemory,
    RecentReads,
    /// Any read may wait, as on NFS and FUSE.
    Remote,
}

/// The rest of a body.
#[derive(Clone, Debug)]
pub struct FileBody {
    pub(super) file: Arc<File>,
    pub(super) identity: Identity,
    probe: Probe,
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
pub struct BlockingRead {
    file: Arc<File>,
    range: Range<u64>,
    /// A larger range to load, so that the following pieces and requests need no thread.
    ahead: Option<(RecentReads, Range<u64>)>,
}

impl BlockingRead {
    /// Reads the piece.
    ///
    /// # Errors
    /// Fails if the disk fails, or if the file has become shorter.
    pub fn run(self) -> io::Result<Vec<u8>> {
        let Self { file, range, ahead } = self;
        let mut bytes = vec![0; (range.end - range.start) as usize];
        file.read_exact_at(&mut bytes, range.start)?;
        if let Some((recent, ahead)) = ahead {
            // After an error, the next piece is read on the thread pool too.
            let _ = recent.load(&file, &ahead, &range);
        }
        Ok(bytes)
    }
}

impl FileBody {
    pub(super) fn new(file: Arc<File>, identity: Identity, is_local: bool, mut parts: Vec<Part>) -> Self {
        parts.retain(|part| part.len() > 0);
        let probe = if is_local { Probe::NoWait } else { Probe::Remote };
        Self { file, identity, probe, parts: parts.into() }
    }

    /// Creates a body that consists of the first `length` bytes of a file that this process has just written, followed by `tail`.
    #[must_use]
    pub fn with_tail(file: Arc<File>, length: u64, tail: Vec<u8>) -> Self {
        // `fstat` could block, so each body counts as a new file. No real file has device 0.
        static BODIES: AtomicU64 = AtomicU64::new(0);
        let identity = Identity { inode: BODIES.fetch_add(1, Relaxed), size: length, ..Identity::default() };
        Self::new(file, identity, true, vec![Part::File(0..length), Part::Text(tail)])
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
    pub fn take(&mut self, can_send_file: bool, now: Instant) -> Option<Next> {
        let rest = match self.parts.pop_front()? {
            Part::Text(bytes) => return Some(Next::Bytes(bytes)),
            Part::File(range) => range,
        };
        let first = |bytes: u64| rest.start..rest.end.min(rest.start + bytes);
        let (end, next) = if can_send_file
            && rest.end - rest.start >= SEND_BYTES_MIN
            && self.is_cached(first(SEND_BYTES), now)
        {
            (first(SEND_BYTES).end, Next::Cached(self.file.clone(), first(SEND_BYTES)))
        } else {
            let range = first(READ_BYTES);
            let mut bytes = vec![0; (range.end - range.start) as usize];
            if self.read_cached(&mut bytes, range.start, now) {
                (range.end, Next::Bytes(bytes))
            } else {
                let ahead = first(READ_BYTES + if can_send_file { SEND_BYTES } else { BLOCK_BYTES });
                let ahead =
                    (self.probe == Probe::RecentReads).then(|| (RecentReads::of(self.identity, now), ahead));
                (range.end, Next::Blocked(BlockingRead { file: self.file.clone(), range, ahead }))
            }
        };
        if end < rest.end {
            self.parts.push_front(Part::File(end..rest.end));
        }
        Some(next)
    }

    fn is_cached(&mut self, range: Range<u64>, now: Instant) -> bool {
        range.clone().rev().step_by(PROBE_DISTANCE).all(|offset| self.read_without_waiting(&mut [0], offset))
            // The read fails if the file has become shorter.
            || (self.is_known_cached(&range, now) && self.file.read_exact_at(&mut [0], range.end - 1).is_ok())
    }

    pub(super) fn is_local(&self) -> bool {
        self.probe != Probe::Remote
    }

    pub(super) fn read_cached(&mut self, into: &mut [u8], offset: u64, now: Instant) -> bool {
        self.read_without_waiting(into, offset)
            || (self.is_known_cached(&(offset..offset + into.len() as u64), now)
                && self.file.read_exact_at(into, offset).is_ok())
    }

    fn read_without_waiting(&mut self, into: &mut [u8], offset: u64) -> bool {
        if self.probe != Probe::NoWait {
            return false;
        }
        let read = preadv2(&self.file, &mut [IoSliceMut::new(into)], offset, ReadWriteFlags::NOWAIT);
        if matches!(read, Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM)) {
            // Only files in memory have seals. Unlike `fstatfs`, this call never blocks.
            self.probe =
                if fcntl_get_seals(&self.file).is_ok() { Probe::InMemory } else { Probe::RecentReads };
        }
        read == Ok(into.len())
    }

    fn is_known_cached(&self, range: &Range<u64>, now: Instant) -> bool {
        match self.probe {
            Probe::InMemory => true,
            Probe::RecentReads => RecentReads::of(self.identity, now).contains(range),
            Probe::NoWait | Probe::Remote => false,
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::fs::{MemfdFlags, memfd_create};

    const SIZE: u64 = 3 << 20;

    fn body() -> FileBody {
        let file = File::from(memfd_create("body", MemfdFlags::CLOEXEC).unwrap());
        file.write_all_at(&vec![7; SIZE as usize], 0).unwrap();
        FileBody::with_tail(file.into(), SIZE, Vec::new())
    }

    /// Takes all pieces of a copy of the body, and counts those that need the thread pool.
    fn blocking_reads(body: &FileBody, can_send_file: bool, second: u64) -> usize {
        let mut body = body.clone();
        let mut count = 0;
        while let Some(next) = body.take(can_send_file, Instant::from_nanos(second * 1_000_000_000)) {
            if let Next::Blocked(read) = next {
                read.run().unwrap();
                count += 1;
            }
        }
        count
    }

    #[test]
    fn a_file_in_memory_needs_no_thread() {
        assert_eq!([true, false].map(|can_send_file| blocking_reads(&body(), can_send_file, 0)), [0, 0]);
    }

    #[test]
    fn without_nowait_only_recently_read_blocks_count_as_cached() {
        let mut whole = FileBody { probe: Probe::RecentReads, ..body() };
        assert_eq!([0, 0, 1].map(|second| blocking_reads(&whole, true, second)), [2, 0, 2]);
        assert_eq!(blocking_reads(&whole, false, 1), 0);
        whole.identity.changed_nanos += 1;
        let part = |range| FileBody { parts: [Part::File(range)].into(), ..whole.clone() };
        let ranges = [5..10, 0..BLOCK_BYTES, BLOCK_BYTES - 1..BLOCK_BYTES + 1];
        assert_eq!(ranges.map(|range| blocking_reads(&part(range), true, 1)), [1, 0, 1]);
    }

    #[test]
    fn a_truncated_file_in_memory_gives_an_error() {
        let mut body = body();
        body.file.set_len(1).unwrap();
        let Some(Next::Blocked(read)) = body.take(true, Instant::ZERO) else { panic!("the piece is gone") };
        assert!(read.run().is_err());
    }
}
