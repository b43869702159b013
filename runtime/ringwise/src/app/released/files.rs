//! The older forms of [`fs`].

use crate::app::Core;
use crate::executor::LocalCore;
use crate::fs;
use machine::Blob;
use machine::errno::EIO;
use machine::file_io::{FileRequest, OpenFlags, OpenMode, PathChange};
use std::path::Path;
use std::{fmt, io};

/// `read_file` begins with a read of this size, and then doubles its buffer whenever that is full.
const FIRST_READ_BYTES: usize = 16 * 1024;

/// The older form of [`fs::File`], which has no cursor.
pub struct File(fs::File);

impl File {
    /// See [`fs::File::read_at`].
    pub async fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buffer, offset).await.map_err(hide_simulated_eio)
    }

    /// See [`fs::File::read_owned_at`].
    pub async fn read_owned_at(&self, buffer: Vec<u8>, length: usize, offset: u64) -> io::Result<Vec<u8>> {
        self.0.read_owned_at(buffer, length, offset).await.map_err(hide_simulated_eio)
    }

    /// See [`fs::File::read_exact_at`].
    pub async fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset).await.map_err(hide_simulated_eio)
    }

    /// See [`fs::File::write_all_at`].
    pub async fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset).await.map_err(hide_simulated_eio)
    }

    /// See [`fs::File::write_owned_at`].
    pub async fn write_owned_at(&self, bytes: impl Into<Blob>, offset: u64) -> io::Result<Blob> {
        self.0.write_owned_at(bytes, offset).await.map_err(hide_simulated_eio)
    }

    /// See [`fs::File::sync_data`].
    pub async fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data().await.map_err(hide_simulated_eio)
    }

    /// See [`fs::File::sync_all`].
    pub async fn sync_all(&self) -> io::Result<()> {
        self.0.sync_all().await.map_err(hide_simulated_eio)
    }

    /// See [`fs::File::metadata`].
    pub async fn length(&self) -> io::Result<u64> {
        self.0.metadata().await.map(|metadata| metadata.len()).map_err(hide_simulated_eio)
    }

    /// See [`fs::File::set_len`].
    pub async fn set_length(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length).await.map_err(hide_simulated_eio)
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("File").finish_non_exhaustive()
    }
}

/// The older forms of [`fs`]. They open only regular files.
impl<S: 'static> Core<S> {
    /// See [`fs::File::open`].
    pub async fn open_file(&self, path: impl AsRef<Path>) -> io::Result<File> {
        self.open_file_with(path, OpenMode::Read).await
    }

    /// Like [`fs::File::create`], but also allows reads.
    pub async fn create_file(&self, path: impl AsRef<Path>) -> io::Result<File> {
        self.open_file_with(path, OpenMode::Truncate).await
    }

    /// See [`fs::OpenOptions`].
    pub async fn open_file_with(&self, path: impl AsRef<Path>, mode: OpenMode) -> io::Result<File> {
        fs::File::open_with(path.as_ref(), OpenFlags::of_mode(mode)).await.map(File)
    }

    /// See [`fs::read`].
    pub async fn read_file(&self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        let file = fs::open_descriptor(path.as_ref(), OpenFlags::of_mode(OpenMode::Read)).await?;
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

    /// Like [`fs::rename`], but refuses to rename a directory.
    pub async fn rename_file(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        let rename = PathChange::Rename { to: to.as_ref().into(), allows_directory: false };
        self.change_path(from.as_ref(), rename).await
    }

    /// See [`fs::remove_file`].
    pub async fn remove_file(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.change_path(path.as_ref(), PathChange::RemoveFile).await
    }

    /// See [`fs::create_dir_all_synced`].
    pub async fn create_dir_all(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.change_path(fs::directory(path.as_ref()), PathChange::CreateDirectories { is_durable: true })
            .await
    }

    /// See [`fs::sync_dir`].
    pub async fn sync_dir(&self, path: impl AsRef<Path>) -> io::Result<()> {
        fs::sync_dir(path).await.map_err(hide_simulated_eio)
    }

    async fn change_path(&self, path: &Path, change: PathChange) -> io::Result<()> {
        self.local.files.execute_on_path(FileRequest::Change(path.into(), change), None).await.map(drop)
    }
}

/// The released methods report a failed simulated disk with the kind `Other`.
fn hide_simulated_eio(error: io::Error) -> io::Error {
    let is_simulated = LocalCore::try_current().is_some_and(|core| core.is_simulated);
    if is_simulated && error.raw_os_error() == Some(EIO.0) {
        io::Error::other("the disk has failed")
    } else {
        error
    }
}
