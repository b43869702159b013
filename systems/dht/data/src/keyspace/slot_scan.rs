//! Scans keys in the order of their slots, so that a SCAN can continue on whichever shard owns the next slot.

use super::Keyspace;
use crate::keyspace::databases::BEFORE_ANY_EXPIRY;
use state::{Entry, Slot};

/// A SCAN call normally stops between two slots. It may stop inside a slot only after it has visited this many keys of that slot. The
/// reason is that a position inside a slot is valid only for the table that produced it. If the slot then moves or the leader changes, the
/// slot must be scanned again from its start.
const WHOLE_SLOT_MAX: usize = 1000;

/// A cursor omits this many low bits of the position within the slot. A position is the first hash of a segment of the slot's table, so
/// these bits are 0 unless the slot has millions of segments.
const OMITTED_BITS: u32 = 8;
const SLOT_AT: u32 = 32 - OMITTED_BITS;
const TABLE_AT: u32 = SLOT_AT + 14;
const TABLE_MASK: u64 = (1 << 14) - 1;
/// This bit is set in every encoded `SlotCursor`, to distinguish it from the [cursor of an unsharded node](super::scan::Cursor). All
/// cursors stay below 2^53, so clients that store a cursor as a double represent it exactly.
const MARK: u64 = 1 << 52;

/// A position in the keys of a sharded cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotCursor {
    pub slot: Slot,
    within_slot: u64,
    /// A random tag that identifies the table for which `within_slot` is valid.
    table: u64,
}

impl SlotCursor {
    pub fn is_marked(number: u64) -> bool {
        number & MARK != 0
    }
}

impl From<u64> for SlotCursor {
    /// Decodes a cursor. A cursor without `MARK` restarts the scan, because it dates from before the cluster had several shards.
    fn from(number: u64) -> Self {
        let number = if Self::is_marked(number) { number } else { 0 };
        Self {
            slot: Slot::new((number >> SLOT_AT) as u16 % Slot::COUNT as u16).unwrap_or_default(),
            within_slot: u64::from((number << OMITTED_BITS) as u32),
            table: number >> TABLE_AT & TABLE_MASK,
        }
    }
}

impl From<SlotCursor> for u64 {
    fn from(cursor: SlotCursor) -> Self {
        MARK | cursor.table << TABLE_AT
            | u64::from(cursor.slot.number()) << SLOT_AT
            | cursor.within_slot >> OMITTED_BITS
    }
}

impl Keyspace<'_> {
    /// Like [`scan`](Self::scan), but also stops at the first slot that this shard does not serve. It needs the stores of all cores.
    pub(crate) fn scan_slots(
        &mut self,
        start: SlotCursor,
        visit: impl FnMut(&Entry<'_>) -> bool,
    ) -> Option<SlotCursor> {
        self.visit_live(visit, |keyspace, visit| keyspace.scan_stored_slots(start, visit))
    }

    fn scan_stored_slots(
        &self,
        start: SlotCursor,
        mut visit: impl FnMut(&Entry<'_>) -> bool,
    ) -> Option<SlotCursor> {
        let mut goes_on = true;
        for slot in Slot::all().skip(start.slot.index()) {
            if !goes_on || !self.serves(slot) {
                return Some(SlotCursor { slot, ..SlotCursor::default() });
            }
            let store = self.stores.of_slot(slot);
            let table = state::hash::hash64(b"scan", store.hash_seed) & TABLE_MASK;
            let mut within_slot =
                if (slot, table) == (start.slot, start.table) { start.within_slot } else { 0 };
            let mut visited = 0;
            loop {
                within_slot = store.databases.table(self.database).scan(
                    slot,
                    within_slot,
                    BEFORE_ANY_EXPIRY,
                    |entry| {
                        visited += 1;
                        goes_on &= visit(&entry);
                    },
                );
                if within_slot == 0 {
                    break;
                }
                if !goes_on && visited >= WHOLE_SLOT_MAX && within_slot.trailing_zeros() >= OMITTED_BITS {
                    return Some(SlotCursor { slot, within_slot, table });
                }
            }
        }
        None
    }
}
