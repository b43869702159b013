//! The global allocator for programs that must return freed memory to the operating system quickly.

use std::ffi::{c_int, c_long};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of the mimalloc option that sets how long free pages are kept before they are returned to the operating system.
/// See `mi_option_t` in mimalloc.h.
const PURGE_DELAY: c_int = 15;

unsafe extern "C" {
    fn mi_option_set_default(option: c_int, value: c_long);
}

/// Sets the time after which free pages are returned to the operating system. The environment variable `MIMALLOC_PURGE_DELAY`
/// takes precedence, and mimalloc's own default is one second. Call this function while the process has only one thread.
pub(crate) fn set_purge_delay_ms(delay_ms: c_long) {
    // SAFETY: this is the allocator's own function. It checks the option's number, and no other thread reads options yet.
    unsafe { mi_option_set_default(PURGE_DELAY, delay_ms) };
}
