//! Exposes the state of a core's slots to simulation tests. The tests use it to inject faults at a chosen stage of a slot move, and to
//! check that no slot has two owners.

use super::Engine;
use dht_data::sharding::slot_ranges::SlotRanges;
use machine::Instant;

/// The stages through which a batch of slots passes while it moves from a source shard to a target shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum MoveStage {
    /// The target receives the keys.
    Copying,
    /// The target has nearly all the data, and waits for the source to release the slots.
    Prepared,
    /// The source admits no new requests for the slots.
    Closed,
    /// The source has logged that it gives up the slots, and the target has not yet confirmed taking them over.
    Released,
}

impl Engine {
    pub(crate) fn admitted_slots(&self, now: Instant) -> SlotRanges {
        if !self.role.replicated().is_some_and(|state| state.leads_under_lease(now)) {
            return SlotRanges::default();
        }
        self.unavailable_slots().complement()
    }

    pub(crate) fn move_stage(&self) -> Option<MoveStage> {
        if !self.role.has_migration() {
            None
        } else if self.common.ownership.release.is_some() {
            Some(MoveStage::Released)
        } else if !self.ownership.closed.is_empty() {
            Some(MoveStage::Closed)
        } else {
            let import = self.common.ownership.import.as_ref()?;
            Some(if import.is_prepared { MoveStage::Prepared } else { MoveStage::Copying })
        }
    }

    pub(crate) fn is_importing(&self, key: &[u8]) -> bool {
        self.common.ownership.import.as_ref().is_some_and(|import| import.slots.contains_key(key))
    }
}
