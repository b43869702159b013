//! Writes and removes the records of a segment, and compacts the segment when old records have left too many holes in its memory.

use super::Segment;
use crate::slot::Slot;
use crate::table::chunks::{Chunks, STEP};
use crate::table::content::{Body, Content};
use crate::table::large::Large;
use crate::table::record::{self, Draft, Record};
use crate::table::size_classes::SizeClasses;
use crate::table::usage::Usage;

/// A segment is compacted once this share of its memory is unused, in addition to one step of a chunk's growth.
const UNUSED_SHARE: usize = 8;

/// A record that grows by at most this many bytes, as it does when it gets a deadline, stays in its place. If such records were moved, each
/// would leave a hole that is too small for the next one, and every third change would compact the segment.
const WIDENING_MAX: usize = 16;

impl Segment {
    /// Appends a position, for which the caller must write a record.
    pub(super) fn add_position(&mut self, slot: Slot, tag: u8) -> usize {
        let at = self.len();
        self.len += 1;
        self.tags[at] = tag;
        self.slots.iter_mut().for_each(|slots| slots[at] = slot);
        at
    }

    /// Writes the record for position `at`, replacing a record of `old` bytes. Returns how many entries moved.
    pub(super) fn write_record(
        &mut self,
        at: usize,
        key: &[u8],
        Content { tag, body }: Content<'_>,
        deadline: u64,
        used: Usage,
        old: usize,
        sizes: &mut SizeClasses,
    ) -> usize {
        if let Body::Bytes(value) = &body
            && record::fits(key.len(), value.as_bytes().len())
        {
            return self.write_draft(at, &Draft::inside(tag, key, value.as_bytes(), deadline, used), old);
        }
        let (in_record, in_large) =
            if Large::should_hold_key(key, &body) { (&[][..], key) } else { (key, &[][..]) };
        let large = Large::new(in_large, body);
        sizes.add(large.footprint());
        let place = self.large_entries.get_or_insert_default().put(large);
        self.write_draft(at, &Draft::outside(tag, in_record, place, deadline, used), old)
    }

    /// Writes `draft` as the record for position `at`. If the draft fits into the `old` bytes of the previous record, it overwrites that
    /// record. A much longer draft is written after the last record. Returns how many entries moved.
    pub(super) fn write_draft(&mut self, at: usize, draft: &Draft<'_>, old: usize) -> usize {
        let size = draft.size();
        let mut moved = 0;
        if size <= old {
            draft.write(self.chunks.at_mut(self.offsets[at]));
            if !self.chunks.give_back(self.offsets[at] + size as u16, old - size) {
                self.hole_bytes += (old - size) as u16;
            }
            return self.maybe_compact();
        }
        if old > 0 {
            if let Some(moved) = self.widen(self.offsets[at], old, size - old) {
                draft.write(self.chunks.at_mut(self.offsets[at]));
                return moved;
            }
            moved = self.release(self.offsets[at], old);
        }
        if self.must_compact_for(size) {
            moved = self.compact(Some(at), size);
        }
        self.offsets[at] = self.chunks.take(size, 0);
        draft.write(self.chunks.at_mut(self.offsets[at]));
        moved
    }

    /// Whether the holes must be reclaimed, instead of allocating more memory, before `size` bytes are appended.
    fn must_compact_for(&self, size: usize) -> bool {
        !self.chunks.has_room(size) && usize::from(self.hole_bytes) >= STEP
    }

    /// Tries to free `extra` bytes after the record of `size` bytes at `offset`, by shifting the rest of its chunk. Returns how many entries
    /// moved.
    fn widen(&mut self, offset: u16, size: usize, extra: usize) -> Option<usize> {
        let (end, evicted) = match self.chunks.end_of_closed(offset) {
            _ if extra > WIDENING_MAX => return None,
            Some(limit) => self.free_end_of_chunk(offset, limit, extra)?,
            None if self.must_compact_for(extra) => return None,
            None => (self.chunks.extend(extra)?, 0),
        };
        self.chunks.at_mut(offset).copy_within(size..usize::from(end - offset), size + extra);
        let mut shifted = 0;
        for other in &mut self.offsets[..usize::from(self.len)] {
            let is_shifted = u16::from((offset < *other) & (*other < end));
            *other += is_shifted * extra as u16;
            shifted += is_shifted;
        }
        Some(usize::from(shifted) + evicted)
    }

    /// Claims `extra` bytes after the records of the chunk that ends at `limit`. If necessary, the last of those records moves to another
    /// chunk, unless its offset is `kept`. Returns the offset of the claimed bytes, and how many entries moved.
    fn free_end_of_chunk(&mut self, kept: u16, limit: u16, extra: usize) -> Option<(u16, usize)> {
        let offsets = &self.offsets[..usize::from(self.len)];
        let last = offsets.iter().fold(0, |last, offset| last.max(if *offset < limit { *offset } else { 0 }));
        let size = Record::at(self.chunks.at(last)).size();
        if size + extra <= usize::from(limit - last) {
            self.hole_bytes = self.hole_bytes.saturating_sub(extra as u16);
            return Some((last + size as u16, 0));
        }
        let at = offsets.iter().position(|offset| *offset == last)?;
        if last == kept || size < extra || self.must_compact_for(size) {
            return None;
        }
        self.offsets[at] = self.chunks.take(size, 0);
        self.chunks.copy(last, self.offsets[at], size);
        self.hole_bytes += (size - extra) as u16;
        Some((last, 1))
    }

