//! The stages of a slot move, at which simulation tests inject faults.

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
