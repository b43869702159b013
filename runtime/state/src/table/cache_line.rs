//! CPU prefetch hints.

use prefetch_index::prefetch_index;

/// Prefetches the cache line that contains the start of `value`.
#[inline]
pub(super) fn prefetch_line<T>(value: &T) {
    prefetch_index(core::slice::from_ref(value), 0);
}
