//! Opens files on the core itself, which saves the two wake-ups that a thread needs.
//!
//! `RESOLVE_CACHED` keeps the lookup from waiting for a disk, but NFS and FUSE also wait while they open a file, and opening a FIFO has an
//! effect on its writer. The core therefore opens only paths at which a thread has found a regular file on a local file system. If something else
//! has replaced that file, the core opens and closes it once before it notices.

use super::open_file::{OpenFile, Volume};
use super::paths;
use machine::Instant;
use machine::file_io::{CachedReads as _, OpenFlags};
use std::collections::HashMap;
use std::ffi::{CString, OsString};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::{FromRawFd as _, RawFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A core forgets all paths when they take this many bytes.
const BYTES_MAX: usize = 1024 * 1024;
/// A longer file is read by a thread, so that the copy does not stall the core.
const CONTENTS_MAX: u64 = 256 * 1024;
/// A file can grow by only a few megabytes in this time.
const STAYS_SHORT_FOR: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct KnownPaths {
    volumes: HashMap<OsString, Volume>,
    bytes: usize,
}

impl KnownPaths {
    /// Records what a thread has found at a path.
    pub(super) fn update(&mut self, path: PathBuf, volume: Option<Volume>) {
        let Some(volume) = volume else {
            self.volumes.remove(path.as_os_str());
            return;
        };
        let bytes = size_of::<(OsString, Volume)>() + path.capacity();
        if self.volumes.insert(path.into(), volume).is_none() {
            self.bytes += bytes;
        }
        if self.bytes > BYTES_MAX {
            *self = Self::default();
        }
    }

    /// Opens a file for reading, and returns it with its length. After `None`, a thread must try.
    pub(super) fn open(&self, path: &Path, now: Instant) -> Option<(OpenFile, u64)> {
        let volume = *self.volumes.get(path.as_os_str())?;
        let file = open_cached(path)?;
        let found = file.metadata().ok().filter(|found| found.is_file() && found.dev() == volume.device)?;
        let flags = OpenFlags { read: true, ..OpenFlags::default() };
        let mut opened = OpenFile::new(file, found.file_type(), Some(volume), flags);
        opened.is_nonblocking = true.into();
        if found.len() <= CONTENTS_MAX {
            opened.short_until = now + STAYS_SHORT_FOR;
        }
        Some((opened, found.len()))
    }

    /// Reads a whole file, if it is short and cached.
    pub(super) fn read(&self, path: &Path, now: Instant) -> Option<Vec<u8>> {
        let (file, length) = self.open(path, now).filter(|(_, length)| *length <= CONTENTS_MAX)?;
        let mut bytes = Vec::new();
        // The further byte shows whether the file has grown.
        (file.append(&mut bytes, length as usize + 1, 0)? == length as usize).then_some(bytes)
    }
}

/// Reads a whole file. Also returns its volume, if [`KnownPaths::read`] is worth trying next time.
pub(super) fn read_blocking(path: &Path) -> io::Result<(Vec<u8>, Option<Volume>)> {
    let mut opened = paths::open(path, OpenFlags { read: true, ..OpenFlags::default() })?;
    let mut bytes = Vec::new();
    opened.file.read_to_end(&mut bytes)?;
    let is_quick = bytes.len() as u64 <= CONTENTS_MAX && opened.read(&mut [0], 0).is_some();
    Ok((bytes, opened.volume.filter(|_| is_quick)))
}

/// Fails before Linux 5.12, and where a sandbox forbids the call.
fn open_cached(path: &Path) -> Option<File> {
    let path = CString::new(path.as_os_str().as_bytes()).ok()?;
    // SAFETY: an all-zero `open_how` is valid, and the call only reads it and the path. The new descriptor has no other owner.
    unsafe {
        let mut how: libc::open_how = std::mem::zeroed();
        how.flags = (libc::O_RDONLY | libc::O_NONBLOCK | libc::O_NOCTTY | libc::O_CLOEXEC) as u64;
        how.resolve = libc::RESOLVE_CACHED;
        let fd = libc::syscall(
            libc::SYS_openat2,
            libc::AT_FDCWD,
            path.as_ptr(),
            &raw const how,
            size_of_val(&how),
        );
        (fd >= 0).then(|| File::from_raw_fd(fd as RawFd))
    }
}
