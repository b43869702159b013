//! The messages between the leaders of two shards while slots move from one shard (the source) to the other (the target).
//!
//! The source numbers its attempts to move a batch of slots. Each attempt begins with an offer. The target accepts the offer by logging an
//! *import*, its record of the incoming batch. Each import has a new number, and every later message about the outcome carries that number.
//! A delayed message therefore cannot affect a later attempt. Once the data has been sent, the source *releases* the slots (stops serving
//! them), and the target *activates* them (starts serving them).

use dht_data::keyspace::ownership::SlotRelease;
use dht_data::sharding::slot_ranges::SlotRanges;
use rkyv::{Archive, Deserialize, Serialize};

#[derive(Archive, Serialize, Deserialize, Debug)]
pub(super) enum Message {
    ToTarget(ToTarget),
    ToSource(ToSource),
}

#[derive(Archive, Serialize, Deserialize, Debug)]
pub(super) enum ToTarget {
    Offer(Offer),
    Part {
        import: u64,
        part: Part,
    },
    /// Nearly all effects have been sent. The target must mark the import as prepared, after which the source may release the slots.
    Prepare {
        import: u64,
    },
    /// The source sends nothing more for this attempt.
    Cancel {
        attempt: u64,
    },
    /// The source has committed this release.
    Released(SlotRelease),
    /// No leader of the source has committed a release for this import, or ever will.
    Abandoned {
        import: u64,
    },
    /// The source still owns these slots. The target must drop them, because it has only an old copy that `dht cluster recover` has
    /// revived.
    Revoke(SlotRanges),
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub(super) struct Offer {
    pub(super) attempt: u64,
    pub(super) move_id: u64,
    pub(super) slots: SlotRanges,
    /// The memory that the slots use on the source, in bytes.
    pub(super) memory: u64,
}

/// A part of a chunk of effects. A chunk can be applied only as a whole.
#[derive(Archive, Serialize, Deserialize, Debug)]
pub(super) struct Part {
    /// The number of bytes in all earlier parts of the batch.
    pub(super) offset: u64,
    pub(super) bytes: Vec<u8>,
    pub(super) ends_chunk: bool,
}

#[derive(Archive, Serialize, Deserialize, Debug)]
pub(super) enum ToSource {
    /// The target has committed the import, and all complete chunks within the first `received` bytes.
    Progress {
        attempt: u64,
        import: u64,
        received: u64,
        is_prepared: bool,
    },
    Refused {
        attempt: u64,
        reason: Refusal,
    },
    /// The transfer of this import has broken off. The source must answer with `Released` or `Abandoned`.
    Inquire {
        import: u64,
    },
    /// The target has activated the released slots and committed that change, so the source can forget the release.
    Activated {
        import: u64,
    },
}

#[derive(Archive, Serialize, Deserialize, Debug)]
pub(super) enum Refusal {
    /// The target's shard map does not contain this move yet, or the target still has an earlier import.
    NotReady,
    NoMemory,
    NoDisk,
    InvalidData,
    /// The target already serves these slots. One of the two shards must have released them earlier, and lost that record in
    /// `dht cluster recover`.
    AlreadyServed(SlotRanges),
}

impl From<ToTarget> for Message {
    fn from(message: ToTarget) -> Self {
        Self::ToTarget(message)
    }
}

impl From<ToSource> for Message {
    fn from(message: ToSource) -> Self {
        Self::ToSource(message)
    }
}
