//! The sizes of a collection's heap blocks. Compaction, which defragments the heap, estimates the wasted memory in each of the allocator's
//! size classes. A collection's mean block size determines the class in which its memory is counted.

/// The bytes that the allocation of an `Arc` needs besides its contents: two reference counts.
pub(super) const ARC_OVERHEAD: usize = 2 * size_of::<usize>();

/// The mean size of a collection's blocks, in bytes. The stored mean is updated only when the true mean differs from it by more than a
/// quarter. Otherwise a mean that hovers between two size classes would start one pass of compaction after another.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BlockSize(usize);

impl BlockSize {
    pub(super) fn get(self) -> usize {
        self.0
    }

    #[inline]
    pub(super) fn update(&mut self, bytes: usize, blocks: usize) {
        let expected = self.0 * blocks;
        if blocks > 0 && bytes.abs_diff(expected) > expected / 4 {
            self.0 = bytes / blocks;
        }
    }
}

/// Rounds a number of bytes up to the size of the block that the allocator would use. There are four sizes per power of two.
pub(super) fn size_class(bytes: usize) -> usize {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16))
}
