//! The pool of receive buffers, which is shared with the kernel.

use super::pool_size::PoolSize;
use super::{BUFFER_GROUP, Uring};
use ::io_uring::types::BufRingEntry;
use std::io;
use std::sync::atomic::{AtomicU16, Ordering};

/// A pool of receive buffers, which io_uring calls provided buffers. When data arrives, the kernel takes a buffer from
/// the pool and reports the buffer's ID in the completion. [`give_back`](Self::give_back) returns the buffer to the
/// pool. [`PoolSize`] decides how many of the reserved buffers belong to the pool.
pub(crate) struct ReceiveBuffers {
    entries: *mut BufRingEntry,
    bytes: *mut u8,
    count: u16,
    size: usize,
    tail: u16,
    wanted: PoolSize,
    /// The buffers that are not in the pool. Those that were never used come first, so that they are taken last.
    spare: Vec<u16>,
}

impl ReceiveBuffers {
    /// Reserves `count` buffers of `size` bytes each. `count` must be a power of two and at most 32,768.
    pub(crate) fn new(count: u16, size: usize) -> io::Result<Self> {
        assert!(count.is_power_of_two(), "the number of buffers must be a power of two");
        let entries = map(count as usize * size_of::<BufRingEntry>(), libc::MAP_PRIVATE)?;
        let bytes = map(count as usize * size, libc::MAP_PRIVATE)?;
        let (wanted, spare) = (PoolSize::new(count), (0..count).rev().collect());
        let mut buffers = Self { entries: entries.cast(), bytes, count, size, tail: 0, wanted, spare };
        buffers.publish(0);
        Ok(buffers)
    }

    pub(crate) fn register(&self, ring: &Uring) -> io::Result<()> {
        let submitter = ring.uring.submitter();
        // SAFETY: the mapping holds `count` entries and lives until `self` is dropped, which happens after the ring is
        // dropped (see `Executor` and `Core`).
        unsafe { submitter.register_buf_ring_with_flags(self.entries as u64, self.count, BUFFER_GROUP, 0) }
    }

    /// Returns the first `len` bytes of a buffer that a completion reported.
    pub(crate) fn bytes(&self, buffer: u16, len: usize) -> &[u8] {
        assert!(buffer < self.count && len <= self.size, "buffer ID or length out of range");
        // SAFETY: the assertion above keeps the slice within the mapping. The kernel does not write to a buffer between
        // its completion and its return by `give_back`, which needs `&mut self`.
        unsafe { std::slice::from_raw_parts(self.bytes.add(buffer as usize * self.size), len) }
    }

    /// Like [`bytes`](Self::bytes), for decrypting in place.
    pub(crate) fn bytes_mut(&mut self, buffer: u16, len: usize) -> &mut [u8] {
        assert!(buffer < self.count && len <= self.size, "buffer ID or length out of range");
        // SAFETY: as in `bytes`. No other slice exists, because it would borrow `self`.
        unsafe { std::slice::from_raw_parts_mut(self.bytes.add(buffer as usize * self.size), len) }
    }

    /// Returns a buffer into which `len` bytes were received. The kernel sees it after the next [`publish`](Self::publish), unless the
    /// pool is shrinking.
    pub(crate) fn give_back(&mut self, buffer: u16, len: usize) {
        self.wanted.count_use(len);
        if self.pooled() > self.wanted.buffers() {
            self.spare.push(buffer);
        } else {
            self.add(buffer);
        }
    }

    /// Whether the pool is smaller than it could be, in order to stay in the CPU's cache.
    pub(crate) fn is_kept_small(&self) -> bool {
        self.wanted.is_kept_small() && !self.spare.is_empty()
    }

    /// Whether [`last_free`](Self::last_free) finds a buffer.
    pub(crate) fn has_free(&self) -> bool {
        self.tail > 0
    }

    /// Returns the buffer that was added last, which is the most likely to be in the CPU's cache. The pool must not be registered with the
    /// kernel. Its entries then form a stack of `tail` buffers.
    pub(crate) fn last_free(&mut self) -> Option<(u16, &mut [u8])> {
        let slot = self.tail.checked_sub(1)? & (self.count - 1);
        // SAFETY: `slot` is within the mapped entries.
        let buffer = unsafe { (*self.entries.add(slot.into())).bid() };
        Some((buffer, self.bytes_mut(buffer, self.size)))
    }

