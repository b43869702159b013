//! Writes and removes the records of a segment, and compacts the segment when old records have left too many holes in its memory.

use super::{HOLE_BYTES_MIN, Segment};
use crate::table::chunks::{CHUNK, Chunks};
use crate::table::content::{Body, Content};
use crate::table::large::Large;
use crate::table::record::{self, Draft, Record};
use crate::table::size_classes::SizeClasses;
use crate::table::usage::Usage;

impl Segment {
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
        let large = Large::new(key, body);
        sizes.add(large.footprint());
        let place = self.large_entries.get_or_insert_default().put(large);
        self.write_draft(at, &Draft::outside(tag, place, deadline, used), old)
    }

    /// Writes `draft` as the record for position `at`. If the draft fits into the `old` bytes of the previous record, it overwrites that
    /// record. Otherwise the draft is written after the last record. Returns how many entries moved.
    pub(super) fn write_draft(&mut self, at: usize, draft: &Draft<'_>, old: usize) -> usize {
        let size = draft.size();
        if size <= old {
            draft.write(self.chunks.at_mut(self.offset(at)));
            self.hole_bytes += (old - size) as u16;
            return self.maybe_compact();
        }
        self.hole_bytes += old as u16;
        let mut moved = 0;
        if !self.chunks.has_room(size) && usize::from(self.hole_bytes) >= CHUNK / 2 {
            moved = self.compact(Some(at));
        }
        let offset = self.chunks.take(size);
        self.set_offset(at, offset);
        draft.write(self.chunks.at_mut(offset));
        moved
    }

    /// Compacts the segment if it is empty, or if its holes total at least `HOLE_BYTES_MIN` and removing them would free a chunk. Returns
    /// how many entries moved.
    pub(super) fn maybe_compact(&mut self) -> usize {
        let hole_bytes = usize::from(self.hole_bytes);
        let is_due = hole_bytes >= HOLE_BYTES_MIN && hole_bytes >= self.chunks.end() || self.len == 0;
        if is_due { self.compact(None) } else { 0 }
    }

    /// Rewrites all records without holes, dropping the record at `except`. Returns how many entries moved.
    pub(super) fn compact(&mut self, except: Option<usize>) -> usize {
        let mut chunks = Chunks::default();
        let mut moved = 0;
        for at in (0..self.len()).filter(|at| Some(*at) != except) {
            let old = self.chunks.at(self.offset(at));
            let size = Record::at(old).size();
            let new = chunks.take(size);
            chunks.at_mut(new)[..size].copy_from_slice(&old[..size]);
            self.set_offset(at, new);
            moved += 1;
        }
        self.chunks = chunks;
        self.hole_bytes = 0;
        moved
    }

    /// Removes an entry, leaving a hole, and gives its position to the segment's last entry. Returns the removed entry's [`Large`]
    /// allocation, if it has one.
    pub(super) fn remove_record(&mut self, at: usize, sizes: &mut SizeClasses) -> Option<Large> {
        let record = self.record(at);
        let (size, outside) = (record.size(), record.outside());
        self.hole_bytes += size as u16;
        let large =
            outside.map(|place| self.take_large(place)).inspect(|large| sizes.remove(large.footprint()));
        let last = self.len() - 1;
        self.set_tag(at, self.tag_at(last));
        self.set_offset(at, self.offset(last));
        self.set_expiring(at, self.expiring & (1 << last) != 0);
        self.set_expiring(last, false);
        self.len -= 1;
        large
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
            taken.push((self.offset(at), self.record(at).size()));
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
            live + usize::from(self.hole_bytes) <= self.chunks.allocated(),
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
