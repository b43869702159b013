//! The global allocators. [`Unpadded`] is for programs that must use little memory, and return freed memory to the operating system
//! quickly. The others use [`MiMalloc`] as it is. Only a program's `main.rs` may install one.

#![allow(unsafe_code, reason = "an allocator cannot be written without it")]

mod best_fit;

pub use best_fit::use_best_fit;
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

/// The number of the option that makes a whole arena writable as soon as it is reserved.
const ARENA_EAGER_COMMIT: c_int = 4;

/// The number of the option that makes a page, of up to 4 MiB, writable only as far as its blocks are used.
const PAGE_COMMIT_ON_DEMAND: c_int = 40;

/// The address space that mimalloc reserves at a time.
const ARENA_BYTES: libc::rlim_t = 1 << 30;

/// The sizes of pages with which huge pages are used at all.
const PAGE: usize = 4096;
const HUGE_PAGE: usize = 2 << 20;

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

// SAFETY: every block has at least the requested size and alignment, and is freed or resized by the heap that it came from. mimalloc does
// so in the same way, no matter which mimalloc function allocated the block. None of these functions unwinds.
unsafe impl GlobalAlloc for Unpadded {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if best_fit::applies_to(layout.size())
            && let Some(block) = best_fit::alloc(layout)
        {
            return block;
        }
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
        if best_fit::owns(block, layout.size()) {
            // SAFETY: the caller passes a live block with its layout.
            return unsafe { best_fit::dealloc(block, layout) };
        }
        // SAFETY: the caller passes a live block that is not in the other heap, and thus belongs to mimalloc.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if best_fit::applies_to(size.max(layout.size())) {
            // SAFETY: the caller has the same obligations.
            return unsafe { best_fit::realloc(self, block, layout, size) };
        }
        if layout.align() <= BLOCK_ALIGNMENT {
            // SAFETY: the caller passes a live block that is not in the other heap, and thus belongs to mimalloc.
            return unsafe { mi_realloc(block.cast(), size).cast() };
        }
        // SAFETY: the caller has the same obligations.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}

// SAFETY: the functions need nothing from Rust's runtime, and do not unwind.
#[unsafe(link_section = ".init_array")]
#[used]
static BEFORE_MAIN: [extern "C" fn(); 2] = [avoid_larger_huge_pages, fit_data_limit];

fn has_usual_pages() -> bool {
    // SAFETY: `sysconf` has no preconditions.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) == PAGE as c_long }
}

/// Turns transparent huge pages off if pages have 16 or 64 KiB, as on some aarch64 kernels. The first allocation could otherwise make a
/// huge page of 32 or 512 MiB resident. Child processes inherit the setting.
extern "C" fn avoid_larger_huge_pages() {
    if !has_usual_pages() {
        // SAFETY: the call takes only integers. If it fails, the process only uses more memory.
        unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, 1_u64, 0_u64, 0_u64, 0_u64) };
    }
}

/// Makes the heap writable on demand if `ulimit -d` has no room for an arena. That limit counts untouched memory too, and mimalloc would
/// spend 128 MiB of it on a smaller arena, whose parts each serve only some block sizes. The first allocation precedes `main`.
extern "C" fn fit_data_limit() {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the kernel writes only to `limit`. mimalloc checks the options' numbers, and no other thread exists yet.
    unsafe {
        if libc::getrlimit(libc::RLIMIT_DATA, &raw mut limit) == 0 && limit.rlim_cur <= ARENA_BYTES {
            mi_option_set_default(ARENA_EAGER_COMMIT, 0);
            mi_option_set_default(PAGE_COMMIT_ON_DEMAND, 1);
        }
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
    use_small_pages(0..bytes);
}

/// Makes a range of the heap, in bytes from its start, use small pages. Call this function at the start of the process.
pub fn use_small_pages(range: std::ops::Range<usize>) {
    let block = core::hint::black_box(Box::new(0_u8));
    let start =
        core::ptr::from_ref(&*block).map_addr(|address| address / HUGE_PAGE * HUGE_PAGE + range.start);
    // SAFETY: this advice changes the contents of no memory. If the call fails, the process only uses more memory.
    unsafe { libc::madvise(start.cast_mut().cast(), range.len(), libc::MADV_NOHUGEPAGE) };
}

/// Releases the unused parts of the huge pages that mimalloc has touched before `main`, for its metadata and its first blocks. Call this
/// function before [`start_with_small_pages`]. It does nothing if the process has several threads.
pub fn split_first_huge_pages() {
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
    // Under `ulimit -d`, the unused parts of the heap are inaccessible.
    let mut mappings = maps.lines().filter(|line| line.contains(" rw-p ")).filter_map(|line| {
        let mut bounds = line.split(['-', ' ']).map(|bound| usize::from_str_radix(bound, 16).ok());
        Some(bounds.next()??..bounds.next()??)
    });
    let Some(heap) = mappings.find(|mapping| mapping.contains(&maps.as_ptr().addr())) else { return };
    if !has_usual_pages() || !std::fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1) {
        return;
    }
    let start = core::ptr::with_exposed_provenance_mut::<c_void>(heap.start);
    let bytes = heap.len().min(2 * HUGE_PAGE);
    // SAFETY: the pages are in the heap's private anonymous mapping, where a discarded page reads as zeros. Only pages of zeros are
    // discarded, and no other thread can write to them in between.
    unsafe {
        libc::madvise(start, bytes, libc::MADV_NOHUGEPAGE);
        for page in (0..bytes).step_by(PAGE).map(|offset| start.byte_add(offset)) {
            if libc::memcmp(page, [0_u8; PAGE].as_ptr().cast(), PAGE) == 0 {
                libc::madvise(page, PAGE, libc::MADV_DONTNEED);
            }
        }
    }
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