    /// Releases the `size` bytes of an old record, by moving the last record there if it fits. Returns how many entries moved.
    fn release(&mut self, offset: u16, size: usize) -> usize {
        if self.chunks.give_back(offset, size) {
            return 0;
        }
        self.hole_bytes += size as u16;
        let offsets = &self.offsets[..self.len()];
        let from = offsets.iter().copied().max().filter(|last| *last > offset);
        let Some(last) = offsets.iter().position(|other| Some(*other) == from) else { return 0 };
        let last_size = self.record(last).size();
        if last_size > size || !self.chunks.give_back(self.offsets[last], last_size) {
            return 0;
        }
        self.chunks.copy(self.offsets[last], offset, last_size);
        self.offsets[last] = offset;
        self.hole_bytes -= last_size as u16;
        1
    }

    /// Compacts the segment if it is empty, or if too much of its memory is unused. Returns how many entries moved.
    pub(super) fn maybe_compact(&mut self) -> usize {
        let unused_max = STEP + STEP.max(self.chunks.allocated() / UNUSED_SHARE);
        if self.len == 0 || self.unused_bytes() >= unused_max { self.compact(None, 0) } else { 0 }
    }

    /// Rewrites all records without holes, dropping the record at `except` and leaving room for `spare` bytes. Returns how many entries
    /// moved.
    fn compact(&mut self, except: Option<usize>, spare: usize) -> usize {
        let kept = (0..self.len()).filter(|at| Some(*at) != except);
        let mut following = spare + kept.clone().map(|at| self.record(at).size()).sum::<usize>();
        let mut chunks = Chunks::default();
        for at in kept.clone() {
            let old = self.chunks.at(self.offsets[at]);
            let size = Record::at(old).size();
            following -= size;
            self.offsets[at] = chunks.take(size, following);
            chunks.at_mut(self.offsets[at])[..size].copy_from_slice(&old[..size]);
        }
        self.chunks = chunks;
        self.hole_bytes = 0;
        kept.count()
    }

    /// Removes an entry, and gives its position to the segment's last entry. Returns the removed entry's [`Large`] allocation, if it has
    /// one, and how many entries moved.
    pub(super) fn remove_record(&mut self, at: usize, sizes: &mut SizeClasses) -> (Option<Large>, usize) {
        let record = self.record(at);
        let (size, outside) = (record.size(), record.outside());
        let moved = self.release(self.offsets[at], size);
        let large =
            outside.map(|place| self.take_large(place)).inspect(|large| sizes.remove(large.footprint()));
        let last = self.len() - 1;
        self.tags[at] = self.tags[last];
        self.offsets[at] = self.offsets[last];
        self.slots.iter_mut().for_each(|slots| slots[at] = slots[last]);
        self.set_expiring(at, self.expiring & (1 << last) != 0);
        self.set_expiring(last, false);
        self.len -= 1;
        (large, moved)
    }

    pub(super) fn take_large(&mut self, place: usize) -> Large {
        let large_entries = self.large_entries.as_mut().expect("the record refers to a large entry");
        let large = large_entries.take(place);
        if large_entries.is_empty() {
            self.large_entries = None;
        }
        large
    }

    pub(super) fn set_expiring(&mut self, at: usize, expires: bool) {
        self.expiring = self.expiring & !(1 << at) | u64::from(expires) << at;
    }
}

#[cfg(test)]
impl Segment {
    /// Checks the cached sums against the entries, and adds the entries to `sizes`.
    pub(in crate::table) fn audit(&self, sizes: &mut SizeClasses) {
        let mut taken: Vec<(u16, usize)> = Vec::new();
        for at in 0..self.len() {
            assert_eq!(self.record(at).expires(), self.expiring & (1 << at) != 0);
            taken.push((self.offsets[at], self.record(at).size()));
        }
        assert!(
            self.expiring.checked_shr(self.len.into()).unwrap_or(0) == 0,
            "an unused position has an expiry"
        );
        taken.sort_unstable();
        assert!(
            taken.windows(2).all(|two| usize::from(two[0].0) + two[0].1 <= two[1].0.into()),
            "records overlap"
        );
        let live: usize = taken.iter().map(|(_, size)| size).sum();
        assert!(
            live + self.unused_bytes() <= self.chunks.allocated(),
            "records and holes exceed the allocation"
        );
        let outside = (0..self.len()).filter(|at| self.record(*at).outside().is_some()).count();
        assert_eq!(outside > 0, self.large_entries.is_some());
        if let Some(large_entries) = &self.large_entries {
            assert_eq!(large_entries.recounted(), large_entries.allocated());
            large_entries.iter().for_each(|large| sizes.add(large.footprint()));
        }
    }
}
