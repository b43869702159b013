//! Stamps reveal that a file was put in place again, even with the same contents.
//!
//! A stamp has only the file's identity and its modification time. A file system or a backup tool may change any other metadata, and may
//! round that time.

use serde::{Deserialize, Serialize};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::time::SystemTime;

const SECOND_NS: u64 = 1_000_000_000;

/// The inode number and the birth time of a file, which no copy preserves.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Identity {
    inode: u64,
    birth_ns: Option<u64>,
}

impl Identity {
    pub(super) fn of(file: &Metadata) -> Self {
        // A file system may report 0 for a birth time that it does not know.
        Self { inode: file.ino(), birth_ns: unix_ns(file.created()).filter(|time| *time > 0) }
    }

    pub(super) fn matches(self, file: &Metadata) -> bool {
        let found = Self::of(file);
        // Some network file systems assign new inode numbers at each mount.
        self.birth_ns.zip(found.birth_ns).map_or(self.inode == found.inode, |(stored, found)| stored == found)
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Stamp {
    /// The identity is unknown in a copy of the volume.
    pub(super) identity: Option<Identity>,
    modified_ns: Option<u64>,
}

impl Stamp {
    pub(super) fn of(file: &Metadata) -> Self {
        Self { identity: Some(Identity::of(file)), modified_ns: unix_ns(file.modified()) }
    }

    pub(super) fn is_replaced_by(self, file: &Metadata) -> bool {
        self.identity.is_some_and(|identity| !identity.matches(file))
    }

    pub(super) fn was_born_before(self, other: &Metadata) -> bool {
        self.identity
            .and_then(|identity| identity.birth_ns)
            .is_some_and(|own| Some(own) < unix_ns(other.created()))
    }

    /// Whether `file` still has the stamp's time. Tools round a time to microseconds, to seconds, or to even seconds.
    pub(super) fn has_time_of(self, file: &Metadata) -> bool {
        self.modified_ns.zip(unix_ns(file.modified())).is_some_and(|(stored, found)| {
            let precision = if found.is_multiple_of(SECOND_NS) { 2 * SECOND_NS } else { SECOND_NS / 1000 };
            stored.abs_diff(found) < precision
        })
    }

    /// Returns the modification time of `file` if the file has been written since the stamp was taken.
    pub(super) fn later_write(self, file: &Metadata) -> Option<u64> {
        unix_ns(file.modified()).filter(|found| Some(*found) > self.modified_ns && !self.has_time_of(file))
    }

    /// Writes a file whose contents include its own stamp.
    pub(super) fn write_into(
        file: &mut File,
        write: impl FnOnce(&mut File, Self) -> io::Result<()>,
    ) -> io::Result<()> {
        let empty = file.metadata()?;
        write(file, Self::of(&empty))?;
        // Where this fails, the file looks like a copy.
        drop(empty.modified().and_then(|time| file.set_modified(time)));
        Ok(())
    }
}

/// Returns the change time, which is never earlier than the file's arrival in its place.
pub(super) fn changed_ns(file: &Metadata) -> u64 {
    (file.ctime() as u64).saturating_mul(SECOND_NS).saturating_add(file.ctime_nsec() as u64)
}

pub(super) fn unix_ns(time: io::Result<SystemTime>) -> Option<u64> {
    Some(time.ok()?.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_nanos() as u64)
}
