//! The listing of a directory.

use super::metadata::{FileType, Metadata, symlink_metadata};
use super::request::query;
use crate::task::yield_now;
use machine::file_io::{FileKind, PathQuery};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, vec};

/// A task yields after this many entries, so that a large directory does not stall its core.
const ENTRIES_PER_YIELD: usize = 256;

/// The entries that a directory had when [`read_dir()`] listed it.
#[derive(Debug)]
pub struct ReadDir {
    directory: Arc<Path>,
    entries: vec::IntoIter<(OsString, FileKind)>,
}

/// An entry of a directory.
#[derive(Debug)]
pub struct DirEntry {
    directory: Arc<Path>,
    name: OsString,
    kind: FileKind,
}

/// Reads all names of a directory into memory, except `.` and `..`. Their order is arbitrary, and a simulation shuffles them.
pub async fn read_dir(path: impl AsRef<Path>) -> io::Result<ReadDir> {
    let entries = query(path.as_ref(), PathQuery::Listing).await?.into_listing().into_iter();
    Ok(ReadDir { directory: path.as_ref().into(), entries })
}

impl ReadDir {
    /// Returns the next entry, or `None` after the last one. This never fails, and dropping the future loses no entry.
    pub async fn next_entry(&mut self) -> io::Result<Option<DirEntry>> {
        if (self.entries.len() + 1).is_multiple_of(ENTRIES_PER_YIELD) {
            yield_now().await;
        }
        Ok(self.entries.next().map(|(name, kind)| DirEntry { directory: self.directory.clone(), name, kind }))
    }
}

impl DirEntry {
    /// Returns the argument of [`read_dir()`], joined with the entry's name.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.directory.join(&self.name)
    }

    /// Returns the name within the directory.
    #[must_use]
    pub fn file_name(&self) -> OsString {
        self.name.clone()
    }

    /// Returns the type from the listing. It does not follow a symbolic link, and never fails.
    pub async fn file_type(&self) -> io::Result<FileType> {
        Ok(FileType(self.kind))
    }

    /// Returns the current [`symlink_metadata`] of the entry's [`path`](Self::path).
    pub async fn metadata(&self) -> io::Result<Metadata> {
        symlink_metadata(self.path()).await
    }
}
