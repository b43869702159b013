//! Tracks how much memory a table uses in each of the allocator's size classes. A block that is freed in one class
//! cannot be reused for another class, so [compaction](super::compaction) estimates the wasted memory from how far each
//! class has fallen below its peak.

use super::relocation::SHARED_PAGE_BLOCK_MAX;

/// Blocks of up to this many bytes are counted in the smallest class.
const BLOCK_MIN: usize = 128;

/// The class for all memory that belongs to no other class, which is mostly the chunks that store small entries.
const STRUCTURE: usize = 0;

/// The number of classes.
pub(super) const CLASSES: usize = class_of(usize::MAX) + 1;

/// Returns the class of a block. There are four classes between powers of two, and one more class for all blocks that
/// are so large that each has its own allocator page.
const fn class_of(block: usize) -> usize {
    let last_byte = match block {
        ..=BLOCK_MIN => BLOCK_MIN,
        SHARED_PAGE_BLOCK_MAX.. => SHARED_PAGE_BLOCK_MAX,
        _ => block - 1,
    };
    let power = last_byte.ilog2();
    1 + (power - BLOCK_MIN.ilog2()) as usize * 4 + (last_byte >> (power - 2)) % 4
}

/// The heap memory of one large entry. Small entries are packed into their segment's chunks, but a large entry has its own allocations.
#[derive(Clone, Copy, Debug)]
pub(super) struct Footprint {
    /// The size in bytes of the allocations that hold most of the entry. All of `bytes` is counted in the class of this size.
    pub(super) block: usize,
    pub(super) bytes: usize,
}

/// The memory that a table's large entries use outside the chunks, summed for each size class.
#[derive(Debug)]
pub(super) struct SizeClasses {
    turnover: usize,
    bytes: [usize; CLASSES],
}

impl Default for SizeClasses {
    fn default() -> Self {
        Self { turnover: 0, bytes: [0; CLASSES] }
    }
}

impl SizeClasses {
    #[inline]
    pub(super) fn add(&mut self, footprint: Footprint) {
        self.bytes[class_of(footprint.block)] += footprint.bytes;
    }

    #[inline]
    pub(super) fn remove(&mut self, footprint: Footprint) {
        self.bytes[class_of(footprint.block)] -= footprint.bytes;
    }

    /// Records that the table has grown or shrunk by this many bytes.
    #[inline]
    pub(super) fn count_turnover(&mut self, bytes: usize) {
        self.turnover = self.turnover.wrapping_add(bytes);
    }

    /// The sum of all growth and shrinkage of the table, in bytes. It wraps around.
    #[inline]
    pub(super) const fn turnover(&self) -> usize {
        self.turnover
    }

    /// Returns the memory in each class, in bytes. `total` is the memory of the whole table. The part of `total` that belongs to no other
    /// class is assigned to `STRUCTURE`.
    pub(super) fn with_structure(&self, total: usize) -> [usize; CLASSES] {
        let mut bytes = self.bytes;
        // The classes can add up to more than `total`, because they include cleared entries that have not been freed yet.
        bytes[STRUCTURE] = total.saturating_sub(bytes.iter().sum());
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::room::size_class_bytes;

    #[test]
    fn blocks_share_a_class_exactly_if_the_allocator_rounds_them_to_the_same_size() {
        for block in BLOCK_MIN + 1..SHARED_PAGE_BLOCK_MAX - 1 {
            let step = usize::from(size_class_bytes(block) != size_class_bytes(block + 1));
            assert_eq!(class_of(block + 1), class_of(block) + step, "{block} bytes");
        }
        assert_ne!(class_of(0), STRUCTURE);
    }
}
