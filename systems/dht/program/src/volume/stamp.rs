//! Stamps reveal that a file was put in place again, even with the same contents.
//!
//! A stamp leaves out the change time and the device, because a new owner, mode, label, hard link or mount changes those.

use rustix::fs::{FallocateFlags, fallocate};
use serde::{Deserialize, Serialize};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

/// `cp -p` over an existing file keeps its inode and can restore its modification time, but it truncates the file first. That frees this
/// spare space, which is reserved behind the end of the file.
const SPARE_BYTES: u64 = 32 * 1024;

/// The inode number and the birth time of a file, which no copy preserves.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Identity {
    inode: u64,
    birth_ns: Option<u64>,
}

impl Identity {
    pub(super) fn of(file: &Metadata) -> Self {
        Self { inode: file.ino(), birth_ns: file.created().ok().and_then(unix_ns) }
    }

    pub(super) fn matches(self, file: &Metadata) -> bool {
        let found = Self::of(file);
        // Some network file systems assign new inode numbers at each mount.
        self.birth_ns.zip(found.birth_ns).map_or(self.inode == found.inode, |(stored, found)| stored == found)
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Stamp {
    identity: Option<Identity>,
    modified_ns: Option<u64>,
    has_spare: bool,
}

impl Stamp {
    /// `is_reserved` is the result of [`reserve_spare`]. Any other spare space is ignored, because a file system may free it by itself.
    pub(super) fn of(file: &Metadata, is_reserved: bool) -> Self {
        Self {
            identity: Some(Identity::of(file)),
            modified_ns: modified_ns(file),
            has_spare: is_reserved && has_spare(file),
        }
    }

    /// Reserves spare space in a file that dht has not written, if it may, and returns the stamp. The modification time is kept.
    pub(super) fn with_spare(path: &Path) -> io::Result<Self> {
        let modified = path.metadata()?.modified()?;
        let file = File::options().write(true).open(path).ok().filter(reserve_spare);
        let is_reserved = file.map(|file| drop(file.set_modified(modified))).is_some();
        Ok(Self::of(&path.metadata()?, is_reserved))
    }

    /// Leaves only what `cp -a` preserves.
    pub(super) fn keep_only_time(&mut self) {
        (self.identity, self.has_spare) = (None, false);
    }

    pub(super) fn has_spare(self) -> bool {
        self.has_spare
    }

    /// Writes a file whose contents include its own stamp.
    pub(super) fn write_into(
        file: &mut File,
        write: impl FnOnce(&mut File, Self) -> io::Result<()>,
    ) -> io::Result<()> {
        let is_reserved = reserve_spare(file);
        let empty = file.metadata()?;
        write(file, Self::of(&empty, is_reserved))?;
        // Where this fails, the file looks like a copy.
        drop(empty.modified().and_then(|time| file.set_modified(time)));
        Ok(())
    }

    pub(super) fn matches(self, path: &Path) -> bool {
        path.metadata().is_ok_and(|file| {
            self.identity.is_none_or(|identity| identity.matches(&file))
                && self.has_time_of(&file)
                && (!self.has_spare || has_spare(&file))
        })
    }

    pub(super) fn has_time_of(self, file: &Metadata) -> bool {
        self.modified_ns == modified_ns(file)
    }
}

/// Returns whether the space could be reserved.
pub(super) fn reserve_spare(file: &File) -> bool {
    file.metadata()
        .is_ok_and(|found| fallocate(file, FallocateFlags::KEEP_SIZE, found.len(), SPARE_BYTES).is_ok())
}

fn has_spare(file: &Metadata) -> bool {
    file.blocks() * 512 >= file.len() + SPARE_BYTES / 2
}

fn modified_ns(file: &Metadata) -> Option<u64> {
    file.modified().ok().and_then(unix_ns)
}

fn unix_ns(time: SystemTime) -> Option<u64> {
    Some(time.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_nanos() as u64)
}
