//! The contents of one file. A power cut keeps any subset of the changes since the last sync, and tears a write between its sectors.

use machine::{Rng, WallTime};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

const SECTOR_BYTES: usize = 512;
const SECTOR: u64 = SECTOR_BYTES as u64;
/// Older changes become durable without a sync, as the kernel's writeback makes them. This bounds the memory for a file that is never synced.
const UNSYNCED_MAX: usize = 1 << 16;

#[derive(Clone, Debug)]
pub(super) struct Contents {
    current: Image,
    durable: Image,
    /// Each change has the version that it has produced.
    unsynced: VecDeque<(u64, Change, WallTime)>,
    /// The number of changes so far.
    version: u64,
}

/// A sparse file. Missing sectors, and all bytes beyond `length`, are zero.
#[derive(Clone, Debug, Default)]
struct Image {
    length: u64,
    /// Disk space is reserved for this many bytes from the start.
    reserved: u64,
    modified: WallTime,
    sectors: BTreeMap<u64, Vec<u8>>,
}

#[derive(Clone, Debug)]
enum Change {
    /// The number of a sector, and all its bytes up to the end of the file.
    Sector(u64, Vec<u8>),
    /// The new length of an append can reach the disk without its data.
    Extend(u64),
    SetLength(u64),
    Reserve(u64),
    /// Releases the reserved space from this offset on.
    Unreserve(u64),
    /// Releases the sector with this number.
    Hole(u64),
}

