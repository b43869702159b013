//! Remembers which blocks of files the thread pool has read in the current second. These blocks count as cached.
//!
//! Overlayfs and ZFS refuse `RWF_NOWAIT`, and `mincore` gives a true answer only to a user who owns the file or may write to it. A block of
//! such a file is therefore read on the thread pool once in every second in which it is requested.

use super::local::is_local;
use super::opening::Identity;
use machine::{Instant, Seed};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub(super) const BLOCK_BYTES: u64 = 256 * 1024;
/// A core waits for the disk only if the kernel evicts a block within this time of its use.
const PERIOD_NANOS: u64 = 1_000_000_000;
/// The number of blocks that are remembered. If two blocks collide, the earlier one is read on the thread pool again.
const SLOTS: usize = 16 * 1024;

/// Each slot holds a hash of a file and a period, plus the number of a block.
static BLOCKS: [AtomicU64; SLOTS] = [const { AtomicU64::new(0) }; SLOTS];

/// The reads of one file in one period.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecentReads {
    hash: u64,
    size: u64,
}

impl RecentReads {
    pub(super) fn of(file: Identity, now: Instant) -> Self {
        let parts = [file.device, file.inode, file.size, file.changed_nanos, now.nanos() / PERIOD_NANOS];
        let seed = parts.into_iter().fold(Seed::new(0), |hash, part| hash.derive("", part));
        Self { hash: seed.stream("").next_u64(), size: file.size }
    }

    pub(super) fn contains(self, range: &Range<u64>) -> bool {
        self.slots(range).all(|(slot, value)| slot.load(Relaxed) == value)
    }

    /// Brings all blocks that `range` touches into the page cache, and records them. The caller has already read the bytes of `done`. This
    /// call may block.
    pub(super) fn load(self, file: &File, range: &Range<u64>, done: &Range<u64>) -> io::Result<()> {
        if !is_local(file) {
            return Ok(());
        }
        let mut offset = range.start - range.start % BLOCK_BYTES;
        let end = range.end.next_multiple_of(BLOCK_BYTES).min(self.size);
        if *done != (offset..end) {
            // Unlike `readahead`, this waits for the disk. Unlike `read`, it copies nothing.
            let sink = File::options().write(true).open("/dev/null")?;
            while let left @ 1.. = (end - offset) as usize {
                if rustix::fs::sendfile(&sink, file, Some(&mut offset), left)? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
        }
        self.slots(range).for_each(|(slot, value)| slot.store(value, Relaxed));
        Ok(())
    }

    fn slots(self, range: &Range<u64>) -> impl Iterator<Item = (&'static AtomicU64, u64)> {
        let blocks = range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES);
        blocks
            .map(move |block| self.hash.wrapping_add(block))
            .map(|value| (&BLOCKS[value as usize % SLOTS], value))
    }
}
