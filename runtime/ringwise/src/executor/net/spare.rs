//! A few empty buffers, with which reads and writes need no allocation, although an idle stream holds no buffer.

use std::cell::Cell;

/// The capacities are the powers of two from 128 bytes to 64 KiB. A stream keeps its buffer while a message is incomplete, so a buffer is
/// less than twice as large as necessary.
const BYTES_MIN: usize = 128;
const SIZES: usize = 10;

thread_local! {
    /// A buffer normally returns within the event that has taken it, so each size needs only one for input and one for output.
    static SPARE: [[Cell<Vec<u8>>; 2]; SIZES] = const { [const { [const { Cell::new(Vec::new()) }; 2] }; SIZES] };
}

/// Returns an empty buffer with room for `count` bytes.
#[inline]
pub(super) fn take(count: usize) -> Vec<u8> {
    let capacity = count.max(BYTES_MIN).next_power_of_two();
    let mut buffer = with_size(capacity, |[top, below]| top.replace(below.take())).unwrap_or_default();
    buffer.reserve_exact(capacity);
    buffer
}

/// Makes room for `count` further bytes.
#[inline]
pub(super) fn reserve(buffer: &mut Vec<u8>, count: usize) {
    if buffer.capacity() - buffer.len() < count {
        let old = std::mem::replace(buffer, take(buffer.len() + count));
        if !old.is_empty() {
            buffer.extend_from_slice(&old);
            give_back(old);
        }
    }
}

#[inline]
pub(super) fn give_back(mut buffer: Vec<u8>) {
    if buffer.capacity() >= BYTES_MIN && buffer.capacity().is_power_of_two() {
        buffer.clear();
        with_size(buffer.capacity(), |[top, below]| below.set(top.replace(buffer)));
    }
}

#[inline]
fn with_size<R>(capacity: usize, access: impl FnOnce(&[Cell<Vec<u8>>; 2]) -> R) -> Option<R> {
    SPARE.with(|spare| spare.get((capacity / BYTES_MIN).ilog2() as usize).map(access))
}
