//! A few empty buffers, with which short reads and writes need no allocation, although an idle stream holds no buffer.

use std::cell::RefCell;

/// A buffer normally returns within the event that has taken it, so few are needed.
const COUNT_MAX: usize = 4;
/// The capacity of each buffer. It is small, because a stream keeps its buffer while a message is incomplete.
const BYTES: usize = 2048;

thread_local! {
    static SPARE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// Returns an empty buffer with room for `count` bytes.
#[inline]
pub(super) fn take(count: usize) -> Vec<u8> {
    let spare = if count <= BYTES { SPARE.with_borrow_mut(Vec::pop) } else { None };
    spare.unwrap_or_else(|| Vec::with_capacity(count.max(BYTES)))
}

#[inline]
pub(super) fn give_back(mut buffer: Vec<u8>) {
    SPARE.with_borrow_mut(|spare| {
        if buffer.capacity() == BYTES && spare.len() < COUNT_MAX {
            buffer.clear();
            spare.push(buffer);
        }
    });
}
