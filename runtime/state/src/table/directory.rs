//! Maps each [point](super::span) to its segment (extendible hashing: Fagin, Nievergelt, Pippenger, Strong 1979).
//!
//! The directory has two levels, because hash tags can put any share of the keys into one slot. The first level is indexed by the leading
//! bits of the slot. A slot with several segments has a second level, which is indexed by the leading bits of the hash. Each level doubles
//! when a segment needs another bit. That is cheap, because a level has only about four bytes for thirty entries.

use super::cache_line::prefetch_line;
use super::segment_index::SegmentId;
use super::span::{SLOT_BITS, Span};
use crate::slot::Slot;
use smallvec::SmallVec;

/// Marks an element of the first level that is an index into `Directory::divided`, instead of a segment's ID.
const DIVIDED: u32 = 1 << 31;

#[derive(Debug, Default)]
pub(super) struct Directory {
    /// The length is a power of two, or zero while the table has no segments.
    by_slot: Vec<u32>,
    divided: Vec<DividedSlot>,
}

/// A slot with several segments.
#[derive(Debug)]
#[repr(align(64))]
struct DividedSlot {
    /// The length is a power of two. The first few elements are stored inline, which saves a cache miss.
    by_hash: SmallVec<SegmentId, 8>,
    totals: SlotTotals,
    slot: Slot,
}

const _: () = assert!(size_of::<DividedSlot>() == 64, "one cache line");

/// The sums over the segments of a slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SlotTotals {
    pub(super) len: usize,
    pub(super) bytes: usize,
}

impl Directory {
    /// Returns the segment that covers a slot and a hash, or `None` if the table has no segments.
    #[inline]
    pub(super) fn find(&self, slot: Slot, hash: u32) -> Option<SegmentId> {
        let element = *self.element(slot)?;
        Some(self.divided.get(divided_index(element)).map_or(SegmentId(element), |slot| *slot.element(hash)))
    }

    /// Prefetches the first level for a lookup.
    #[inline]
    pub(super) fn prefetch_slot(&self, slot: Slot) {
        self.element(slot).into_iter().for_each(prefetch_line);
    }

    /// Prefetches the start of the second level for a lookup.
    #[inline]
    pub(super) fn prefetch_divided(&self, slot: Slot) {
        self.divided(slot).into_iter().for_each(prefetch_line);
    }

    /// Returns the totals of a slot, if it has several segments.
    pub(super) fn totals(&self, slot: Slot) -> Option<SlotTotals> {
        self.divided(slot).map(|slot| slot.totals)
    }

    /// Returns the totals that include the segment with this span, if it covers only a part of its slot.
    #[inline]
    pub(super) fn totals_mut(&mut self, span: Span) -> Option<&mut SlotTotals> {
        let index = span.is_partial().then(|| divided_index(self.by_slot[span.first_slot().index()]))?;
        Some(&mut self.divided[index].totals)
    }

    /// Maps all points of a span to a segment.
    pub(super) fn assign(&mut self, span: Span, id: SegmentId) {
        assert!(id.0 < DIVIDED, "a table has fewer than 2^31 segments");
        let slot = span.first_slot();
        let slot_depth = span.depth().min(SLOT_BITS);
        if self.by_slot.len() < 1 << slot_depth {
            self.by_slot = deepened(&self.by_slot, slot_depth);
        }
        let start = self.slot_index(slot);
        let index = divided_index(self.by_slot[start]);
        if span.is_partial() {
            let index = if index < self.divided.len() { index } else { self.divide(slot) };
            return self.divided[index].assign(span, id);
        }
        if index < self.divided.len() {
            self.by_slot[self.divided[self.divided.len() - 1].slot.index()] = DIVIDED | index as u32;
            self.divided.swap_remove(index);
        }
        let count = self.by_slot.len() >> slot_depth;
        self.by_slot[start..][..count].fill(id.0);
    }

    /// Gives a slot a second level, and returns its index.
    fn divide(&mut self, slot: Slot) -> usize {
        let index = self.divided.len();
        let id = core::mem::replace(&mut self.by_slot[slot.index()], DIVIDED | index as u32);
        self.divided.push(DividedSlot {
            by_hash: SmallVec::from([SegmentId(id)]),
            totals: SlotTotals::default(),
            slot,
        });
        index
    }

    #[inline]
    fn slot_index(&self, slot: Slot) -> usize {
        (slot.index() * self.by_slot.len()) >> SLOT_BITS
    }

    #[inline]
    fn element(&self, slot: Slot) -> Option<&u32> {
        self.by_slot.get(self.slot_index(slot))
    }

    #[inline]
    fn divided(&self, slot: Slot) -> Option<&DividedSlot> {
        self.divided.get(divided_index(*self.element(slot)?))
    }
}

impl DividedSlot {
    #[inline]
    fn index(&self, hash: u32) -> usize {
        ((u64::from(hash) * self.by_hash.len() as u64) >> u32::BITS) as usize
    }

    #[inline]
    fn element(&self, hash: u32) -> &SegmentId {
        &self.by_hash[self.index(hash)]
    }

    fn assign(&mut self, span: Span, id: SegmentId) {
        let depth = span.depth() - SLOT_BITS;
        if self.by_hash.len() < 1 << depth {
            self.by_hash = deepened(&self.by_hash, depth);
        }
        let start = self.index(span.first() as u32);
        let count = self.by_hash.len() >> depth;
        self.by_hash[start..][..count].fill(id);
    }
}

/// Returns the index that an element of the first level holds. For a segment's ID, the result is out of range.
#[inline]
const fn divided_index(element: u32) -> usize {
    (element ^ DIVIDED) as usize
}

/// Returns a level with `2^depth` elements that has the same mapping as `level`.
fn deepened<T: Copy + Default, C: FromIterator<T>>(level: &[T], depth: u32) -> C {
    let shift = depth - level.len().max(1).ilog2();
    (0..1usize << depth).map(|index| level.get(index >> shift).copied().unwrap_or_default()).collect()
}
