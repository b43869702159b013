//! The reads and writes of a [`File`] that take an offset. They neither use nor move its cursor.

use super::file::File;
use crate::executor::fs::{Descriptor, check_range};
use machine::Blob;
use machine::errno::ESPIPE;
use machine::file_io::{FileAccess, PARTS_MAX};
use std::io::{self, ErrorKind};

/// Reads and writes at offsets. They take `&self`, so the tasks of a core can share the file in an `Rc`.
///
/// Operations that run concurrently take effect in any order. If you drop the future of a change, such as a write or a rename, any part
/// of the change may still happen. Later operations of the same `File` wait for it, and so do all calls on this core that take a path.
impl File {
    /// Reads from an offset, and returns the number of bytes. It fills the buffer unless the file ends first.
    pub async fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let file = self.for_reading(offset, buffer.len()).await?;
        let mut filled = 0;
        while filled < buffer.len() {
            let (rest, at) = (&mut buffer[filled..], offset + filled as u64);
            file.yield_after_burst().await;
            let count = match file.read_cached(rest, at) {
                Some(count) => count,
                None => io::Read::read(&mut &file.request_part(Vec::new(), at, rest.len()).await?[..], rest)?,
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
        let file = self.for_reading(offset, length).await?;
        buffer.clear();
        while let filled = buffer.len()
            && filled < length
        {
            buffer = file.read_part(buffer, offset + filled as u64, length - filled).await?;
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

    /// Writes all bytes at an offset. A gap after the old end of the file reads as zeros. As on Linux, a file that
    /// [appends](super::OpenOptions::append) ignores the offset.
    ///
    /// # Errors
    /// After an error, such as `StorageFull`, a part of the bytes may have been written.
    pub async fn write_all_at(&self, bytes: &[u8], mut offset: u64) -> io::Result<()> {
        check_range(offset, bytes.len())?;
        for part in bytes.chunks(self.shared.file.write_bytes_max()) {
            self.write_owned_at(part.to_vec(), offset).await?;
            offset += part.len() as u64;
        }
        Ok(())
    }

    /// Like [`write_all_at`](Self::write_all_at), but takes a `Vec<u8>` or a [`Blob`], and does not copy it. Returns the bytes, whose
    /// buffer [`Blob::into_vec`] can recover. To keep them after an error too, pass a clone of a blob.
    pub async fn write_owned_at(&self, bytes: impl Into<Blob>, offset: u64) -> io::Result<Blob> {
        let blob: Blob = bytes.into();
        let file = self.for_writing(offset, blob.len()).await?;
        file.write_blob(&blob, offset).await.map(|()| blob)
    }

    /// Like [`write_owned_at`](Self::write_owned_at), for parts that follow each other, such as the header and the body of a record. Up
    /// to 2 MiB take one write. The parts are copied only if there are more than 1,024.
    pub async fn write_vectored_at(
        &self,
        parts: impl IntoIterator<Item: Into<Blob>>,
        mut offset: u64,
    ) -> io::Result<()> {
        let parts: Vec<Blob> = parts.into_iter().map(Into::into).collect();
        let length = parts.iter().map(|part| part.len()).sum();
        let file = self.for_writing(offset, length).await?;
        let mut written = 0;
        if (1..=Descriptor::APPEND_BYTES_MAX).contains(&length) {
            let parts = match parts.len() {
                ..=PARTS_MAX => parts.clone(),
                _ => vec![Vec::from_iter(parts.iter().map(|part| &part[..])).concat().into()],
            };
            let reply = file.access(FileAccess::WriteParts { offset, parts }).await?;
            written = file.check_written(reply.into_written(), length)?;
        }
        for part in parts {
            if written < part.len() {
                file.write_blob(&part.slice(written..part.len()), offset + written as u64).await?;
            }
            written = written.saturating_sub(part.len());
            offset += part.len() as u64;
        }
        Ok(())
    }

    /// Checks a range, and waits for the last write at the cursor.
    pub(super) async fn for_reading(&self, offset: u64, length: usize) -> io::Result<&Descriptor> {
        check_range(offset, length)?;
        if !self.shared.has_offsets {
            return Err(ESPIPE.into());
        }
        if self.shared.is_writing.get() {
            self.shared.file.wait_for_background_write().await;
        }
        Ok(&self.shared.file)
    }

    /// Like [`for_reading`](Self::for_reading), but also returns the error of that write.
    pub(super) async fn for_writing(&self, offset: u64, length: usize) -> io::Result<&Descriptor> {
        self.for_reading(offset, length).await?;
        self.discard_read();
        self.shared.flushed().await
    }
}
