//! Requests for files, on which the library builds the files of tasks.
//!
//! Every request has exactly one reply. Requests that are in flight together take effect in any order. The caller bounds their number
//! and size, and uses a file only after it has been opened and before it closes it.

mod aligned_blocks;
pub mod custom_flags;

pub use aligned_blocks::{AlignedBlocks, BLOCK};

use crate::blob::Blob;
use core::fmt::Debug;
use core::ops::Range;
use custom_flags::{O_CREAT, O_TRUNC};
use std::ffi::OsString;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

/// Identifies an open file within a core. The caller chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileId(pub u64);

/// The options of `std::fs::OpenOptions`.
#[derive(Clone, Copy, Debug, Default)]
pub struct OpenFlags {
    pub read: bool,
    pub write: bool,
    /// Writes ignore their offsets, and go to the end of the file.
    pub append: bool,
    pub truncate: bool,
    pub create: bool,
    pub create_new: bool,
    /// Bypasses the page cache (`O_DIRECT`). The file then needs [`FileAccess::Blocks`] for its reads and writes.
    pub direct: bool,
    /// Further [flags of open(2)](custom_flags).
    pub custom: i32,
}

impl OpenFlags {
    /// Returns whether the file is opened just as `File::open` opens it, apart from `direct`.
    #[must_use]
    pub fn is_read_only(self) -> bool {
        self.read && self.custom == 0 && !(self.write || self.append || self.changes_file())
    }

    /// Returns whether opening may create or empty the file.
    #[must_use]
    pub fn changes_file(self) -> bool {
        self.truncate || self.create || self.create_new || self.has(O_CREAT) || self.has(O_TRUNC)
    }

    /// Returns whether the custom flags include all bits of `flag`.
    #[must_use]
    pub fn has(self, flag: i32) -> bool {
        self.custom & flag == flag
    }
}

#[derive(Clone, Debug)]
pub enum FileRequest {
    Open(FileId, PathBuf, OpenFlags),
    Access(FileId, FileAccess),
    /// Does nothing if the file could not be opened. It releases the lock before any later request takes effect.
    Close(FileId),
    Query(PathBuf, PathQuery),
    Change(PathBuf, PathChange),
}

/// An operation on an open file. Reads and writes may be short. A FIFO or a character device ignores their offsets.
#[derive(Clone, Debug)]
pub enum FileAccess {
    /// Appends up to `length` bytes to `buffer`, which the reply returns.
    Read {
        offset: u64,
        length: usize,
        buffer: Vec<u8>,
    },
    Write {
        offset: u64,
        bytes: Blob,
    },
    /// Writes at most [`PARTS_MAX`] parts together.
    WriteParts {
        offset: u64,
        parts: Vec<Blob>,
    },
    /// Reads or writes a range of `buffer`, which the reply returns.
    Blocks {
        is_write: bool,
        offset: u64,
        buffer: AlignedBlocks,
        range: Range<usize>,
    },
    Sync {
        is_data: bool,
    },
    Status,
    SetLength(u64),
    /// Reserves disk space for this many bytes from the start, without changing the length.
    Allocate(u64),
    /// Replaces a range, which is not empty, with zeros that take no disk space. The length does not change.
    PunchHole(Range<u64>),
    /// Replaces the lock of this open file, or fails with EAGAIN and leaves none, as flock(2) does.
    TryLock(Option<FileLock>),
}

/// The number of parts that Linux accepts in one write (`IOV_MAX`).
pub const PARTS_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileLock {
    Shared,
    Exclusive,
}

#[derive(Clone, Debug)]
pub enum PathQuery {
    Contents,
    Status { follows_link: bool },
    Listing,
}

#[derive(Clone, Debug)]
pub enum PathChange {
    /// Creates or empties a file, and writes all these bytes.
    Write(Vec<u8>),
    Rename {
        to: PathBuf,
    },
    CreateDirectory,
    CreateDirectories {
        is_durable: bool,
    },
    RemoveFile,
    RemoveDirectory,
    RemoveRecursively,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FileKind {
    Regular,
    Directory,
    Link,
    Other,
}

#[derive(Clone, Debug)]
pub struct FileStatus {
    pub kind: FileKind,
    pub length: u64,
    /// The value of `st_mode`.
    pub mode: u32,
    pub modified: SystemTime,
}

/// Reads the part of a real file that is in the page cache. No call waits for the disk, so the kernel never keeps a buffer. The result is 0
/// only at the end of the file, and `None` if the caller must make a request instead.
pub trait CachedReads: Debug + Send + Sync {
    fn read(&self, into: &mut [u8], offset: u64) -> Option<usize>;

    /// Appends up to `count_max` bytes, without initializing their memory first.
    fn append(&self, to: &mut Vec<u8>, count_max: usize, offset: u64) -> Option<usize>;

    /// Sends at least one of `count` bytes to a non-blocking socket, without a copy. Returns `None` unless all of them are known to be in
    /// the page cache. An error concerns the socket.
    fn send(&self, to: BorrowedFd<'_>, count: usize, offset: u64) -> Option<io::Result<usize>>;
}

/// Opens and closes files without a request, where that is known not to wait.
pub trait KnownFiles {
    /// Opens a regular file only for reading, like [`FileRequest::Open`]. After `None`, the caller must make that request.
    fn open(&self, id: FileId, path: &Path) -> Option<Arc<dyn CachedReads>>;

    /// Releases the lock of a file that has no request in flight, and closes it if that is quick. After false, the caller must request
    /// [`FileRequest::Close`].
    fn close(&self, id: FileId) -> bool;
}

/// The request determines the variant. Each accessor panics for the other variants.
#[derive(Debug)]
pub enum FileReply {
    Done,
    /// Precedes the reply to a request that would create or empty a file, but has found a FIFO or a device. That reply may never come.
    MayBlock,
    Opened(FileKind, Option<Arc<dyn CachedReads>>),
    Written(usize),
    Bytes(Vec<u8>),
    /// The buffer, and the number of bytes that were read or written.
    Blocks(AlignedBlocks, usize),
    Status(Box<FileStatus>),
    Listing(Vec<(OsString, FileKind)>),
}

impl FileReply {
    #[must_use]
    pub fn into_written(self) -> usize {
        let Self::Written(written) = self else { panic!("the reply does not match its request") };
        written
    }

    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        let Self::Bytes(bytes) = self else { panic!("the reply does not match its request") };
        bytes
    }

    #[must_use]
    pub fn into_blocks(self) -> (AlignedBlocks, usize) {
        let Self::Blocks(buffer, count) = self else { panic!("the reply does not match its request") };
        (buffer, count)
    }

    #[must_use]
    pub fn into_status(self) -> FileStatus {
        let Self::Status(status) = self else { panic!("the reply does not match its request") };
        *status
    }

    #[must_use]
    pub fn into_listing(self) -> Vec<(OsString, FileKind)> {
        let Self::Listing(listing) = self else { panic!("the reply does not match its request") };
        listing
    }
}
