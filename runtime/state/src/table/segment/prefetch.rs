//! Prefetches the parts of a segment and of its entries.

use super::Segment;
use crate::table::cache_line::prefetch_line;
use crate::table::segment_index::SEGMENT_ENTRIES_MAX;

/// The size of a cache line in bytes.
const LINE: usize = 64;

/// The number of pointers that lead from a segment to a large entry's allocation.
pub(in crate::table) const LARGE_LEVELS: usize = 3;

impl Segment {
    /// Prefetches the parts of the segment that a lookup reads.
    #[inline]
    pub(in crate::table) fn prefetch(&self) {
        prefetch_line(&self.tags);
        prefetch_line(&self.offsets[0]);
        prefetch_line(&self.offsets[SEGMENT_ENTRIES_MAX / 2]);
        prefetch_line(&self.len);
        prefetch_line(&self.span);
    }

    /// Prefetches the records whose tag matches `hash`, and the header of the large entries.
    #[inline]
    pub(in crate::table) fn prefetch_record(&self, hash: u32) {
        if let Some(entries) = self.large_entries.as_deref() {
            prefetch_line(entries);
        }
        for at in self.tagged(hash) {
            let bytes = self.chunks.at(self.offsets[at]);
            prefetch_line(&bytes[0]);
            prefetch_line(&bytes[bytes.len().min(LINE + 1) - 1]);
            if self.chunks.allocated() > self.len() * (LINE + LINE / 2) {
                prefetch_line(&bytes[bytes.len().min(2 * LINE + 1) - 1]);
            }
            self.prefetch_slot(at);
        }
    }

    /// Prefetches the start of every record.
    pub(in crate::table) fn prefetch_keys(&self) {
        self.offsets[..self.len()].iter().for_each(|offset| prefetch_line(&self.chunks.at(*offset)[0]));
    }

    /// Prefetches the parts of the segment that lead to the record at a position, which may be empty.
    #[inline]
    pub(in crate::table) fn prefetch_position(&self, at: usize) {
        prefetch_line(&self.offsets[at]);
        prefetch_line(&self.len);
        prefetch_line(&self.expiring);
    }

    #[inline]
    pub(in crate::table) fn prefetch_header(&self, at: usize) {
        prefetch_line(&self.chunks.at(self.offsets[at])[0]);
    }

    #[inline]
    pub(in crate::table) fn prefetch_slot(&self, at: usize) {
        self.slots.iter().for_each(|slots| prefetch_line(&slots[at]));
    }

    /// If the entry is large, prefetches the target of one of the [`LARGE_LEVELS`] pointers. It reads the targets of the lower levels.
    #[inline]
    pub(in crate::table) fn prefetch_large(&self, at: usize, level: usize) {
        let Some(entries) = self.large_entries.as_deref() else { return };
        let Some(place) = self.record(at).outside() else { return };
        match level {
            0 => prefetch_line(entries),
            1 => prefetch_line(entries.get(place)),
            _ => entries.get(place).prefetch(),
        }
    }
}
