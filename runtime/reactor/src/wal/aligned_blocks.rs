//! Reusable buffers for direct I/O (`O_DIRECT`), which requires whole blocks at aligned addresses.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::slice;

/// The block size in bytes. It satisfies the `O_DIRECT` alignment of address, length and offset on nearly all disks.
/// Other disks are written through the page cache ([`supports_direct_writes`]).
pub(super) const BLOCK: usize = 4096;

/// When a buffer is cleared, it keeps at most this many bytes of memory for reuse.
const KEPT_MAX: usize = 16 * 1024 * 1024;
/// A buffer of this many bytes reserves `KEPT_MAX`, so that it can grow without moving. Untouched pages take no memory.
const LARGE: usize = 2 * 1024 * 1024;

/// Whether this file supports direct writes of our block size. A successful open with `O_DIRECT` is no proof:
/// the disk may need larger blocks, and a file system that journals data accepts the flag but still uses the page
/// cache. Returns `None` if the kernel does not report the required alignment, which is the case before Linux 6.1 and
/// on some file systems.
pub(super) fn supports_direct_writes(file: &File) -> Option<bool> {
    // SAFETY: an all-zero `statx` is valid.
    let mut found: libc::statx = unsafe { std::mem::zeroed() };
    let (fd, flags, mask) = (file.as_raw_fd(), libc::AT_EMPTY_PATH, libc::STATX_DIOALIGN);
    // SAFETY: the descriptor is open, the path is a valid C string, and `found` is valid for writes.
    let result = unsafe { libc::statx(fd, c"".as_ptr(), flags, mask, &raw mut found) };
    let is_known = result == 0 && found.stx_mask & mask != 0;
    is_known.then(|| suits_blocks(found.stx_dio_mem_align) && suits_blocks(found.stx_dio_offset_align))
}

/// Whether our blocks satisfy this alignment. An alignment of 0 means that direct I/O is unsupported.
fn suits_blocks(alignment: u32) -> bool {
    alignment != 0 && BLOCK.is_multiple_of(alignment as usize)
}

#[derive(Clone, Copy)]
#[repr(C, align(4096))]
struct Block([u8; BLOCK]);

/// Bytes stored in aligned blocks. The last block is padded with zeros.
#[derive(Default)]
pub(super) struct AlignedBlocks {
    /// The blocks past `length` hold stale bytes, so that reusing them needs no initialization.
    blocks: Vec<Block>,
    length: usize,
}

impl AlignedBlocks {
    pub(super) fn zeros(length: usize) -> Self {
        Self { blocks: vec![Block([0; BLOCK]); length.div_ceil(BLOCK)], length }
    }

    pub(super) fn clear(&mut self) {
        self.length = 0;
        self.shrink_if_over(KEPT_MAX);
    }

    pub(super) fn len(&self) -> usize {
        self.length
    }

    /// Returns the bytes of memory that have been in use.
    pub(super) fn memory(&self) -> usize {
        self.blocks.len() * BLOCK
    }

    /// Frees the unused memory if the buffer has more than `bytes`. This moves the contents.
    pub(super) fn shrink_if_over(&mut self, bytes: usize) {
        let count = bytes.max(self.length).div_ceil(BLOCK);
        if count < self.blocks.len() {
            self.blocks = self.blocks[..self.length.div_ceil(BLOCK)].to_vec();
        }
    }

    /// Changes the length. Added bytes have arbitrary values, so the caller must overwrite them.
    pub(super) fn set_len(&mut self, length: usize) {
        let end = length.next_multiple_of(BLOCK);
        if end > self.memory() {
            if (LARGE..KEPT_MAX).contains(&end) {
                self.blocks.reserve_exact(KEPT_MAX / BLOCK - self.blocks.len());
            }
            self.blocks.resize(end / BLOCK, Block([0; BLOCK]));
        } else if length < self.length || end > self.length.next_multiple_of(BLOCK) {
            self.memory_mut()[length..end].fill(0);
        }
        self.length = length;
    }

    pub(super) fn extend(&mut self, bytes: &[u8]) {
        let from = self.length;
        self.set_len(from + bytes.len());
        self.bytes_mut()[from..].copy_from_slice(bytes);
    }

    /// Returns the bytes, including the padding.
    pub(super) fn whole(&self) -> &[u8] {
        let blocks = &self.blocks[..self.length.div_ceil(BLOCK)];
        // SAFETY: a block is a byte array without padding, and the blocks are contiguous.
        unsafe { slice::from_raw_parts(blocks.as_ptr().cast(), blocks.len() * BLOCK) }
    }

    fn memory_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `whole`, and the borrow is exclusive.
        unsafe { slice::from_raw_parts_mut(self.blocks.as_mut_ptr().cast(), self.blocks.len() * BLOCK) }
    }

    /// Returns the bytes without the padding.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.whole()[..self.length]
    }

    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        let length = self.length;
        &mut self.memory_mut()[..length]
    }
}

impl std::fmt::Debug for AlignedBlocks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AlignedBlocks({})", self.length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_stay_in_order_aligned_and_padded_with_zeros() {
        let mut blocks = AlignedBlocks::default();
        let bytes: Vec<u8> = (0..3 * BLOCK + 17).map(|index| index as u8 | 1).collect();
        for part in bytes.chunks(1000) {
            blocks.extend(part);
        }
        assert_eq!(blocks.bytes(), bytes);
        assert_eq!(blocks.whole().as_ptr() as usize % BLOCK, 0);
        assert_eq!(blocks.whole().len(), 4 * BLOCK);
        assert!(blocks.whole()[bytes.len()..].iter().all(|byte| *byte == 0));
        blocks.clear();
        blocks.extend(b"x");
        assert_eq!(blocks.whole()[..2], [b'x', 0]);
    }
}
