//! An open file.

use super::background_writes::BackgroundWrite;
use super::requests::{FileQueue, Target};
use crate::executor::run_queue::yield_once;
use machine::Blob;
use machine::errno::{EINVAL, EIO};
use machine::file_io::{
    CachedReads, FileAccess, FileId, FileKind, FileReply, FileRequest, FileStatus, OpenFlags,
};
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

/// An open [file](crate::guide::files_and_udp). It has no cursor and no buffer, so the tasks of a core can share it in an `Rc`.
///
/// Operations that run concurrently take effect in any order. If you drop the future of a change, such as a write or a rename, any part
/// of the change may still happen. Later operations of the same `File` wait for it, and so do all calls on this core that take a path.
/// Dropping the file closes it without a sync.
pub struct File {
    id: FileId,
    is_regular: bool,
    /// Whether EIO becomes the kind `Other`, which the methods of `Core` return for a failed simulated disk.
    pub(crate) hides_eio: bool,
    cached_reads: Option<Arc<dyn CachedReads>>,
    target: Rc<Target>,
    queue: FileQueue,
}

impl File {
    /// A longer read or write takes several requests, so that its copies do not stall the core.
    pub(crate) const REQUEST_BYTES_MAX: usize = 256 * 1024;

    pub(in crate::executor) async fn open(
        id: FileId,
        path: &Path,
        flags: OpenFlags,
        queue: &FileQueue,
    ) -> io::Result<Self> {
        let target = queue.new_target(id);
        let reply = queue.execute(FileRequest::Open(id, path.into(), flags), target.clone()).await?;
        let FileReply::Opened(kind, cached_reads) = reply else {
            panic!("the reply does not match its request")
        };
        let is_regular = kind == FileKind::Regular;
        Ok(Self { id, is_regular, hides_eio: false, cached_reads, target, queue: queue.clone() })
    }

