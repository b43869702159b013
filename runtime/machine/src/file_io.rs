//! Requests for files, on which the library builds the files of tasks.
//!
//! Every request has exactly one reply. Requests that are in flight together take effect in any order. The caller bounds their number
//! and size, and uses a file only after it has been opened and before it closes it.

use std::path::PathBuf;

/// Identifies an open file within a core. The caller chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileId(pub u64);

/// How a file is opened. Every mode allows reads, and all but `Read` allow writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpenMode {
    /// Opens an existing file only for reading.
    Read,
    /// Opens an existing file.
    Write,
    /// Opens a file with its contents, or creates it.
    Create,
    /// Empties a file, or creates it.
    Truncate,
    /// Creates a file, and fails with `AlreadyExists` if the name is taken.
    CreateNew,
}

#[derive(Debug)]
pub enum FileRequest {
    /// Opens a regular file.
    Open(FileId, PathBuf, OpenMode),
    /// Opens a directory, so that it can be synced.
    OpenDirectory(FileId, PathBuf),
    Access(FileId, FileAccess),
    /// Does nothing if the file could not be opened.
    Close(FileId),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
    /// Creates a directory and its ancestors durably.
    CreateDirectories(PathBuf),
}

/// An operation on an open file. Reads and writes may be short.
#[derive(Debug)]
pub enum FileAccess {
    Read { offset: u64, length: usize },
    Write { offset: u64, bytes: Vec<u8> },
    Sync { is_data: bool },
    Length,
    SetLength(u64),
}

#[derive(Debug, Default)]
pub struct FileReply {
    /// The number of bytes written, or the length of the file.
    pub length: u64,
    /// The result of a read.
    pub bytes: Vec<u8>,
}

impl FileReply {
    #[must_use]
    pub fn of_length(length: u64) -> Self {
        Self { length, bytes: Vec::new() }
    }

    #[must_use]
    pub fn of_bytes(bytes: Vec<u8>) -> Self {
        Self { length: 0, bytes }
    }
}
