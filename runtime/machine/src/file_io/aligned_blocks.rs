//! Reusable buffers for direct I/O (`O_DIRECT`), which requires whole blocks at aligned addresses.

use rkyv::util::AlignedVec;

/// The block size in bytes. It satisfies the `O_DIRECT` alignment of address, length and offset on nearly all disks.
/// The log writes to other disks through the page cache.
pub const BLOCK: usize = 4096;

/// When a buffer is cleared, it keeps at most this many bytes of memory for reuse.
const KEPT_MAX: usize = 16 * 1024 * 1024;
/// A buffer of this many bytes reserves `KEPT_MAX`, so that it can grow without moving. Untouched pages take no memory.
const LARGE: usize = 2 * 1024 * 1024;

/// Bytes stored in aligned blocks. The last block is padded with zeros.
#[derive(Clone, Default)]
pub struct AlignedBlocks {
    /// The blocks past `length` hold stale bytes, so that reusing them needs no initialization.
    blocks: AlignedVec<BLOCK>,
    length: usize,
}

impl AlignedBlocks {
    #[must_use]
    pub fn zeros(length: usize) -> Self {
        let mut blocks = AlignedVec::with_capacity(length.next_multiple_of(BLOCK));
        blocks.resize(length.next_multiple_of(BLOCK), 0);
        Self { blocks, length }
    }

    pub fn clear(&mut self) {
        self.length = 0;
        self.shrink_if_over(KEPT_MAX);
    }

    #[inline]
    #[must_use]
    #[allow(clippy::len_without_is_empty, reason = "no caller needs it")]
    pub fn len(&self) -> usize {
        self.length
    }

    /// Returns the bytes of memory that have been in use.
    #[inline]
    #[must_use]
    pub fn memory(&self) -> usize {
        self.blocks.len()
    }

    /// Frees the unused memory if the buffer has more than `bytes`. This moves the contents.
    pub fn shrink_if_over(&mut self, bytes: usize) {
        if bytes.max(self.length).next_multiple_of(BLOCK) < self.memory() {
            let mut blocks = AlignedVec::with_capacity(self.whole().len());
            blocks.extend_from_slice(self.whole());
            self.blocks = blocks;
        }
    }

    /// Changes the length. Added bytes have arbitrary values, so the caller must overwrite them.
    #[inline]
    pub fn set_len(&mut self, length: usize) {
        let end = length.next_multiple_of(BLOCK);
        if end > self.memory() {
            if (LARGE..KEPT_MAX).contains(&end) {
                self.blocks.reserve_exact(KEPT_MAX - self.blocks.len());
            }
            self.blocks.resize(end, 0);
        } else if length < self.length || end > self.length.next_multiple_of(BLOCK) {
            self.blocks.as_mut_slice()[length..end].fill(0);
        }
        self.length = length;
    }

    #[inline]
    pub fn extend(&mut self, bytes: &[u8]) {
        let from = self.length;
        self.set_len(from + bytes.len());
        copy(&mut self.bytes_mut()[from..], bytes);
    }

    /// Returns the bytes, including the padding.
    #[inline]
    #[must_use]
    pub fn whole(&self) -> &[u8] {
        &self.blocks.as_slice()[..self.length.next_multiple_of(BLOCK)]
    }

    /// Returns the bytes without the padding.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.blocks.as_slice()[..self.length]
    }

    #[inline]
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.blocks.as_mut_slice()[..self.length]
    }
}

impl std::fmt::Debug for AlignedBlocks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AlignedBlocks({})", self.length)
    }
}

/// Like `copy_from_slice`, but avoids a slow case of AMD's Zen 3.
///
/// glibc copies more than 2 KiB with `rep movsb`. That instruction copies 3 GB/s instead of 40 if the target's offset in its page is 1 to
/// 31 bytes beyond the source's. The case is common, because a long record has its own pages, and follows a short prefix in its block.
#[inline]
fn copy(target: &mut [u8], source: &[u8]) {
    const PAGE: usize = 4096;
    const PIECE_MAX: usize = 2048;
    let distance = target.as_ptr().addr().wrapping_sub(source.as_ptr().addr()) % PAGE;
    if source.len() <= PIECE_MAX || !(1..32).contains(&distance) {
        return target.copy_from_slice(source);
    }
    for (target, source) in target.chunks_mut(PIECE_MAX).zip(source.chunks(PIECE_MAX)) {
        target.copy_from_slice(source);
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

    #[test]
    fn long_bytes_are_appended_intact_at_any_distance_within_a_page() {
        let mut source = AlignedBlocks::zeros(5000);
        source.bytes_mut().iter_mut().zip((1..=251).cycle()).for_each(|(byte, value)| *byte = value);
        for offset in 0..40 {
            let mut blocks = AlignedBlocks::zeros(offset);
            blocks.extend(source.bytes());
            assert_eq!(&blocks.bytes()[offset..], source.bytes(), "{offset}");
        }
    }
}
