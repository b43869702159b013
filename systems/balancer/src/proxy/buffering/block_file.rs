//! A queue of blocks in a temporary file.
//!
//! The slot of a block that has been read is reused. A response that exceeds its share of the disk therefore advances at its client's
//! pace. If it had to wait until the whole file had been read, its replica could time out.

use crate::config::Host;
use crate::proxy::plan::Reservation;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IoSlice, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::FileExt as _;

/// The size of a slot. It is also that of a TLS record and of an HTTP/2 frame.
pub(super) const BLOCK_BYTES: usize = 16 * 1024;
/// A file grows to at most 1 GiB, which keeps its index below 1 MiB.
const SLOTS_MAX: u32 = 65_536;

#[derive(Debug)]
pub(super) struct BlockFile {
    file: Option<File>,
    /// The slot and the length of each block, oldest first.
    stored: VecDeque<(u32, u16)>,
    free: VecDeque<u32>,
    slots: u32,
    /// After a failed write, the file no longer grows.
    has_failed: bool,
    reservation: Reservation,
}

impl BlockFile {
    /// The file itself is created by the first write.
    pub(super) fn new(reservation: Reservation) -> Self {
        Self {
            file: None,
            stored: VecDeque::new(),
            free: VecDeque::new(),
            slots: 0,
            has_failed: false,
            reservation,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.file.is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stored.is_empty()
    }

    /// Reserves slots for up to `count` blocks, and returns their number. A file leaves as much of the budget free as it takes, so a
    /// few endless responses cannot use up the disk.
    pub(super) fn reserve(&mut self, count: usize, budget: u64) -> usize {
        while self.free.len() < count
            && !self.has_failed
            && self.slots < SLOTS_MAX
            && self.reservation.grow(BLOCK_BYTES as u64, budget.saturating_sub(offset_of(self.slots)))
        {
            self.free.push_back(self.slots);
            self.slots += 1;
        }
        self.free.len().min(count)
    }

    /// Moves blocks to reserved slots, and may wait for the disk. After an error, `blocks` has those that were not stored.
    pub(super) fn write(&mut self, blocks: &mut VecDeque<Vec<u8>>, host: &dyn Host) -> io::Result<()> {
        self.write_runs(blocks, host).inspect_err(|_| {
            self.has_failed = true;
            self.free.clear();
        })
    }

    /// Writes each run of adjacent slots with one system call.
    fn write_runs(&mut self, blocks: &mut VecDeque<Vec<u8>>, host: &dyn Host) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            missing => missing.insert(host.temporary_file()?),
        };
        if !self.has_failed {
            host.check_spare_space(file, self.reservation.total() - (blocks.len() * BLOCK_BYTES) as u64)?;
        }
        assert!(
            blocks.iter().rev().skip(1).all(|block| block.len() == BLOCK_BYTES),
            "only the last block may be short"
        );
        while !blocks.is_empty() {
            let first = *self.free.front().expect("a slot was reserved");
            let slots = self.free.iter().take(blocks.len());
            let count = slots.zip(first..).take_while(|(slot, adjacent)| *slot == adjacent).count();
            let mut slices: Vec<_> = blocks.range(..count).map(|block| IoSlice::new(block)).collect();
            file.seek(SeekFrom::Start(offset_of(first)))?;
            write_all_vectored(file, &mut slices)?;
            let lengths = blocks.drain(..count).map(|block| block.len() as u16);
            self.stored.extend(self.free.drain(..count).zip(lengths));
        }
        Ok(())
    }

    /// Removes up to `count` blocks and appends them to `bytes`. It may wait for the disk.
    pub(super) fn read(&mut self, count: usize, mut bytes: Vec<u8>) -> io::Result<Vec<u8>> {
        let file = self.file.as_ref().expect("blocks were stored");
        let blocks: Vec<_> = self.stored.drain(..count.min(self.stored.len())).collect();
        for run in blocks
            .chunk_by(|&(slot, length), &(next, _)| usize::from(length) == BLOCK_BYTES && slot + 1 == next)
        {
            let start = bytes.len();
            bytes.resize(start + run.iter().map(|&(_, length)| usize::from(length)).sum::<usize>(), 0);
            file.read_exact_at(&mut bytes[start..], offset_of(run[0].0))?;
        }
        self.free.extend(blocks.iter().map(|&(slot, _)| slot));
        Ok(bytes)
    }
}

fn write_all_vectored(file: &mut File, mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
    while !slices.is_empty() {
        match file.write_vectored(slices)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut slices, written),
        }
    }
    Ok(())
}

fn offset_of(slot: u32) -> u64 {
    u64::from(slot) * BLOCK_BYTES as u64
}
