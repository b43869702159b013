//! An open file, and the calls on it that cannot wait for a disk.

use crate::syscall::{FileSystem, append_from, check};
use machine::Instant;
use machine::file_io::{CachedReads, FileLock, OpenFlags};
use std::fs::{File, FileType};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, Ordering};

/// A local file system.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Volume {
    pub(super) device: u64,
    /// Like the process's own memory, tmpfs waits only for swap.
    is_in_memory: bool,
}

impl Volume {
    /// This call may block.
    pub(super) fn of(file: &File, device: u64) -> Option<Self> {
        let kind = FileSystem::of(file);
        (kind != FileSystem::Other).then_some(Self { device, is_in_memory: kind == FileSystem::Memory })
    }
}

#[derive(Debug)]
pub(crate) struct OpenFile {
    pub(super) file: File,
    pub(super) kind: FileType,
    /// `None` unless this is a regular file on a local file system.
    pub(super) volume: Option<Volume>,
    pub(super) is_read_only: bool,
    pub(super) is_appending: bool,
    pub(super) is_direct: bool,
    /// Whether the service has ever asked for a lock.
    pub(super) may_be_locked: AtomicBool,
    /// Whether the descriptor still has `O_NONBLOCK`, which only opening needs.
    pub(super) is_nonblocking: AtomicBool,
    /// Until this time, the file is assumed to be so short that even freeing its blocks is quick.
    pub(super) short_until: Instant,
    /// Set once the file system or the kernel has refused `RWF_NOWAIT`, as overlayfs and ZFS do.
    pub(super) lacks_cached_reads: AtomicBool,
}

impl OpenFile {
    pub(super) fn new(file: File, kind: FileType, volume: Option<Volume>, flags: OpenFlags) -> Self {
        Self {
            file,
            kind,
            volume,
            is_read_only: flags.is_read_only(),
            is_appending: flags.append,
            is_direct: flags.direct,
            may_be_locked: false.into(),
            is_nonblocking: false.into(),
            short_until: Instant::ZERO,
            lacks_cached_reads: false.into(),
        }
    }

    /// Returns false if closing may start to write the file back, or free the blocks of a removed file.
    pub(super) fn closes_quickly(&self, now: Instant) -> bool {
        self.volume.is_some()
            && self.is_read_only
            && (now < self.short_until || self.file.metadata().is_ok_and(|found| found.nlink() > 0))
    }

    /// Never waits for another holder, but may wait for the server of a network file system.
    pub(super) fn try_lock(&self, lock: Option<FileLock>) -> io::Result<()> {
        let operation = match lock {
            Some(FileLock::Shared) => libc::LOCK_SH,
            Some(FileLock::Exclusive) => libc::LOCK_EX,
            None => libc::LOCK_UN,
        };
        // SAFETY: the descriptor is open, and no memory is passed.
        check(unsafe { libc::flock(self.file.as_raw_fd(), operation | libc::LOCK_NB) }).map(drop)
    }

    /// Returns the flags with which a read cannot wait.
    fn read_flags(&self) -> Option<libc::c_int> {
        let volume = self.volume.filter(|_| !self.lacks_cached_reads.load(Ordering::Relaxed))?;
        Some(if volume.is_in_memory { 0 } else { libc::RWF_NOWAIT })
    }

    /// # Safety
    /// `into` must be valid for writes of `length` bytes.
    unsafe fn read_to(
        &self,
        into: *mut libc::c_void,
        length: usize,
        offset: u64,
        flags: libc::c_int,
    ) -> isize {
        let part = libc::iovec { iov_base: into, iov_len: length };
        // SAFETY: the caller vouches for the buffer.
        unsafe { libc::preadv2(self.file.as_raw_fd(), &raw const part, 1, offset.cast_signed(), flags) }
    }

    fn check_read(&self, result: io::Result<usize>, offset: u64) -> Option<usize> {
        match result {
            // Linux 5.9 and 5.10 can return 0 before the end of the file.
            Ok(0) => self.file.metadata().is_ok_and(|found| found.len() <= offset).then_some(0),
            Ok(count) => Some(count),
            Err(error) => {
                self.lacks_cached_reads.store(error.kind() != io::ErrorKind::WouldBlock, Ordering::Relaxed);
                None
            }
        }
    }
}

impl CachedReads for OpenFile {
    fn read(&self, into: &mut [u8], offset: u64) -> Option<usize> {
        // SAFETY: `into` is valid for its length.
        let result =
            unsafe { self.read_to(into.as_mut_ptr().cast(), into.len(), offset, self.read_flags()?) };
        self.check_read(usize::try_from(result).map_err(|_| io::Error::last_os_error()), offset)
    }

    fn append(&self, to: &mut Vec<u8>, count_max: usize, offset: u64) -> Option<usize> {
        let flags = self.read_flags()?;
        // SAFETY: the call writes at most `count_max` bytes, and returns their number.
        let result =
            unsafe { append_from(to, count_max, |into| self.read_to(into, count_max, offset, flags)) };
        self.check_read(result, offset)
    }
}
