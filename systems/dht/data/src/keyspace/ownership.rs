//! The slots that a shard serves, and the batch of slots that is moving to or from it. The target shard *imports* the keys of a batch. The
//! source shard then *releases* the slots and stops serving them. Finally, the target *activates* the slots and starts serving them.
//!
//! When the ownership changes, the shard logs the whole new state as one effect. Every core, follower and snapshot therefore agrees on
//! which writes came before that change. These types are stored on disk, so their layout must never change.

use crate::keyspace::effect::Effect;
use crate::protocol::archive;
use crate::sharding::ShardId;
use crate::sharding::slot_ranges::SlotRanges;
use rkyv::{Archive, Deserialize, Serialize};
use state::Slot;

#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Ownership {
    /// Whether the shard has ever logged its ownership. Until then, the cluster's first shard has all slots, and any other shard has none.
    pub is_logged: bool,
    /// The slots that the shard does not serve. The shard stores no keys that belong to these slots.
    pub absent: SlotRanges,
    /// No import has had a higher number. Like generations, these numbers are timestamps in microseconds, so the field also shows whether
    /// the ownership [is verified](Self::is_verified).
    pub last_import: u64,
    pub import: Option<Import>,
    pub release: Option<SlotRelease>,
    pub sent: Sent,
}

/// A batch of slots that this shard is receiving. Only the source can decide whether the batch is activated or discarded.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Import {
    pub number: u64,
    pub move_id: u64,
    pub source: ShardId,
    pub slots: SlotRanges,
    /// If true, the source may release the slots at any moment. Requests for these slots then wait on this shard instead of being
    /// redirected.
    pub is_prepared: bool,
}

/// The record that a batch of slots was released. The source keeps this record until the target has activated the slots.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SlotRelease {
    pub target: ShardId,
    /// The number of the target's [`Import`].
    pub import: u64,
    /// The target is known to have committed this many bytes of the batch's effects.
    pub confirmed: u64,
    /// The batch's effects after the first `confirmed` bytes.
    pub remainder: Vec<u8>,
}

/// The amount of data that this shard has released in its latest move.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sent {
    pub move_id: u64,
    pub keys: u64,
    pub bytes: u64,
}

impl Ownership {
    #[inline]
    pub(crate) fn serves(&self, slot: Slot) -> bool {
        !self.absent.contains(slot.number())
    }

    /// Whether the ownership is known to be current in this generation of the shard. The ownership
    /// that `dht cluster recover` finds may still include slots that have left the shard.
    pub fn is_verified(&self, generation: u64) -> bool {
        self.last_import >= generation
    }

    pub fn verify(&mut self, generation: u64) {
        self.last_import = self.last_import.max(generation);
    }

    /// Undoes a verification. Imports from before a recovery look like one if the survivor's clock was behind.
    pub fn doubt(&mut self, generation: u64) {
        self.last_import = self.last_import.min(generation.saturating_sub(1));
    }

    pub fn sent_in(&self, move_id: u64) -> Sent {
        if self.sent.move_id == move_id { self.sent } else { Sent { move_id, ..Sent::default() } }
    }

    /// Writes the effect that installs this state.
    pub fn write(&self, into: &mut Vec<u8>) {
        Effect::SetOwnership(&archive::encode(self)).write(into);
    }
}
