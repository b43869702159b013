//! Moves heap blocks out of sparsely used allocator pages. A block is moved by copying it into an ordinary new allocation, so no special
//! allocator API is needed.
//!
//! mimalloc serves each size class from one page until that page is full. A page that has received a copied block
//! during a pass is therefore full or soon will be, so the blocks in that page need not move. All remaining blocks are
//! copied, which fills the holes in some pages and empties the other pages. Copying all blocks would cost more and gain
//! less, because it would open new holes in the pages that were just filled.
//!
//! A block's address determines only whether the block is copied. The work that is counted against a step's budget does
//! not depend on addresses, so simulations stay deterministic. With another allocator, relocation is harmless but may
//! free less memory.

use std::sync::Arc;

const KIB: usize = 1024;

/// A block that is larger than this has an allocator page to itself, so moving it would gain nothing.
pub(super) const SHARED_PAGE_BLOCK_MAX: usize = 512 * KIB;

/// The smallest allocator page.
const PAGE_MIN: usize = 64 * KIB;

/// The number of bits in `Relocator::filled`, which has one bit per page. The bitmap covers 64 GiB of addresses. In a larger heap, several
/// pages share a bit, so some blocks are not moved although they could be.
const PAGE_BITS: usize = 1 << 20;

/// A block costs one unit of work, plus one unit for every `BYTES_PER_WORK` bytes of its size.
const BYTES_PER_WORK: usize = KIB;

/// Moves heap blocks during one pass of a [`Compactor`](super::Compactor), and limits the work of each step.
#[derive(Debug)]
pub struct Relocator {
    /// The pages that have received a block, one bit each.
    filled: Vec<u64>,
    work_left: usize,
}

impl Relocator {
    pub(super) fn new() -> Self {
        Self { filled: vec![0; PAGE_BITS / 64], work_left: 0 }
    }

    pub(super) fn begin_step(&mut self, work: usize) {
        self.work_left = work;
    }

    pub(super) fn charge(&mut self, work: usize) {
        self.work_left = self.work_left.saturating_sub(work);
    }

    /// Whether the current step has used up its work budget, in which case the caller should return.
    #[must_use]
    pub const fn is_exhausted(&self) -> bool {
        self.work_left == 0
    }

    /// Moves the contents of a box to a new allocation, if that helps to empty a page.
    pub fn boxed<T: ?Sized>(&mut self, block: &mut Box<T>)
    where
        Box<T>: Clone,
    {
        self.relocate(
            block,
            size_of_val::<T>(block),
            |block| core::ptr::from_ref::<T>(block).addr(),
            |block| block.clone(),
        );
    }

    /// Moves reference-counted bytes to a new allocation, if that helps to empty a page. Bytes with several owners are
    /// not moved.
    pub fn counted(&mut self, bytes: &mut Arc<[u8]>) {
        if Arc::strong_count(bytes) > 1 {
            return self.charge(1);
        }
        let block = 2 * size_of::<usize>() + bytes.len();
        self.relocate(bytes, block, |bytes| bytes.as_ptr().addr(), |bytes| Arc::from(&bytes[..]));
    }

    /// Moves the items of a vector to a new allocation of the same capacity, if that helps to empty a page.
    pub fn vec<T>(&mut self, items: &mut Vec<T>) {
        let bytes = items.capacity() * size_of::<T>();
        let address = |items: &Vec<T>| items.as_ptr().addr();
        self.relocate(items, bytes, address, |items| super::room::moved(items, items.capacity()));
    }

    /// Moves the heap block that `owner` holds, by replacing `owner` with the result of `copy`. The block stays where it is if its page has
    /// already received a copied block in this pass. `bytes` is the size of the block.
    pub(super) fn relocate<T>(
        &mut self,
        owner: &mut T,
        bytes: usize,
        address: impl Fn(&T) -> usize,
        copy: impl FnOnce(&mut T) -> T,
    ) {
        let Some(page_size) = page_size(bytes) else { return self.charge(1) };
        self.charge(1 + bytes / BYTES_PER_WORK);
        let bit_of = |owner: &T| {
            let page = (address(owner) & !(page_size - 1)) / PAGE_MIN % PAGE_BITS;
            (page / 64, 1 << (page % 64))
        };
        let (word, bit) = bit_of(owner);
        if self.filled[word] & bit == 0 {
            *owner = copy(owner);
            let (word, bit) = bit_of(owner);
            self.filled[word] |= bit;
        }
    }
}

/// Returns the size and alignment of the pages in which mimalloc 3 keeps blocks of `block` bytes, or `None` if such
/// blocks do not share a page.
fn page_size(block: usize) -> Option<usize> {
    match block {
        0 => None,
        _ if block <= 10 * KIB => Some(PAGE_MIN),
        _ if block <= 80 * KIB => Some(512 * KIB),
        _ => (block <= SHARED_PAGE_BLOCK_MAX).then_some(4096 * KIB),
    }
}

/// Makes the allocator return free pages to the operating system, if they have been free for at least its purge delay.
///
/// mimalloc returns pages (it calls this purging) only when it allocates or frees a page, so an idle process would otherwise keep its free
/// pages.
pub fn purge_free_pages() {
    // Each of these allocations makes mimalloc purge at least a quarter of its arenas, so four allocations cover them
    // all. The allocated memory is never touched.
    for _ in 0..4 {
        core::hint::black_box(Vec::<u8>::with_capacity(2 * SHARED_PAGE_BLOCK_MAX));
    }
}
