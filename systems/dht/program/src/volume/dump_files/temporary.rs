//! A dump under its temporary name.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// A file is synced after this many bytes. That bounds its dirty pages, and the time for which it delays a sync of the log.
pub(super) const SYNC_BYTES: usize = 8 * 1024 * 1024;

/// Dropping this value removes the file, unless it has been renamed.
#[derive(Debug)]
pub(super) struct Temporary {
    pub(super) path: PathBuf,
    file: File,
    unsynced: usize,
}

impl Temporary {
    /// The name is always the same, so crashes leave at most one file behind.
    pub(super) fn path_for(directory: &Path, name: &str) -> PathBuf {
        directory.join(format!("temp-dht-{name}"))
    }

    /// Creates the file with the permissions of `model`, if that exists.
    pub(super) fn create(path: PathBuf, model: &Path) -> io::Result<Self> {
        let file =
            File::options().create(true).truncate(false).write(true).open(&path).map_err(|error| {
                io::Error::other(format!("{} cannot be created: {error}", path.display()))
            })?;
        // Servers without persistence do not lock their directory, and may share it.
        if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) || !is_at(&file, &path) {
            return Err(io::Error::other("another server is writing a dump with the same name"));
        }
        file.set_len(0)?;
        if model.is_file() {
            drop(model.metadata().and_then(|model| file.set_permissions(model.permissions())));
        }
        Ok(Self { path, file, unsynced: 0 })
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.unsynced += bytes.len();
        if self.unsynced >= SYNC_BYTES { self.sync() } else { Ok(()) }
    }

    pub(super) fn overwrite(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    /// Makes the complete file durable.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.sync()
    }

    fn sync(&mut self) -> io::Result<()> {
        self.unsynced = 0;
        self.file.sync_all()
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if is_at(&self.file, &self.path) {
            drop(fs::remove_file(&self.path));
        }
    }
}

fn is_at(file: &File, path: &Path) -> bool {
    matches!((file.metadata(), path.metadata()), (Ok(open), Ok(named)) if open.ino() == named.ino())
}
