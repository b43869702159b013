//! Changes of small files and of directories that survive a power cut.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// Replaces a file of `directory` atomically with the contents that `write` produces.
pub(super) fn replace(
    directory: &Path,
    name: &str,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let temporary = directory.join(format!("temp-{name}"));
    let mut file = File::create(&temporary)?;
    write(&mut file)
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&temporary, directory.join(name)))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    sync(directory)
}

pub(super) fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Syncs the files and directories that another program has written. A later read of any of them reports its errors.
pub(super) fn try_sync_all(paths: impl Iterator<Item = PathBuf>) {
    // Opening a pipe would block.
    paths.filter(|path| path.is_file() || path.is_dir()).for_each(|path| drop(sync(&path)));
}

/// Creates a private directory. An existing one keeps its permissions, because a backup job may run as another user.
pub(super) fn create_if_missing(directory: &Path) -> io::Result<()> {
    if directory.is_dir() { Ok(()) } else { reactor::create_private_folder(directory) }
}
