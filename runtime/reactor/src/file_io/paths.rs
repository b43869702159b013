//! The blocking calls that take a path.

use crate::syscall::check;
use machine::file_io::OpenMode;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Opens a regular file. A read of a FIFO or a device might never complete, and the core could then not exit.
pub(super) fn open(path: &Path, mode: OpenMode) -> io::Result<File> {
    let file = File::options()
        .read(true)
        .write(mode != OpenMode::Read)
        .create(matches!(mode, OpenMode::Create | OpenMode::Truncate))
        .truncate(mode == OpenMode::Truncate)
        .create_new(mode == OpenMode::CreateNew)
        // Opening a FIFO would otherwise wait for a writer.
        .custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY)
        .open(path)?;
    let kind = file.metadata()?.file_type();
    if kind.is_dir() {
        return Err(ErrorKind::IsADirectory.into());
    }
    if !kind.is_file() {
        return Err(io::Error::new(ErrorKind::InvalidInput, "not a regular file"));
    }
    // With O_NONBLOCK, io_uring may fail instead of waiting for the disk.
    // SAFETY: the descriptor is open, and no memory is passed.
    check(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETFL, 0) })?;
    Ok(file)
}

pub(super) fn open_directory(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_DIRECTORY).open(path)
}

/// Refuses a directory, as the simulator does.
pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    if fs::symlink_metadata(from)?.is_dir() {
        return Err(ErrorKind::IsADirectory.into());
    }
    fs::rename(from, to)
}

/// Syncs existing ancestors too, because the process that created them may have been killed before it synced them.
pub(super) fn create_directories(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    for ancestor in path.canonicalize()?.ancestors().skip(1) {
        match open_directory(ancestor).and_then(|directory| directory.sync_all()) {
            // An ancestor may belong to another user, or to a read-only file system.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EACCES | libc::EINVAL | libc::EROFS)) => {
            }
            result => result?,
        }
    }
    Ok(())
}