    /// Removes the buffer that [`last_free`](Self::last_free) has returned, until it is given back.
    pub(crate) fn take_last_free(&mut self) {
        self.tail -= 1;
    }

    fn pooled(&self) -> u16 {
        self.count - self.spare.len() as u16
    }

    fn add(&mut self, buffer: u16) {
        assert!(buffer < self.count, "buffer ID out of range");
        let slot = self.tail & (self.count - 1);
        // SAFETY: `slot` is within the mapped entries. The kernel reads an entry only after the tail has passed it.
        unsafe {
            let entry = &mut *self.entries.add(slot as usize);
            entry.set_addr(self.bytes.add(buffer as usize * self.size) as u64);
            entry.set_len(self.size as u32);
            entry.set_bid(buffer);
        }
        self.tail = self.tail.wrapping_add(1);
    }

    /// Offers the free buffers to the kernel, after a turn in which `starved` receives found none.
    pub(crate) fn publish(&mut self, starved: usize) {
        self.wanted.end_turn(starved);
        while self.pooled() < self.wanted.buffers()
            && let Some(buffer) = self.spare.pop()
        {
            self.add(buffer);
        }
        // SAFETY: the tail lives in the first mapped entry, is aligned, and only we write it.
        let tail = unsafe { &*BufRingEntry::tail(self.entries).cast::<AtomicU16>() };
        tail.store(self.tail, Ordering::Release);
    }
}

impl Drop for ReceiveBuffers {
    fn drop(&mut self) {
        // SAFETY: both regions were mapped with these lengths. No slice of them exists, because it would borrow `self`.
        unsafe {
            libc::munmap(self.entries.cast(), self.count as usize * size_of::<BufRingEntry>());
            libc::munmap(self.bytes.cast(), self.count as usize * self.size);
        }
    }
}

pub(super) fn map(len: usize, sharing: i32) -> io::Result<*mut u8> {
    // SAFETY: this creates a new anonymous mapping, and the result is checked below.
    let at = unsafe {
        libc::mmap(
            std::ptr::null_mut(),
            len,
            libc::PROT_READ | libc::PROT_WRITE,
            sharing | libc::MAP_ANONYMOUS,
            -1,
            0,
        )
    };
    if at == libc::MAP_FAILED { Err(io::Error::last_os_error()) } else { Ok(at.cast()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_stay_in_order_when_the_tail_wraps() {
        let mut buffers = ReceiveBuffers::new(4, 16).unwrap();
        buffers.tail = u16::MAX - 1;
        (0..4).for_each(|buffer| buffers.give_back(buffer, 1));
        // SAFETY: the mapping holds four entries, and is not registered with the kernel.
        let ids = [0, 1, 2, 3].map(|slot| unsafe { (*buffers.entries.add(slot)).bid() });
        assert_eq!((ids, buffers.tail), ([2, 3, 0, 1], 2));
    }

    #[test]
    fn every_buffer_is_either_offered_once_or_spare() {
        let mut buffers = ReceiveBuffers::new(128, 16).unwrap();
        // SAFETY: the slot is within the mapping, which is not registered with the kernel.
        let id_at = |buffers: &ReceiveBuffers, at: u16| unsafe {
            (*buffers.entries.add(usize::from(at % 128))).bid()
        };
        let mut head = 0;
        for (len, pooled) in [(100, 128), (100_000, 4), (100, 128)] {
            for _ in 0..100 {
                for at in std::mem::replace(&mut head, buffers.tail)..head {
                    buffers.give_back(id_at(&buffers, at), len);
                }
                buffers.publish(0);
                let mut ids: Vec<u16> = (head..buffers.tail).map(|at| id_at(&buffers, at)).collect();
                ids.extend(&buffers.spare);
                ids.sort_unstable();
                assert!(ids.into_iter().eq(0..128));
            }
            assert_eq!(buffers.tail - head, pooled);
        }
    }
}
