//! The blocking calls that take a path.

use super::open_file::{OpenFile, Volume};
use crate::syscall::check;
use machine::file_io::{FileKind, FileReply, FileStatus, OpenFlags, PathChange, custom_flags};
use std::fs::{self, DirEntry, File, FileType, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

const _: () = {
    assert!(custom_flags::O_CREAT == libc::O_CREAT && custom_flags::O_EXCL == libc::O_EXCL);
    assert!(custom_flags::O_TRUNC == libc::O_TRUNC && custom_flags::O_APPEND == libc::O_APPEND);
    assert!(custom_flags::O_DSYNC == libc::O_DSYNC && custom_flags::O_DIRECT == libc::O_DIRECT);
    assert!(custom_flags::O_DIRECTORY == libc::O_DIRECTORY && custom_flags::O_PATH == libc::O_PATH);
    assert!(custom_flags::O_TMPFILE == libc::O_TMPFILE);
};

pub(super) fn open(path: &Path, flags: OpenFlags) -> io::Result<OpenFile> {
    let direct = if flags.direct { libc::O_DIRECT } else { 0 };
    let file = File::options()
        .read(flags.read)
        .write(flags.write)
        .append(flags.append)
        .truncate(flags.truncate)
        .create(flags.create)
        .create_new(flags.create_new)
        .custom_flags(libc::O_NOCTTY | direct | flags.custom)
        .open(path)?;
    let found = file.metadata()?;
    let kind = found.file_type();
    let volume = kind.is_file().then(|| Volume::of(&file, found.dev())).flatten();
    Ok(OpenFile::new(file, kind, volume, flags))
}

/// Replaces `O_NONBLOCK`, with which io_uring may fail instead of waiting for the disk.
pub(super) fn set_status_flags(file: &File, flags: libc::c_int) -> io::Result<()> {
    // SAFETY: the descriptor is open, and no memory is passed.
    check(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETFL, flags) }).map(drop)
}

/// Returns whether opening or writing this file may wait for another program.
pub(super) fn may_block(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| found.file_type().is_fifo() || found.file_type().is_char_device())
}

pub(super) fn list(path: &Path) -> io::Result<FileReply> {
    // Some file systems need another call for the type, which fails if the entry has been removed meanwhile.
    let describe = |entry: DirEntry| (entry.file_name(), entry.file_type().map_or(FileKind::Other, kind_of));
    fs::read_dir(path)?.map(|entry| entry.map(describe)).collect::<Result<_, _>>().map(FileReply::Listing)
}

pub(super) fn change(path: &Path, change: PathChange) -> io::Result<()> {
    match change {
        PathChange::Write(bytes) => fs::write(path, bytes),
        PathChange::Rename { to } => fs::rename(path, to),
        PathChange::CreateDirectory => fs::create_dir(path),
        PathChange::CreateDirectories { is_durable: false } => fs::create_dir_all(path),
        PathChange::CreateDirectories { is_durable: true } => create_durable_directories(path),
        PathChange::RemoveFile => fs::remove_file(path),
        PathChange::RemoveDirectory => fs::remove_dir(path),
        PathChange::RemoveRecursively => fs::remove_dir_all(path),
    }
}

pub(super) fn status(metadata: &Metadata) -> io::Result<FileReply> {
    Ok(FileReply::Status(Box::new(FileStatus {
        kind: kind_of(metadata.file_type()),
        length: metadata.len(),
        mode: metadata.mode(),
        modified: metadata.modified()?,
    })))
}

pub(super) fn kind_of(kind: FileType) -> FileKind {
    match kind {
        _ if kind.is_file() => FileKind::Regular,
        _ if kind.is_dir() => FileKind::Directory,
        _ if kind.is_symlink() => FileKind::Link,
        _ => FileKind::Other,
    }
}

/// Syncs existing ancestors too, because the process that created them may have been killed before it synced them.
fn create_durable_directories(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    for ancestor in path.canonicalize()?.ancestors().skip(1) {
        match File::open(ancestor).and_then(|directory| directory.sync_all()) {
            // An ancestor may belong to another user, or to a read-only file system.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EACCES | libc::EINVAL | libc::EROFS)) => {
            }
            result => result?,
        }
    }
    Ok(())
}
