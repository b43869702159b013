//! Allocates the leaves of a large sorted set's B+ tree. A leaf is a buffer of consecutive elements (a [run](super::packed_run)) with a
//! little spare capacity. The run is stored directly after the reference counts of its `Arc`.

use super::packed_run::{self, Run};
use crate::values::block_size::ARC_OVERHEAD;
use core::ops::Range;
use prefetch_index::prefetch_index;
use std::sync::Arc;

/// A leaf with more bytes than this is split. The limit leaves room for the element that causes the split, so a leaf never exceeds 1 KiB.
/// An element takes at least four bytes, so the number of elements in a leaf fits in one byte.
pub(super) const LEAF_BYTES_MAX: usize = 1024 - ARC_OVERHEAD - 64;
/// The allocation of a leaf is a multiple of this size, which matches the allocator's size classes.
const LEAF_STEP: usize = 128;
/// The leaves of a tree that is built at once are filled to this size, which leaves room for insertions.
pub(super) const FILLED_LEAF_BYTES: usize = 6 * LEAF_STEP - ARC_OVERHEAD;
const CACHE_LINE: usize = 64;

/// Prefetches all cache lines of a leaf at once, so that a binary search waits for memory only once.
#[inline]
pub(super) fn prefetched(leaf: &[u8]) -> Run<'_> {
    (0..leaf.len()).step_by(CACHE_LINE).for_each(|index| prefetch_index(leaf, index));
    Run::new(leaf)
}

/// Copies a run into a new leaf of at least `size` bytes.
pub(super) fn new_leaf(run: &[u8], size: usize) -> Arc<[u8]> {
    let mut buffer = [0; LEAF_BYTES_MAX + LEAF_STEP];
    let used = Run::new(run).size();
    buffer[..used].copy_from_slice(&run[..used]);
    Arc::from(&buffer[..(ARC_OVERHEAD + size).next_multiple_of(LEAF_STEP) - ARC_OVERHEAD])
}

/// Moves a leaf to an allocation of at least `size` bytes, and updates `bytes`, which is the total memory of the tree.
pub(super) fn resize_leaf(leaf: &mut Arc<[u8]>, size: usize, bytes: &mut usize) {
    *bytes -= leaf.len();
    *leaf = new_leaf(leaf, size);
    *bytes += leaf.len();
}

/// Removes elements from a leaf, and shrinks the leaf's allocation if much of it is then unused.
pub(super) fn remove_from_leaf(leaf: &mut Arc<[u8]>, indexes: Range<usize>, bytes: &mut usize) {
    let size = packed_run::remove(Arc::make_mut(leaf), indexes);
    if leaf.len() - size >= LEAF_STEP + LEAF_STEP / 2 {
        resize_leaf(leaf, size, bytes);
    }
}
