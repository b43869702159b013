//! The methods with which a task opens, renames and removes files. Their errors are those of `std::fs`.

use super::fs::File;
use super::handle::Core;
use machine::file_io::{FileId, FileRequest, OpenMode};
use std::io;
use std::path::Path;

/// `read_file` begins with a read of this size, and then doubles the size of its result with each read.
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
        let id = FileId(self.next_serial());
        File::open(id, FileRequest::Open(id, path.as_ref().into(), mode), self.file_queue()).await
    }

    /// Reads a whole file into memory.
    pub async fn read_file(&self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        let file = self.open_file(path).await?;
        let mut bytes = Vec::new();
        loop {
            let part = file.read_part(bytes.len() as u64, bytes.len().max(FIRST_READ_BYTES)).await?;
            if part.is_empty() {
                return Ok(bytes);
            }
            bytes.extend_from_slice(&part);
        }
    }

    /// Renames a file, and atomically replaces any file at `to`. It refuses to rename a directory.
    pub async fn rename_file(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        self.file_queue().change_names(FileRequest::Rename(from.as_ref().into(), to.as_ref().into())).await
    }

    /// Removes the name of a file. An open [`File`] keeps working.
    pub async fn remove_file(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.file_queue().change_names(FileRequest::Remove(path.as_ref().into())).await
    }

    /// Creates a directory and its missing ancestors, and makes them durable.
    pub async fn create_dir_all(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.file_queue().change_names(FileRequest::CreateDirectories(directory(path.as_ref()).into())).await
    }

    /// Makes the names in a directory durable, after files were created, renamed or removed. After a rename between two directories,
    /// sync the destination and then the source.
    pub async fn sync_dir(&self, path: impl AsRef<Path>) -> io::Result<()> {
        let id = FileId(self.next_serial());
        let request = FileRequest::OpenDirectory(id, directory(path.as_ref()).into());
        File::open(id, request, self.file_queue()).await?.sync_all().await
    }
}

/// `Path::parent` returns an empty path for a file in the working directory.
fn directory(path: &Path) -> &Path {
    if path.as_os_str().is_empty() { Path::new(".") } else { path }
}