impl Contents {
    pub(super) fn new(time: WallTime) -> Self {
        let empty = Image { modified: time, ..Image::default() };
        Self { current: empty.clone(), durable: empty, unsynced: VecDeque::new(), version: 0 }
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn modified(&self) -> WallTime {
        self.current.modified
    }

    pub(super) fn length(&self) -> u64 {
        self.current.length
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.reserved().max(self.current.sectors.len() as u64 * SECTOR)
    }

    pub(super) fn reserved(&self) -> u64 {
        self.current.reserved
    }

    pub(super) fn reserve(&mut self, length: u64) {
        self.change(Change::Reserve(length), self.modified());
    }

    pub(super) fn read(&self, offset: u64, length_max: usize) -> Vec<u8> {
        let length = self.length().saturating_sub(offset).min(length_max as u64) as usize;
        let mut bytes = Vec::with_capacity(length);
        for (number, part) in sector_parts(offset, length) {
            let sector = self.current.sectors.get(&number).map_or(&[0; SECTOR_BYTES][..], Vec::as_slice);
            bytes.extend_from_slice(&sector[part]);
        }
        bytes
    }

    /// Returns how many bytes of a write fit on a disk with `free` bytes. Sectors that exist or are reserved need no space.
    pub(super) fn fitting_part(&self, offset: u64, length: usize, free: u64) -> usize {
        let mut new_sectors = sector_parts(offset, length).filter(|(number, part)| {
            number * SECTOR + part.end as u64 > self.reserved() && !self.current.sectors.contains_key(number)
        });
        let refused = new_sectors.nth((free / SECTOR) as usize);
        refused.map_or(length, |(number, _)| {
            (number * SECTOR).max(self.reserved()).saturating_sub(offset) as usize
        })
    }

    pub(super) fn write(&mut self, offset: u64, mut bytes: &[u8], time: WallTime) {
        if bytes.is_empty() {
            return;
        }
        self.change(Change::Extend(offset + bytes.len() as u64), time);
        for (number, part) in sector_parts(offset, bytes.len()) {
            let (first, rest) = bytes.split_at(part.len());
            let mut sector = self.read(number * SECTOR, SECTOR_BYTES);
            sector[part].copy_from_slice(first);
            self.change(Change::Sector(number, sector), time);
            bytes = rest;
        }
    }

    pub(super) fn set_length(&mut self, length: u64, time: WallTime) {
        self.change(Change::SetLength(length), time);
    }

    /// Only a prefix of a file can be reserved, so the space after the hole loses its reservation too.
    pub(super) fn punch_hole(&mut self, range: Range<u64>, time: WallTime) {
        self.change(Change::Unreserve(range.start), time);
        let stored = self.current.sectors.range(sectors_of(&range));
        for number in Vec::from_iter(stored.map(|(number, _)| *number)) {
            let part = range.start.max(number * SECTOR)..range.end.min((number + 1) * SECTOR);
            if part.end - part.start == SECTOR {
                self.change(Change::Hole(number), time);
            } else {
                let length = part.end.min(self.length()).saturating_sub(part.start);
                self.write(part.start, &vec![0; length as usize], time);
            }
        }
    }

    /// Makes the length and the sectors of a range durable.
    pub(super) fn sync_range(&mut self, range: Range<u64>) {
        let sectors = sectors_of(&range);
        // A change before a truncation must not be applied after it.
        let truncation =
            self.unsynced.iter().rposition(|(_, change, _)| matches!(change, Change::SetLength(_)));
        self.commit(truncation.map_or(0, |index| index + 1));
        self.unsynced.retain(|(_, change, time)| {
            let stays = matches!(change, Change::Sector(number, _) | Change::Hole(number) if !sectors.contains(number));
            if !stays {
                self.durable.apply(change, *time);
            }
            stays
        });
    }

    /// Makes the changes up to `version` durable.
    pub(super) fn sync(&mut self, version: u64) {
        self.commit(self.unsynced.partition_point(|(produced, ..)| *produced <= version));
    }

    /// Linux marks a page as clean after a failed writeback. Reads still return its data, but no later sync stores it.
    pub(super) fn fail_sync(&mut self, rng: &mut Rng) {
        self.unsynced.retain(|(_, change, _)| !matches!(change, Change::Sector(..)) || rng.below(2) == 0);
    }

    pub(super) fn cut_power(&mut self, rng: &mut Rng) {
        // With a fixed probability, a long write would hardly ever be kept or lost as a whole.
        let kept_per_mille = rng.below(3) * 500;
        self.unsynced.retain(|_| rng.chance_per_mille(kept_per_mille));
        self.commit(self.unsynced.len());
        self.current = self.durable.clone();
    }

    fn change(&mut self, change: Change, time: WallTime) {
        self.current.apply(&change, time);
        self.version += 1;
        self.unsynced.push_back((self.version, change, time));
        self.commit(self.unsynced.len().saturating_sub(UNSYNCED_MAX));
    }

    fn commit(&mut self, count: usize) {
        self.unsynced.drain(..count).for_each(|(_, change, time)| self.durable.apply(&change, time));
    }
}

impl Image {
    fn apply(&mut self, change: &Change, time: WallTime) {
        self.modified = time;
        match *change {
            Change::Sector(number, ref bytes) => {
                let sector = self.sectors.entry(number).or_insert_with(|| vec![0; SECTOR_BYTES]);
                sector[..bytes.len()].copy_from_slice(bytes);
                self.length = self.length.max(number * SECTOR + bytes.len() as u64);
            }
            Change::Extend(length) => self.length = self.length.max(length),
            Change::Reserve(length) => self.reserved = self.reserved.max(length),
            Change::Unreserve(offset) => self.reserved = self.reserved.min(offset),
            Change::Hole(number) => drop(self.sectors.remove(&number)),
            Change::SetLength(length) => {
                if length <= self.length {
                    self.reserved = self.reserved.min(length);
                }
                self.length = length;
                drop(self.sectors.split_off(&length.div_ceil(SECTOR)));
                if let Some(last) = self.sectors.get_mut(&(length / SECTOR)) {
                    last[(length % SECTOR) as usize..].fill(0);
                }
            }
        }
    }
}

/// Returns the length of a random beginning of a write, which lacks at least the last sector. Half of the results are zero.
pub(super) fn random_part(offset: u64, length: usize, rng: &mut Rng) -> usize {
    let sectors = offset / SECTOR + 1..(offset + length as u64).div_ceil(SECTOR);
    if sectors.is_empty() || rng.below(2) == 0 {
        return 0;
    }
    (rng.between(sectors.start, sectors.end - 1) * SECTOR - offset) as usize
}

fn sectors_of(range: &Range<u64>) -> Range<u64> {
    range.start / SECTOR..range.end.div_ceil(SECTOR)
}

/// Splits a range of a file into the numbers of its sectors and the ranges within them.
fn sector_parts(offset: u64, length: usize) -> impl Iterator<Item = (u64, Range<usize>)> {
    let end = offset + length as u64;
    sectors_of(&(offset..end)).map(move |number| {
        let start = number * SECTOR;
        (number, offset.saturating_sub(start) as usize..(end - start).min(SECTOR) as usize)
    })
}
