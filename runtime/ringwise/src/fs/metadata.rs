//! The metadata of files. The types of `std::fs` have no constructors, so the simulator could not return them.

use super::request::query;
use machine::file_io::{FileKind, FileStatus, PathQuery};
use std::fs::Permissions;
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::SystemTime;

/// The type, length, permissions and modification time of a file or directory.
#[derive(Clone, Debug)]
pub struct Metadata(pub(super) FileStatus);

/// Distinguishes regular files, directories and symbolic links. A FIFO, a socket or a device is none of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FileType(pub(super) FileKind);

/// Returns the metadata of a file or directory. It follows symbolic links.
pub async fn metadata(path: impl AsRef<Path>) -> io::Result<Metadata> {
    Ok(Metadata(query(path.as_ref(), PathQuery::Status { follows_link: true }).await?.into_status()))
}

/// Like [`metadata()`], but describes a symbolic link instead of its target.
pub async fn symlink_metadata(path: impl AsRef<Path>) -> io::Result<Metadata> {
    Ok(Metadata(query(path.as_ref(), PathQuery::Status { follows_link: false }).await?.into_status()))
}

/// Returns whether a path leads to a file or directory. Errors other than `NotFound` are returned.
pub async fn try_exists(path: impl AsRef<Path>) -> io::Result<bool> {
    match metadata(path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        result => result.map(|_| true),
    }
}

impl Metadata {
    /// Returns the length in bytes.
    #[must_use]
    #[allow(clippy::len_without_is_empty, reason = "`std::fs::Metadata` has none either")]
    pub fn len(&self) -> u64 {
        self.0.length
    }

    /// Returns the time of the last change of the contents. A simulation uses the node's wall clock. This never fails.
    pub fn modified(&self) -> io::Result<SystemTime> {
        Ok(self.0.modified)
    }

    /// Returns the permissions. In a simulation, they are 644 for every file and 755 for every directory.
    #[must_use]
    pub fn permissions(&self) -> Permissions {
        Permissions::from_mode(self.0.mode)
    }

    /// Returns the type.
    #[must_use]
    pub fn file_type(&self) -> FileType {
        FileType(self.0.kind)
    }

    /// Returns whether this is a regular file.
    #[must_use]
    pub fn is_file(&self) -> bool {
        self.file_type().is_file()
    }

    /// Returns whether this is a directory.
    #[must_use]
    pub fn is_dir(&self) -> bool {
        self.file_type().is_dir()
    }

    /// Returns whether this is a symbolic link.
    #[must_use]
    pub fn is_symlink(&self) -> bool {
        self.file_type().is_symlink()
    }
}

impl FileType {
    /// Returns whether this is a regular file.
    #[must_use]
    pub fn is_file(&self) -> bool {
        self.0 == FileKind::Regular
    }

    /// Returns whether this is a directory.
    #[must_use]
    pub fn is_dir(&self) -> bool {
        self.0 == FileKind::Directory
    }

    /// Returns whether this is a symbolic link.
    #[must_use]
    pub fn is_symlink(&self) -> bool {
        self.0 == FileKind::Link
    }
}
