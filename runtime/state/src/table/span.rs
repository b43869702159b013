//! The order of all possible keys, and the ranges of that order that segments cover.
//!
//! A key's *point* has 46 bits: the slot, followed by the key's hash. A segment covers all points that begin with the same bits. In a
//! small table, one segment thus holds the entries of many slots. In a large table, each slot has many segments.

use crate::slot::Slot;

pub(super) const SLOT_BITS: u32 = Slot::COUNT.ilog2();
const HASH_BITS: u32 = u32::BITS;
const POINT_BITS: u32 = SLOT_BITS + HASH_BITS;

pub(super) const fn point(slot: Slot, hash: u32) -> u64 {
    (slot.index() as u64) << HASH_BITS | hash as u64
}

/// Returns the slot of a point, or `None` for the position after the last point.
pub(super) const fn slot_at(point: u64) -> Option<Slot> {
    Slot::new((point >> HASH_BITS) as u16)
}

/// All points that begin with the same `depth` bits. The depth is stored above the first of these points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span(u64);

impl Span {
    pub(super) const WHOLE: Self = Self(0);

    const fn new(first: u64, depth: u32) -> Self {
        Self((depth as u64) << POINT_BITS | first)
    }

    pub(super) const fn of_slot(slot: Slot) -> Self {
        Self::new(point(slot, 0), SLOT_BITS)
    }

    pub(super) const fn depth(self) -> u32 {
        (self.0 >> POINT_BITS) as u32
    }

    pub(super) const fn first(self) -> u64 {
        self.0 % (1 << POINT_BITS)
    }

    const fn len(self) -> u64 {
        1 << (POINT_BITS - self.depth())
    }

    /// Returns the position after the last point.
    pub(super) const fn end(self) -> u64 {
        self.first() + self.len()
    }

    pub(super) const fn first_slot(self) -> Slot {
        slot_at(self.first()).expect("a span is not empty")
    }

    /// Whether the span covers more than one slot.
    pub(super) const fn is_shared(self) -> bool {
        self.depth() < SLOT_BITS
    }

    /// Whether the span covers less than one slot.
    pub(super) const fn is_partial(self) -> bool {
        self.depth() > SLOT_BITS
    }

    /// # Panics
    /// Panics if the span is a single point. Only keys with equal hashes could fill such a span. Clients cannot find 64 such keys, because
    /// the hash function has a secret seed, and chance would need tens of billions of keys in one slot.
    pub(super) const fn halves(self) -> [Self; 2] {
        assert!(self.len() > 1, "more than 64 keys of one slot have the same hash");
        let depth = self.depth() + 1;
        [Self::new(self.first(), depth), Self::new(self.first() + self.len() / 2, depth)]
    }

    /// Returns the other half of the parent.
    pub(super) fn sibling(self) -> Option<Self> {
        (self != Self::WHOLE).then(|| Self(self.0 ^ self.len()))
    }

    /// Returns the span of which this span is a half.
    pub(super) const fn parent(self) -> Self {
        Self::new(self.first() & !self.len(), self.depth() - 1)
    }
}
