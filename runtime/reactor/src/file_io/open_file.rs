//! An open file, and the calls on it that cannot wait for a disk.

use crate::connections::{is_reset, is_sigpipe_ignored, send_file};
use crate::syscall::{FileSystem, append_from, check};
use machine::Instant;
use machine::file_io::{CachedReads, FileLock, OpenFlags};
use std::fs::{File, FileType};
use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, Ordering};

/// The number of cachestat(2) on all architectures that Ringwise supports.
const SYS_CACHESTAT: libc::c_long = 451;
/// The distance between the bytes that are read to check that a range is not still being loaded.
const PROBE_DISTANCE: usize = 256 * 1024;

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
    /// Whether the service has asked for a lock.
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

    /// Unlike closing, this takes effect at once, even if a thread or a forked child still has the descriptor.
    pub(super) fn release_lock(&self) {
        if self.may_be_locked.swap(false, Ordering::Relaxed) {
            // After a failure, closing the file releases the lock.
            let _ = self.try_lock(None);
        }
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

    /// Returns whether sendfile(2), which has no flag like `RWF_NOWAIT`, would find a range in the page cache.
    fn is_cached(&self, count: usize, offset: u64) -> bool {
        let end = offset + count as u64;
        // cachestat(2) also counts the pages for which a read from the disk is under way.
        self.volume.is_some_and(|volume| volume.is_in_memory || self.has_pages(offset, end))
            && (offset..end).rev().step_by(PROBE_DISTANCE).all(|at| self.read(&mut [0], at) == Some(1))
    }

    /// Returns false before Linux 6.5, and if the process neither owns the file nor may write to it.
    fn has_pages(&self, start: u64, end: u64) -> bool {
        let range = [start, end - start];
        let mut counts = [0_u64; 5];
        // SAFETY: the arrays have the layouts of `cachestat_range` and `cachestat`. `sysconf` takes no memory.
        let (result, page_bytes) = unsafe {
            let result =
                libc::syscall(SYS_CACHESTAT, self.file.as_raw_fd(), &raw const range, &raw mut counts, 0);
            (result, libc::sysconf(libc::_SC_PAGESIZE) as u64)
        };
        result == 0 && counts[0] == end.div_ceil(page_bytes) - start / page_bytes
    }

    fn check_read(&self, result: io::Result<usize>, offset: u64) -> Option<usize> {
        match result {
            // Linux 5.9 and 5.10 can return 0 before the end of the file.
            Ok(0) => self.file.metadata().is_ok_and(|found| found.len() <= offset).then_some(0),
            Ok(count) => Some(count),
            Err(error) => {
                self.lacks_cached_reads.store(error.kind() != ErrorKind::WouldBlock, Ordering::Relaxed);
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

    fn send(&self, to: BorrowedFd<'_>, count: usize, offset: u64) -> Option<io::Result<usize>> {
        let is_possible = is_sigpipe_ignored() && self.is_cached(count, offset);
        let result = is_possible.then(|| send_file(to.as_raw_fd(), &self.file, offset, count))?;
        match result.as_ref().map_err(io::Error::kind) {
            // These errors concern the file, or a sandbox that forbids the call.
            Err(
                ErrorKind::UnexpectedEof
                | ErrorKind::InvalidInput
                | ErrorKind::Unsupported
                | ErrorKind::PermissionDenied,
            ) => None,
            Ok(sent) if *sent < count && is_reset(to) => Some(Err(machine::errno::ECONNRESET.into())),
            Ok(_) | Err(_) => Some(result),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::paths;
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    fn a_file_is_not_sent_while_sigpipe_would_end_the_process() {
        const VARIABLE: &str = "RINGWISE_TEST_DEFAULT_SIGPIPE";
        // The action of a signal is the same for all threads, so the test repeats itself in a process of its own.
        if std::env::var_os(VARIABLE).is_none() {
            let mut command = std::process::Command::new(std::env::current_exe().unwrap());
            let output = command.arg("while_sigpipe_would_end").env(VARIABLE, "1").output().unwrap();
            return assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
        }
        let path = std::env::temp_dir().join(format!("default-sigpipe-{}", std::process::id()));
        std::fs::write(&path, [7; 4096]).unwrap();
        let opened = paths::open(&path, OpenFlags { read: true, ..OpenFlags::default() }).unwrap();
        std::fs::remove_file(path).unwrap();
        let (socket, _) = std::os::unix::net::UnixStream::pair().unwrap();
        // SAFETY: the call takes only integers.
        unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
        assert!(opened.send(std::os::fd::AsFd::as_fd(&socket), 4096, 0).is_none());
    }

    #[test]
    fn range_with_a_missing_page_is_not_cached() {
        const PART: usize = 64 * 1024;
        let path = std::env::temp_dir().join(format!("cached-ranges-{}", std::process::id()));
        let file = File::create(&path).unwrap();
        let opened = paths::open(&path, OpenFlags { read: true, ..OpenFlags::default() }).unwrap();
        std::fs::remove_file(path).unwrap();
        // The page cache has nothing for a hole that was never read.
        for offset in [0, 2 * PART as u64] {
            file.write_all_at(&[7; PART], offset).unwrap();
        }
        let is_in_memory = opened.volume.is_some_and(|volume| volume.is_in_memory);
        assert_eq!(opened.is_cached(3 * PART, 0), is_in_memory);
        assert!(!opened.is_cached(PART + 1, 2 * PART as u64), "the range exceeds the file");
        let can_tell = opened.has_pages(0, 1) && opened.read(&mut [0], 0).is_some();
        assert_eq!(opened.is_cached(PART - 1, 1), is_in_memory || can_tell);
    }
}
