//! Disk operations, and the classification of their results. An operation that finds the disk full is retried later, whereas a failed sync
//! may have lost data and cannot simply be retried.

use crate::syscall::{is_unsupported, result_or_errno};
use std::io;
use std::os::fd::RawFd;

/// The maximum size of one write in bytes. A larger batch of records takes several writes and a separate sync.
pub const WRITE_MAX: usize = 1024 * 1024;

/// An operation for the disk. The bytes and the descriptor that it refers to stay valid until [`completed`](super::Log::completed) is
/// called, even if the log is moved. The log must not be dropped while an operation is in flight.
#[derive(Debug)]
pub enum Operation<'a> {
    /// Write these bytes at this offset (pwrite).
    Write {
        /// The file.
        fd: RawFd,
        /// The offset in the file.
        offset: u64,
        /// The data, between 1 and [`WRITE_MAX`] bytes.
        bytes: &'a [u8],
        /// Whether the data must be durable when the write completes (`RWF_DSYNC`).
        is_synced: bool,
    },
    /// Sync this file (fdatasync) or directory (fsync).
    Sync {
        /// The file or directory.
        fd: RawFd,
        /// Whether to use `fdatasync`, which skips metadata that is not needed to read the data.
        is_data: bool,
    },
}

impl Operation<'_> {
    /// Performs the operation, blocking until it is done. Returns the result for [`completed`](super::Log::completed):
    /// the bytes written, 0 for a sync, or a negated errno.
    #[must_use]
    pub fn perform(&self) -> i32 {
        let result = match self {
            Self::Write { fd, offset, bytes, is_synced: true } => return write_synced(*fd, *offset, bytes),
            // SAFETY: the kernel reads only `bytes`, and the log holds the descriptor open.
            Self::Write { fd, offset, bytes, is_synced: false } => unsafe {
                libc::pwrite(*fd, bytes.as_ptr().cast(), bytes.len(), offset.cast_signed())
            },
            // SAFETY: the log holds the descriptor open.
            Self::Sync { fd, is_data: true } => unsafe { libc::fdatasync(*fd) as isize },
            // SAFETY: as above.
            Self::Sync { fd, is_data: false } => unsafe { libc::fsync(*fd) as isize },
        };
        result_or_errno(result)
    }
}

/// Writes with `RWF_DSYNC`. Where that is refused, as on the volumes of gVisor, a plain write and a sync replace it.
fn write_synced(fd: RawFd, offset: u64, bytes: &[u8]) -> i32 {
    let part = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
    // SAFETY: the kernel reads only `bytes`, and the log holds the descriptor open.
    let result = unsafe { libc::pwritev2(fd, &raw const part, 1, offset.cast_signed(), libc::RWF_DSYNC) };
    let result = result_or_errno(result);
    if !is_unsupported(-result) {
        return result;
    }
    match (Operation::Write { fd, offset, bytes, is_synced: false }).perform() {
        written @ 1.. => match (Operation::Sync { fd, is_data: true }).perform() {
            0 => written,
            error => error,
        },
        failure => failure,
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum DiskError {
    /// The operation had no effect and can be repeated.
    Interrupted,
    /// The disk is full, but may have space later.
    Full,
    /// The operation failed, and its data may be lost.
    Failed,
}

/// Returns the number of bytes written, which is at least one.
pub(super) fn check_write(result: i32) -> Result<usize, DiskError> {
    match usize::try_from(result) {
        Ok(0) => Err(DiskError::Full),
        Ok(written) => Ok(written),
        Err(_) => Err(match -result {
            libc::EINTR | libc::EAGAIN => DiskError::Interrupted,
            libc::ENOSPC | libc::EDQUOT | libc::EFBIG => DiskError::Full,
            _ => DiskError::Failed,
        }),
    }
}

/// Classifies a sync's result. Only an interrupted sync may simply be repeated. After any other failure the kernel may have dropped the
/// unwritten pages, so a second sync would succeed without them. A sync can also report a full disk although the writes before it
/// succeeded. The data must then be written again.
pub(super) fn check_sync(result: i32) -> Result<(), DiskError> {
    match -result {
        0 => Ok(()),
        libc::EINTR => Err(DiskError::Interrupted),
        libc::ENOSPC | libc::EDQUOT => Err(DiskError::Full),
        _ => Err(DiskError::Failed),
    }
}

/// Classifies an error from creating or renaming a file. Lack of descriptors or memory is treated like a full disk.
pub(super) fn file_error(error: &io::Error) -> DiskError {
    match error.raw_os_error() {
        Some(libc::EINTR) => DiskError::Interrupted,
        Some(libc::ENOSPC | libc::EDQUOT | libc::EMFILE | libc::ENFILE | libc::ENOMEM) => DiskError::Full,
        _ => DiskError::Failed,
    }
}