    /// Reads from an offset, and returns the number of bytes. It fills the buffer unless the file ends first.
    pub async fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        check_range(offset, buffer.len())?;
        let mut filled = 0;
        while filled < buffer.len() {
            let (rest, at) = (&mut buffer[filled..], offset + filled as u64);
            self.yield_after_burst().await;
            let count = match self.read_cached(rest, at) {
                Some(count) => count,
                None => io::Read::read(&mut &self.request_part(Vec::new(), at, rest.len()).await?[..], rest)?,
            };
            if count == 0 {
                break;
            }
            filled += count;
        }
        Ok(filled)
    }

    /// Returns `length` bytes from an offset, or fewer if the file ends first. They replace the contents of `buffer`, which grows if necessary.
    ///
    /// The kernel writes straight to the buffer, even if it has to wait for the disk. Pass the result to the next call, and no call allocates one.
    pub async fn read_owned_at(
        &self,
        mut buffer: Vec<u8>,
        length: usize,
        offset: u64,
    ) -> io::Result<Vec<u8>> {
        check_range(offset, length)?;
        buffer.clear();
        while let filled = buffer.len()
            && filled < length
        {
            buffer = self.read_part(buffer, offset + filled as u64, length - filled).await?;
            if buffer.len() == filled {
                break;
            }
        }
        Ok(buffer)
    }

    /// Like [`read_at`](Self::read_at), but fails with `UnexpectedEof` if the file ends first.
    pub async fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if self.read_at(buffer, offset).await? < buffer.len() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }

    /// Writes all bytes at an offset. A gap after the old end of the file reads as zeros.
    ///
    /// # Errors
    /// After an error, such as `StorageFull`, a part of the bytes may have been written.
    pub async fn write_all_at(&self, bytes: &[u8], mut offset: u64) -> io::Result<()> {
        check_range(offset, bytes.len())?;
        for part in bytes.chunks(Self::REQUEST_BYTES_MAX) {
            self.write_owned_at(part.to_vec(), offset).await?;
            offset += part.len() as u64;
        }
        Ok(())
    }

    /// Like [`write_all_at`](Self::write_all_at), but takes a `Vec<u8>` or a [`Blob`], and does not copy it. Returns the bytes, whose
    /// buffer [`Blob::into_vec`] can recover. To keep them after an error too, pass a clone of a blob.
    pub async fn write_owned_at(&self, bytes: impl Into<Blob>, offset: u64) -> io::Result<Blob> {
        let blob: Blob = bytes.into();
        check_range(offset, blob.len())?;
        let mut written = 0;
        while written < blob.len() {
            let bytes = blob.slice(written..blob.len().min(written + Self::REQUEST_BYTES_MAX));
            match self
                .access(FileAccess::Write { offset: offset + written as u64, bytes })
                .await?
                .into_written()
            {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => written += count,
            }
        }
        Ok(blob)
    }

    /// Makes the completed writes and the length durable (`fdatasync`). The file's name needs
    /// [`sync_dir`](crate::app::Core::sync_dir).
    ///
    /// # Errors
    /// After an error, the unsynced writes may be lost, so all further syncs of this `File` fail too. Open the file again, and repeat
    /// those writes.
    pub async fn sync_data(&self) -> io::Result<()> {
        self.sync(true).await
    }

    /// Like [`sync_data`](Self::sync_data), but includes metadata such as the modification time (`fsync`).
    pub async fn sync_all(&self) -> io::Result<()> {
        self.sync(false).await
    }

    /// Returns the length in bytes.
    pub async fn length(&self) -> io::Result<u64> {
        Ok(self.status().await?.length)
    }

    /// Truncates the file, or extends it with zeros.
    pub async fn set_length(&self, length: u64) -> io::Result<()> {
        check_range(length, 0)?;
        self.access(FileAccess::SetLength(length)).await.map(drop)
    }

    /// Appends the result of one read to `buffer`. That is nothing at the end of the file.
    pub(crate) async fn read_part(
        &self,
        mut buffer: Vec<u8>,
        offset: u64,
        length_max: usize,
    ) -> io::Result<Vec<u8>> {
        self.yield_after_burst().await;
        match self
            .with_cache(|reads| reads.append(&mut buffer, length_max.min(Self::REQUEST_BYTES_MAX), offset))
        {
            Some(_) => Ok(buffer),
            None => self.request_part(buffer, offset, length_max).await,
        }
    }

    /// Reads once from the page cache. Returns `None` if the caller must use [`read_part`](Self::read_part).
    pub(crate) fn read_cached(&self, into: &mut [u8], offset: u64) -> Option<usize> {
        let length = into.len().min(Self::REQUEST_BYTES_MAX);
        self.with_cache(|reads| reads.read(&mut into[..length], offset))
    }

    fn with_cache(&self, read: impl FnOnce(&dyn CachedReads) -> Option<usize>) -> Option<usize> {
        let reads = self.cached_reads.as_deref().filter(|_| self.queue.allows_cached_read(self.id))?;
        read(reads).inspect(|count| self.queue.count_cached_read(*count))
    }

    async fn yield_after_burst(&self) {
        if self.queue.is_burst_over() {
            yield_once().await;
            self.queue.begin_burst();
        }
    }

    async fn request_part(&self, buffer: Vec<u8>, offset: u64, length_max: usize) -> io::Result<Vec<u8>> {
        let length = length_max.min(Self::REQUEST_BYTES_MAX);
        self.access(FileAccess::Read { offset, length, buffer }).await.map(FileReply::into_bytes)
    }

    /// Returns whether this is a regular file or a block device.
    pub(crate) async fn has_offsets(&self) -> io::Result<bool> {
        const S_IFMT: u32 = 0o170_000;
        const S_IFBLK: u32 = 0o060_000;
        Ok(self.is_regular || self.status().await?.mode & S_IFMT == S_IFBLK)
    }

    pub(crate) async fn status(&self) -> io::Result<FileStatus> {
        self.access(FileAccess::Status).await.map(FileReply::into_status)
    }

    pub(in crate::executor) fn begin_background_write(&self) -> BackgroundWrite {
        self.queue.background_writes().begin(self.id, self.is_regular)
    }

    pub(crate) async fn wait_for_background_write(&self) {
        self.queue.background_writes().wait_for_file(self.id).await;
    }

    async fn sync(&self, is_data: bool) -> io::Result<()> {
        self.access(FileAccess::Sync { is_data }).await?;
        self.queue.confirm_sync(&self.target).await.map_err(|error| self.convert(error))
    }

    async fn access(&self, access: FileAccess) -> io::Result<FileReply> {
        self.queue
            .execute(FileRequest::Access(self.id, access), self.target.clone())
            .await
            .map_err(|error| self.convert(error))
    }

    fn convert(&self, error: io::Error) -> io::Error {
        if self.hides_eio && error.raw_os_error() == Some(EIO.0) {
            io::Error::other("the disk has failed")
        } else {
            error
        }
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("File").finish_non_exhaustive()
    }
}

/// The kernel's offsets are signed, and it would take -1 for the position of the descriptor.
fn check_range(offset: u64, length: usize) -> io::Result<()> {
    match i64::try_from(offset.saturating_add(length as u64)) {
        Ok(_) => Ok(()),
        Err(_) => Err(EINVAL.into()),
    }
}
