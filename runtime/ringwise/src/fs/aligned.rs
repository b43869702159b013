//! Direct I/O, and its buffers.

use super::file::File;
use crate::executor::fs::Descriptor;
use machine::file_io::{AlignedBlocks, BLOCK, FileAccess};
use std::fmt;
use std::io;
use std::ops::{Deref, DerefMut};

/// Bytes at an aligned address, for [direct I/O](super::OpenOptions::direct). It dereferences to a slice.
#[derive(Clone, Default)]
pub struct AlignedBuffer(AlignedBlocks);

impl AlignedBuffer {
    /// The offset and the length of direct I/O must be multiples of this number of bytes, 4,096. Many real disks also accept multiples of
    /// 512, but the simulator does not.
    pub const ALIGNMENT: usize = BLOCK;

    /// Returns a buffer of `length` zeros.
    #[must_use]
    pub fn zeroed(length: usize) -> Self {
        Self(AlignedBlocks::zeros(length))
    }

    /// Truncates the buffer, or extends it with zeros. It keeps its memory.
    pub fn resize(&mut self, length: usize) {
        let kept = self.len().min(length);
        self.0.set_len(length);
        self[kept..].fill(0);
    }

    /// Appends bytes.
    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.0.extend(bytes);
    }

    /// Extends the buffer with zeros to a multiple of [`ALIGNMENT`](Self::ALIGNMENT).
    pub fn pad(&mut self) {
        self.resize(self.len().next_multiple_of(BLOCK));
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.0.bytes()
    }
}

impl DerefMut for AlignedBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        self.0.bytes_mut()
    }
}

impl fmt::Debug for AlignedBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AlignedBuffer of {} bytes", self.len())
    }
}

/// [Direct I/O](super::OpenOptions::direct). These methods copy nothing, and return their buffer for the next call. They also work on
/// a file that uses the page cache, which needs no alignment.
impl File {
    /// Fills a buffer from an offset. If the file ends first, the buffer is truncated.
    ///
    /// # Errors
    /// Fails with `InvalidInput` unless the offset and the buffer's length are [aligned](AlignedBuffer::ALIGNMENT).
    pub async fn read_aligned_at(&self, buffer: AlignedBuffer, offset: u64) -> io::Result<AlignedBuffer> {
        let file = self.for_reading(offset, buffer.len()).await?;
        let (mut buffer, count) = transfer(file, false, buffer.0, offset).await?;
        buffer.set_len(count);
        Ok(AlignedBuffer(buffer))
    }

    /// Writes a whole buffer at an offset.
    ///
    /// # Errors
    /// Fails with `InvalidInput` unless the offset and the buffer's length are [aligned](AlignedBuffer::ALIGNMENT). After another error,
    /// a part of the bytes may have been written.
    pub async fn write_aligned_at(&self, buffer: AlignedBuffer, offset: u64) -> io::Result<AlignedBuffer> {
        let file = self.for_writing(offset, buffer.len()).await?;
        transfer(file, true, buffer.0, offset).await.map(|(buffer, _)| AlignedBuffer(buffer))
    }
}

/// Returns the buffer, and the number of bytes that were read or written.
async fn transfer(
    file: &Descriptor,
    is_write: bool,
    mut buffer: AlignedBlocks,
    offset: u64,
) -> io::Result<(AlignedBlocks, usize)> {
    let mut done = 0;
    while done < buffer.len() {
        let length = (buffer.len() - done).min(Descriptor::APPEND_BYTES_MAX);
        let range = done..done + length;
        let access = FileAccess::Blocks { is_write, offset: offset + done as u64, buffer, range };
        let count;
        (buffer, count) = file.access(access).await?.into_blocks();
        done += if is_write { file.check_written(count, length)? } else { count };
        // Only the end of the file cuts a direct read within a block, and a further read would be misaligned.
        if count == 0 || (!is_write && file.flags.direct && !count.is_multiple_of(BLOCK)) {
            break;
        }
    }
    Ok((buffer, done))
}
