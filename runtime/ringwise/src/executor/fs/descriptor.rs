//! The single reads, writes and syncs of an open file.

use super::requests::{FileQueue, Target};
use machine::Blob;
use machine::errno::{EINVAL, ENOSPC};
use machine::file_io::{
    CachedReads, FileAccess, FileId, FileKind, FileReply, FileRequest, FileStatus, OpenFlags,
};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

/// An open file without a cursor or a buffer. Dropping it closes it after its requests.
pub(crate) struct Descriptor {
    id: FileId,
    kind: FileKind,
    pub(crate) flags: OpenFlags,
    cached_reads: Option<Arc<dyn CachedReads>>,
    target: Rc<Target>,
    queue: FileQueue,
}

impl Descriptor {
    /// A longer read or write takes several requests, so that its copies do not stall the core.
    pub(crate) const REQUEST_BYTES_MAX: usize = 256 * 1024;
    /// An append of this size is one write, as with tokio, so that no other append can come between its parts.
    pub(crate) const APPEND_BYTES_MAX: usize = 2 * 1024 * 1024;

    pub(crate) fn write_bytes_max(&self) -> usize {
        if self.flags.append { Self::APPEND_BYTES_MAX } else { Self::REQUEST_BYTES_MAX }
    }

    pub(crate) async fn open(
        id: FileId,
        path: &Path,
        flags: OpenFlags,
        queue: &FileQueue,
    ) -> io::Result<Self> {
        let known =
            if flags.is_read_only() && !flags.direct { queue.open_known(id, path).await } else { None };
        let target = queue.new_target(id);
        let reply = match known {
            Some(reads) => FileReply::Opened(FileKind::Regular, Some(reads)),
            None => queue.execute(FileRequest::Open(id, path.into(), flags), target.clone()).await?,
        };
        let FileReply::Opened(kind, cached_reads) = reply else {
            panic!("the reply does not match its request")
        };
        Ok(Self { id, kind, flags, cached_reads, target, queue: queue.clone() })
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
        let reads = self.cache().filter(|_| !self.queue.is_burst_over())?;
        read(reads).inspect(|count| self.queue.count_cached_read(*count))
    }

    /// Returns `None` if reads must pass through the queue.
    pub(in crate::executor) fn cache(&self) -> Option<&dyn CachedReads> {
        self.cached_reads.as_deref().filter(|_| self.queue.may_bypass(Some(self.id)))
    }

    pub(crate) async fn yield_after_burst(&self) {
        self.queue.yield_after_burst().await;
    }

    pub(crate) async fn request_part(
        &self,
        buffer: Vec<u8>,
        offset: u64,
        length_max: usize,
    ) -> io::Result<Vec<u8>> {
        let length = length_max.min(Self::REQUEST_BYTES_MAX);
        self.access(FileAccess::Read { offset, length, buffer }).await.map(FileReply::into_bytes)
    }

    /// Returns whether this is a regular file or a block device.
    pub(crate) async fn has_offsets(&self) -> io::Result<bool> {
        const S_IFMT: u32 = 0o170_000;
        const S_IFBLK: u32 = 0o060_000;
        Ok(self.kind == FileKind::Regular || self.status().await?.mode & S_IFMT == S_IFBLK)
    }

    pub(crate) async fn status(&self) -> io::Result<FileStatus> {
        self.access(FileAccess::Status).await.map(FileReply::into_status)
    }

    /// The shutdown and the calls that take a path wait until the result is dropped.
    pub(crate) fn begin_background_write(&self) -> impl Drop + use<> {
        self.queue.background_writes().begin(self.id, self.kind == FileKind::Regular)
    }

    pub(crate) async fn wait_for_background_write(&self) {
        self.queue.background_writes().wait_for_file(self.id).await;
    }

    /// Writes all bytes, and copies none.
    pub(crate) async fn write_blob(&self, blob: &Blob, offset: u64) -> io::Result<()> {
        check_range(offset, blob.len())?;
        let mut written = 0;
        while written < blob.len() {
            let bytes = blob.slice(written..blob.len().min(written + self.write_bytes_max()));
            let length = bytes.len();
            let reply = self.access(FileAccess::Write { offset: offset + written as u64, bytes }).await?;
            written += self.check_written(reply.into_written(), length)?;
        }
        Ok(())
    }

    /// Returns the count of a write of `length` bytes. An append that a full disk has cut short is not continued, because its rest could
    /// follow another append.
    pub(crate) fn check_written(&self, count: usize, length: usize) -> io::Result<usize> {
        match count {
            0 => Err(ErrorKind::WriteZero.into()),
            count if count < length && self.flags.append => Err(ENOSPC.into()),
            count => Ok(count),
        }
    }

    pub(crate) async fn sync(&self, is_data: bool) -> io::Result<()> {
        self.queue.sync(&self.target, is_data).await
    }

    pub(crate) async fn access(&self, access: FileAccess) -> io::Result<FileReply> {
        // Linux would accept these buffers if they happened to be aligned.
        if self.flags.direct
            && matches!(
                access,
                FileAccess::Read { .. } | FileAccess::Write { .. } | FileAccess::WriteParts { .. }
            )
        {
            return Err(EINVAL.into());
        }
        self.queue.execute(FileRequest::Access(self.id, access), self.target.clone()).await
    }

    pub(crate) fn check_runtime(&self) -> io::Result<()> {
        self.queue.check_runtime()
    }
}

/// The kernel's offsets are signed, and it would take -1 for the position of the descriptor.
pub(crate) fn check_range(offset: u64, length: usize) -> io::Result<()> {
    match i64::try_from(offset.saturating_add(length as u64)) {
        Ok(_) => Ok(()),
        Err(_) => Err(EINVAL.into()),
    }
}
