//! The methods with which a task opens, renames and removes files. Their errors are those of `std::fs`.

use super::handle::Core;
use crate::executor::fs::File;
use machine::file_io::{FileRequest, OpenFlags, OpenMode, PathChange};
use std::io;
use std::path::Path;

/// `read_file` begins with a read of this size, and then doubles its buffer whenever that is full.
const FIRST_READ_BYTES: usize = 16 * 1024;

impl<S: 'static> Core<S> {
    /// Opens a [file](crate::guide::files_and_udp) for reading.
    pub async fn open_file(&self, path: impl AsRef<Path>) -> io::Result<File> {
        self.open_file_with(path, OpenMode::Read).await
    }

    /// Creates or empties a file, and opens it for reading and writing.
    pub async fn create_file(&self, path: impl AsRef<Path>) -> io::Result<File> {
        self.open_file_with(path, OpenMode::Truncate).await
    }

    /// Opens a file in any mode.
    ///
    /// # Errors
    /// Fails where `std::fs` would, and for anything but a regular file.
    pub async fn open_file_with(&self, path: impl AsRef<Path>, mode: OpenMode) -> io::Result<File> {
        self.open_positional(path.as_ref(), OpenFlags::of_mode(mode)).await
    }

    /// Reads a whole file into memory.
    pub async fn read_file(&self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        let file = self.open_file(path).await?;
        let mut bytes = Vec::new();
        loop {
            let length = bytes.len();
            if length == bytes.capacity() {
                bytes.reserve(FIRST_READ_BYTES);
            }
            let room = bytes.capacity() - length;
            bytes = file.read_part(bytes, length as u64, room).await?;
            if bytes.len() == length {
                bytes.shrink_to(length + length / 2);
                return Ok(bytes);
            }
        }
    }

    /// Renames a file, and atomically replaces any file at `to`. It refuses to rename a directory.
    pub async fn rename_file(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        self.change_path(
            from.as_ref(),
            PathChange::Rename { to: to.as_ref().into(), allows_directory: false },
        )
        .await
    }

    /// Removes the name of a file. An open [`File`] keeps working.
    pub async fn remove_file(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.change_path(path.as_ref(), PathChange::RemoveFile).await
    }

    /// Creates a directory and its missing ancestors, and makes them durable.
    pub async fn create_dir_all(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.change_path(directory(path.as_ref()), PathChange::CreateDirectories { is_durable: true }).await
    }

    /// Makes the names in a directory durable, after files were created, renamed or removed. After a rename between two directories,
    /// sync the destination and then the source.
    pub async fn sync_dir(&self, path: impl AsRef<Path>) -> io::Result<()> {
        // With a trailing slash, only a directory can be opened.
        let path = directory(path.as_ref()).join("");
        self.open_positional(&path, OpenFlags { read: true, ..OpenFlags::default() }).await?.sync_all().await
    }

    async fn open_positional(&self, path: &Path, flags: OpenFlags) -> io::Result<File> {
        let mut file = self.local.open_file(path, flags).await?;
        file.hides_eio = self.local.is_simulated;
        Ok(file)
    }

    async fn change_path(&self, path: &Path, change: PathChange) -> io::Result<()> {
        self.local.request_path(FileRequest::Change(path.into(), change)).await.map(drop)
    }
}

/// `Path::parent` returns an empty path for a file in the working directory.
fn directory(path: &Path) -> &Path {
    if path.as_os_str().is_empty() { Path::new(".") } else { path }
}
