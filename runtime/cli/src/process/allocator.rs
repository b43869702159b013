//! The global allocators. [`Unpadded`] is for programs that must use little memory, and return freed memory to the operating system
//! quickly. The others use [`MiMalloc`] as it is. Only a program's `main.rs` may install one.

#![allow(unsafe_code, reason = "an allocator cannot be written without it")]

pub use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{c_int, c_long, c_void};

/// Every block of mimalloc has at least this alignment.
const BLOCK_ALIGNMENT: usize = align_of::<usize>();

/// mimalloc gives this alignment to every block whose size is a multiple of 16, as C requires of `malloc`. Rounding the size up
/// is therefore enough to obtain it. Lua requests this alignment for all its objects.
const MALLOC_ALIGNMENT: usize = 16;

/// The number of the mimalloc option that sets how long free pages are kept before they are returned to the operating system.
/// See `mi_option_t` in mimalloc.h.
const PURGE_DELAY: c_int = 15;

unsafe extern "C" {
    fn mi_option_set_default(option: c_int, value: c_long);
    safe fn mi_malloc(size: usize) -> *mut c_void;
    safe fn mi_zalloc(size: usize) -> *mut c_void;
    fn mi_realloc(block: *mut c_void, size: usize) -> *mut c_void;
}

/// Allocates with mimalloc. The alignment is passed to mimalloc only if it exceeds [`BLOCK_ALIGNMENT`], which every block has
/// anyway. `alloc` also obtains [`MALLOC_ALIGNMENT`] without passing it, by rounding the size up.
///
/// [`MiMalloc`] passes the alignment with every request, and mimalloc then often pads the request by `alignment - 1` bytes. A
/// request that fills a size class exactly would get a block of the next class, which is up to a quarter larger.
pub struct Unpadded;

// SAFETY: every block comes from mimalloc, with at least the requested size and alignment. mimalloc frees and resizes a block in the same
// way, no matter which mimalloc function allocated the block. None of these functions unwinds.
unsafe impl GlobalAlloc for Unpadded {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= BLOCK_ALIGNMENT {
            return mi_malloc(layout.size()).cast();
        }
        if layout.align() == MALLOC_ALIGNMENT {
            return mi_malloc(layout.pad_to_align().size()).cast();
        }
        // SAFETY: the caller has the same obligations.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= BLOCK_ALIGNMENT {
            return mi_zalloc(layout.size()).cast();
        }
        // SAFETY: the caller has the same obligations.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller passes a live block of this allocator, and thus of mimalloc.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if layout.align() <= BLOCK_ALIGNMENT {
            // SAFETY: the caller passes a live block of this allocator, and thus of mimalloc.
            return unsafe { mi_realloc(block.cast(), size).cast() };
        }
        // SAFETY: the caller has the same obligations.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}

/// Sets the time after which free pages are returned to the operating system. The environment variable `MIMALLOC_PURGE_DELAY`
/// takes precedence, and mimalloc's own default is one second. Call this function while the process has only one thread.
pub fn set_purge_delay_ms(delay_ms: c_long) {
    // SAFETY: this is the allocator's own function. It checks the option's number, and no other thread reads options yet.
    unsafe { mi_option_set_default(PURGE_DELAY, delay_ms) };
}

/// Makes the first `bytes` of the heap use small pages. Call this function at the start of the process.
///
/// mimalloc asks for transparent huge pages, which speed up look-ups in a large heap. However, the first blocks of every size class and
/// every thread lie far apart, so huge pages would make about 20 MB of unused memory resident.
pub fn start_with_small_pages(bytes: usize) {
    const HUGE_PAGE: usize = 2 << 20;
    let block = core::hint::black_box(Box::new(0_u8));
    let start = core::ptr::from_ref(&*block).map_addr(|address| address / HUGE_PAGE * HUGE_PAGE);
    // SAFETY: this advice changes the contents of no memory. If the call fails, the process only uses more memory.
    unsafe { libc::madvise(start.cast_mut().cast(), bytes, libc::MADV_NOHUGEPAGE) };
}

/// Extends the small pages over the first blocks of many cores. With huge pages, each idle core would keep about 6 MiB resident.
pub(crate) fn prepare_for_cores(cores: usize) {
    /// This many cores waste too little memory to give up the speed of huge pages.
    const FEW_CORES: usize = 4;
    /// The address space over which the first blocks of a core are scattered.
    const BYTES_PER_CORE: usize = 16 << 20;
    if cores > FEW_CORES {
        start_with_small_pages(cores * BYTES_PER_CORE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: Unpadded = Unpadded;

    unsafe extern "C" {
        fn mi_usable_size(block: *const c_void) -> usize;
    }

    #[test]
    fn a_request_that_fills_a_size_class_gets_a_block_of_that_class() {
        for bytes in [48, 192, 1280, 3072] {
            for words in [Vec::<u64>::with_capacity(bytes / 8), vec![0; bytes / 8]] {
                // SAFETY: the vector owns a live block of mimalloc.
                assert_eq!(unsafe { mi_usable_size(words.as_ptr().cast()) }, bytes);
            }
        }
    }

    #[test]
    fn blocks_of_any_size_get_the_alignment_of_malloc() {
        for size in 1..2000 {
            let layout = Layout::from_size_align(size, MALLOC_ALIGNMENT).unwrap();
            // SAFETY: the size is not zero.
            for block in [(); 4].map(|()| unsafe { ALLOCATOR.alloc(layout) }) {
                assert_eq!(block.addr() % MALLOC_ALIGNMENT, 0, "{size}");
                // SAFETY: the block was allocated with this layout.
                unsafe { ALLOCATOR.dealloc(block, layout) };
            }
        }
    }

    #[test]
    fn a_large_alignment_is_kept_when_a_block_grows() {
        #[repr(align(256))]
        struct Aligned(u8);
        let mut items = Vec::new();
        for number in 0..100 {
            items.reserve_exact(1);
            items.push(Aligned(number));
            assert_eq!(core::hint::black_box(items.as_ptr()).addr() % 256, 0);
        }
        assert!(items.iter().map(|item| item.0).eq(0..100));
    }
}
