//! The allocator of all tests in this program. It counts allocations, and finds the kernel's accesses to freed buffers, which no memory
//! checker sees.
//!
//! A freed buffer is filled with poison, and waits in a quarantine. A late read by the kernel thus sends wrong bytes, and a late write aborts
//! the program when the buffer leaves the quarantine.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::io::{Read as _, Write as _};
use std::ops::RangeInclusive;
use std::process::{self, Command};
use std::sync::Mutex;
use std::{env, ptr, slice};

pub(crate) const POISON: u8 = 0xDD;
const POISONED_BYTES: RangeInclusive<usize> = 1024..=1 << 20;
const QUARANTINED_MAX: usize = 512;
const REPORT: &str = "a buffer was written after it had been freed\n";
/// AddressSanitizer must see each `free` at once.
const HAS_SANITIZER: bool = option_env!("RINGWISE_TEST_SANITIZER").is_some();

#[global_allocator]
static ALLOCATOR: Checking = Checking;
/// The next position, and the addresses and layouts of the buffers.
type Quarantine = (usize, [Option<(usize, Layout)>; QUARANTINED_MAX]);
static QUARANTINE: Mutex<Quarantine> = Mutex::new((0, [None; QUARANTINED_MAX]));

thread_local! {
    /// The number of this thread's allocations, and their bytes.
    pub(crate) static ALLOCATED: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
}

struct Checking;

// SAFETY: all memory comes from `System`, and returns to it with its layout.
unsafe impl GlobalAlloc for Checking {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let (count, bytes) = ALLOCATED.get();
        ALLOCATED.set((count + 1, bytes + layout.size()));
        // SAFETY: the contract is the same.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, buffer: *mut u8, layout: Layout) {
        let is_buffer = !HAS_SANITIZER && layout.align() == 1 && POISONED_BYTES.contains(&layout.size());
        // SAFETY: the caller has given up `buffer`, and only the quarantine refers to the buffers in it.
        unsafe {
            // A forked child could wait for the lock forever.
            let Some(Ok(mut quarantine)) = is_buffer.then(|| QUARANTINE.try_lock()) else {
                return System.dealloc(buffer, layout);
            };
            buffer.write_bytes(POISON, layout.size());
            let (next, buffers) = &mut *quarantine;
            *next = (*next + 1) % QUARANTINED_MAX;
            let Some((address, layout)) = buffers[*next].replace((buffer.expose_provenance(), layout)) else {
                return;
            };
            let oldest = ptr::with_exposed_provenance_mut::<u8>(address);
            let bytes = slice::from_raw_parts(oldest, layout.size());
            if bytes[0] != POISON || bytes[1..] != bytes[..bytes.len() - 1] {
                let _ = std::io::stderr().write_all(REPORT.as_bytes());
                process::abort();
            }
            System.dealloc(oldest, layout);
        }
    }
}

/// Checks the buffers that have been freed so far.
pub(crate) fn empty_quarantine() {
    (0..QUARANTINED_MAX).for_each(|_| drop(std::hint::black_box(vec![1_u8; *POISONED_BYTES.start()])));
}

#[test]
fn planted_read_into_a_freed_buffer_is_caught() {
    if env::var_os("RINGWISE_TEST_AS_PROGRAM").is_some() {
        let mut zeros = std::fs::File::open("/dev/zero").unwrap();
        let mut buffer = vec![1_u8; 4096];
        let freed = std::hint::black_box(&raw mut buffer[100..200]);
        drop(buffer);
        // SAFETY: this is the planted fault. The quarantine keeps the memory mapped.
        zeros.read_exact(unsafe { &mut *freed }).unwrap();
        return empty_quarantine();
    }
    let mut command = Command::new(env::current_exe().unwrap());
    command.arg(std::thread::current().name().unwrap()).env("RINGWISE_TEST_AS_PROGRAM", "1");
    let output = command.env_remove("ASAN_OPTIONS").output().unwrap();
    let expected = if HAS_SANITIZER { "heap-use-after-free" } else { REPORT };
    assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
}
