//! The advisory locks of files.

use super::file::File;
use crate::time::{Duration, sleep};
use machine::file_io::{FileAccess, FileLock};
use std::io::{self, ErrorKind};

/// The interval between the attempts to get a lock. A thread that waited in the kernel instead could not be cancelled.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Advisory locks on a whole file or directory (`flock`), with the names of `std::fs::File`. They exclude every other `File`, even of the
/// same task, but do not prevent reads and writes.
///
/// A lock ends when its process dies, or once its file is dropped and has no request in flight, not even a cancelled one. Another core
/// can take it as soon as `drop` has returned. A further call replaces the lock, and leaves none if it fails. If you drop a future, the file may still get the lock.
impl File {
    /// Takes an exclusive lock, or fails with `WouldBlock` if another file holds any lock.
    pub async fn try_lock(&self) -> io::Result<()> {
        self.replace_lock(Some(FileLock::Exclusive)).await
    }

    /// Takes a shared lock, or fails with `WouldBlock` if another file holds an exclusive lock.
    pub async fn try_lock_shared(&self) -> io::Result<()> {
        self.replace_lock(Some(FileLock::Shared)).await
    }

    /// Waits for an exclusive lock. It tries every 10 ms, so the waiting files get the lock in any order.
    pub async fn lock(&self) -> io::Result<()> {
        self.wait_for_lock(FileLock::Exclusive).await
    }

    /// Like [`lock`](Self::lock), for a shared lock.
    pub async fn lock_shared(&self) -> io::Result<()> {
        self.wait_for_lock(FileLock::Shared).await
    }

    /// Releases the lock, if the file has one.
    pub async fn unlock(&self) -> io::Result<()> {
        self.replace_lock(None).await
    }

    async fn wait_for_lock(&self, lock: FileLock) -> io::Result<()> {
        loop {
            match self.replace_lock(Some(lock)).await {
                Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(RETRY_DELAY).await,
                result => return result,
            }
        }
    }

    /// The last write at the cursor completes under the old lock.
    async fn replace_lock(&self, lock: Option<FileLock>) -> io::Result<()> {
        self.shared.file.wait_for_background_write().await;
        self.shared.file.access(FileAccess::TryLock(lock)).await.map(drop)
    }
}
