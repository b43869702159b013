//! The allocator of the programs that must return freed memory quickly.

use std::ffi::{c_int, c_long};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The option for the time after which free pages are returned to the operating system (`mi_option_t` in mimalloc.h).
const PURGE_DELAY: c_int = 15;

unsafe extern "C" {
    fn mi_option_set_default(option: c_int, value: c_long);
}

/// Sets the time after which free pages are returned, unless `MIMALLOC_PURGE_DELAY` sets it. The default is one second.
/// Call it before a second thread is started.
pub(crate) fn set_purge_delay_ms(delay_ms: c_long) {
    // SAFETY: this is the allocator's own function. It checks the option's number, and no other thread reads options yet.
    unsafe { mi_option_set_default(PURGE_DELAY, delay_ms) };
}
