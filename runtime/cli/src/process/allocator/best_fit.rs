//! An optional second heap for large blocks, for processes that must fit into little memory.
//!
//! mimalloc has twenty size classes between 16 and 512 KiB, with pages of up to 4 MiB. A freed block stays resident, and serves only its own
//! class. With values of mixed sizes, each class therefore keeps the memory of its own peak, which adds up to tens of megabytes. The
//! allocator of glibc merges free neighbours, and cuts a block of any size from the hole that fits best. However, it takes a lock and asks
//! for no huge pages, so a large process is better off without it.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::{c_int, c_void};
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// mimalloc keeps smaller blocks in its smallest pages.
const BLOCK_MIN: usize = 10 * 1024 + 1;
/// mimalloc gives each larger block its own pages.
const BLOCK_MAX: usize = 512 * 1024;
/// The holes are returned to the operating system once the heap has shrunk by this many bytes.
const SHRINKAGE_MIN: usize = 2 << 20;
/// The heap must stay shrunk for this long, so that buffers which are freed and allocated in every turn cause no page faults.
const TRIM_DELAY: Duration = Duration::from_millis(5);
/// Trimmed holes become resident again as blocks come and go. They are trimmed again after this many freed bytes, unless the blocks still
/// fill three quarters of the heap.
const TURNOVER_MAX: usize = 32 << 20;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);
static USAGE: Mutex<Usage> = Mutex::new(Usage::EMPTY);

unsafe extern "C" {
    safe fn mi_is_in_heap_region(address: *const c_void) -> bool;
}

/// Decides when to trim the heap. All sizes are in bytes.
struct Usage {
    live: usize,
    peak: usize,
    peak_since_trim: usize,
    freed_since_trim: usize,
    shrunk_at: Option<Instant>,
}

impl Usage {
    const EMPTY: Self = Self { live: 0, peak: 0, peak_since_trim: 0, freed_since_trim: 0, shrunk_at: None };

    /// Counts a change, and returns whether the heap must be trimmed.
    fn count(&mut self, allocated: usize, freed: usize, now: impl FnOnce() -> Instant) -> bool {
        self.live = self.live + allocated - freed;
        self.peak = self.peak.max(self.live);
        self.peak_since_trim = self.peak_since_trim.max(self.live);
        self.freed_since_trim += freed;
        let is_sparse = self.live + SHRINKAGE_MIN < self.peak / 4 * 3;
        let has_shrunk = self.live + SHRINKAGE_MIN <= self.peak_since_trim
            || (is_sparse && self.freed_since_trim >= TURNOVER_MAX);
        if !has_shrunk {
            self.shrunk_at = None;
            return false;
        }
        let now = now();
        let is_due = now - *self.shrunk_at.get_or_insert(now) >= TRIM_DELAY;
        if is_due {
            *self = Self { peak_since_trim: self.live, freed_since_trim: 0, shrunk_at: None, ..*self };
        }
        is_due
    }
}

/// Makes [`Unpadded`](super::Unpadded) take blocks of 10 to 512 KiB from glibc, which wastes less memory if their sizes vary. Call this
/// function before the cores start.
pub fn use_best_fit() {
    // All threads share one heap, because values move between cores. Only `count` trims that heap.
    let options = [
        (libc::M_ARENA_MAX, 1),
        (libc::M_MMAP_THRESHOLD, 2 * BLOCK_MAX as c_int),
        (libc::M_TRIM_THRESHOLD, c_int::MAX),
    ];
    for (option, value) in options {
        // SAFETY: glibc checks the option and its value, and existing blocks stay valid.
        unsafe { libc::mallopt(option, value) };
    }
    IS_ENABLED.store(true, Relaxed);
}

/// Whether a block of this size must pass through this module.
#[inline]
pub(super) fn applies_to(bytes: usize) -> bool {
    bytes >= BLOCK_MIN && IS_ENABLED.load(Relaxed)
}

/// Whether a live block of this size came from [`alloc`].
#[inline]
pub(super) fn owns(block: *mut u8, bytes: usize) -> bool {
    applies_to(bytes) && !mi_is_in_heap_region(block.cast())
}

/// Returns `None` if mimalloc should allocate the block. Such a call can still trim, so that an idle process returns the memory of both
/// heaps with the same dummy allocations.
#[inline(never)]
pub(super) fn alloc(layout: Layout) -> Option<*mut u8> {
    // SAFETY: the size is not zero.
    let block = (BLOCK_MIN..=BLOCK_MAX).contains(&layout.size()).then(|| unsafe { System.alloc(layout) });
    count(block.map_or(0, |_| layout.size()), 0);
    block
}

/// # Safety
/// [`alloc`] must have returned the block for this layout, and the block must not be used again.
#[inline(never)]
pub(super) unsafe fn dealloc(block: *mut u8, layout: Layout) {
    // SAFETY: the caller has the same obligations.
    unsafe { System.dealloc(block, layout) };
    count(0, layout.size());
}

/// Resizes a block, which may move between the heaps.
///
/// # Safety
/// The caller has the obligations of `GlobalAlloc::realloc`. `allocator` must be the one that allocates through this module.
#[inline(never)]
pub(super) unsafe fn realloc(
    allocator: &impl GlobalAlloc,
    block: *mut u8,
    layout: Layout,
    size: usize,
) -> *mut u8 {
    // SAFETY: the caller guarantees a live block and a valid size. A block is resized only by its own heap, and a copy stays within both blocks.
    unsafe {
        match (owns(block, layout.size()), (BLOCK_MIN..=BLOCK_MAX).contains(&size)) {
            (false, false) => mimalloc::MiMalloc.realloc(block, layout, size),
            (true, true) => {
                let resized = System.realloc(block, layout, size);
                if !resized.is_null() {
                    count(size, layout.size());
                }
                resized
            }
            _ => {
                let moved = allocator.alloc(Layout::from_size_align_unchecked(size, layout.align()));
                if !moved.is_null() {
                    moved.copy_from_nonoverlapping(block, size.min(layout.size()));
                    allocator.dealloc(block, layout);
                }
                moved
            }
        }
    }
}

fn count(allocated: usize, freed: usize) {
    if USAGE.lock().is_ok_and(|mut usage| usage.count(allocated, freed, Instant::now)) {
        // SAFETY: this function is thread-safe, and changes no live block.
        unsafe { libc::malloc_trim(0) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heap_is_trimmed_only_if_it_stays_shrunk() {
        let start = Instant::now();
        let mut usage = Usage::EMPTY;
        for turn in 0..100 {
            assert!(!usage.count(8 << 20, 0, || start + TRIM_DELAY * turn));
            assert!(!usage.count(0, 8 << 20, || start + TRIM_DELAY * turn));
        }
        assert!(usage.count(0, 0, || start + TRIM_DELAY * 100));
        assert!(!usage.count(0, 0, || start + TRIM_DELAY * 200));
    }

    #[test]
    fn a_block_keeps_its_contents_as_it_moves_between_the_heaps() {
        let mut block = vec![7_u8; BLOCK_MIN];
        use_best_fit();
        for bytes in [2 * BLOCK_MIN, BLOCK_MAX, BLOCK_MAX + 1, BLOCK_MIN, BLOCK_MIN - 1] {
            block.reserve_exact(bytes.saturating_sub(block.len()));
            block.resize(bytes, 7);
            block.shrink_to_fit();
            assert_eq!(owns(block.as_mut_ptr(), bytes), (BLOCK_MIN..=BLOCK_MAX).contains(&bytes));
            assert!(block.iter().all(|byte| *byte == 7));
        }
    }
}
