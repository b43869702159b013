//! A ring of provided buffers, from which the kernel picks a buffer when data arrives (io_uring_register_buf_ring(3)).

use io_uring::IoUring;
use io_uring::types::BufRingEntry;
use std::io;
use std::sync::atomic::{AtomicU16, Ordering};

/// IOU_PBUF_RING_INC: the kernel consumes each buffer incrementally.
const INCREMENTAL: u16 = 2;

/// The equally sized buffers of one ring.
pub(crate) struct Pool {
    entries: Mapping,
    bytes: Mapping,
    count: u16,
    size: usize,
    tail: u16,
    /// The ID of the buffer in each slot of the buffer ring. `place` maps a buffer's ID back to its slot.
    order: Vec<u16>,
    place: Vec<u16>,
    /// The bytes consumed from each buffer, in incremental mode.
    used: Vec<usize>,
}

/// Zeroed anonymous memory that is faulted in before use.
struct Mapping {
    start: *mut u8,
    length: usize,
}

impl Mapping {
    fn new(length: usize) -> io::Result<Self> {
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_POPULATE;
        let protection = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: an anonymous mapping at an address that the kernel chooses does not overlap existing memory.
        let start = unsafe { libc::mmap(std::ptr::null_mut(), length, protection, flags, -1, 0) };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { start: start.cast(), length })
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: the range was mapped by `new`, and its owner is being dropped.
        unsafe { libc::munmap(self.start.cast(), self.length) };
    }
}

impl Pool {
    /// Registers `count` buffers of `size` bytes as group 0. The pool must outlive `uring`.
    pub(crate) fn new(uring: &IoUring, count: u16, size: usize, incremental: bool) -> io::Result<Self> {
        let entries = Mapping::new(usize::from(count) * size_of::<BufRingEntry>())?;
        let bytes = Mapping::new(usize::from(count) * size)?;
        let flags = if incremental { INCREMENTAL } else { 0 };
        // SAFETY: `entries` maps `count` entries and outlives `uring`.
        unsafe { uring.submitter().register_buf_ring_with_flags(entries.start as u64, count, 0, flags) }?;
        let zeros = || vec![0; usize::from(count)];
        let (order, place, used) = (zeros(), zeros(), vec![0; usize::from(count)]);
        let mut pool = Self { entries, bytes, count, size, tail: 0, order, place, used };
        (0..count).for_each(|number| pool.give(number));
        pool.publish();
        Ok(pool)
    }

    /// Returns the next `length` unconsumed bytes of the buffer `number`.
    pub(crate) fn piece(&self, number: u16, length: usize) -> &[u8] {
        let start = usize::from(number) * self.size + self.used[usize::from(number)];
        // SAFETY: a completion reported that the kernel wrote these bytes. The kernel does not write them again until
        // the buffer is returned.
        unsafe { std::slice::from_raw_parts(self.bytes.start.add(start), length) }
    }

    /// Marks `length` bytes of a buffer as consumed. The kernel appends further data after them.
    pub(crate) fn use_up(&mut self, number: u16, length: usize) {
        self.used[usize::from(number)] += length;
    }

    /// Returns the ID and filled length of each buffer in a bundle, which is a single receive that spans several buffers. The bundle has
    /// `length` bytes in total and starts in the buffer `first`.
    pub(crate) fn bundle(&self, first: u16, length: usize) -> impl Iterator<Item = (u16, usize)> + use<> {
        let (place, size, mask) = (self.place[usize::from(first)], self.size, self.count - 1);
        let order = self.order.clone();
        (0..length.div_ceil(size)).map(move |index| {
            let number = order[usize::from(place.wrapping_add(index as u16) & mask)];
            (number, size.min(length - index * size))
        })
    }

    /// Gives a buffer back to the kernel. The kernel sees the buffer after the next [`publish`](Self::publish).
    pub(crate) fn give(&mut self, number: u16) {
        let place = self.tail & (self.count - 1);
        self.order[usize::from(place)] = number;
        self.place[usize::from(number)] = place;
        self.used[usize::from(number)] = 0;
        // SAFETY: `place` is within the ring, and the kernel does not read that entry until the tail is published.
        unsafe {
            let entry = &mut *self.entries.start.cast::<BufRingEntry>().add(usize::from(place));
            entry.set_addr(self.bytes.start.add(usize::from(number) * self.size) as u64);
            entry.set_len(self.size as u32);
            entry.set_bid(number);
        }
        self.tail = self.tail.wrapping_add(1);
    }

    pub(crate) fn publish(&self) {
        // SAFETY: the tail is stored in the first entry, and the kernel reads it atomically.
        unsafe {
            let tail = BufRingEntry::tail(self.entries.start.cast::<BufRingEntry>()).cast::<AtomicU16>();
            (*tail).store(self.tail, Ordering::Release);
        }
    }
}
