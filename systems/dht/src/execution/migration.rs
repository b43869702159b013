//! Moves slots between shards. The shard map specifies the current move. Core 0 of each shard's leader runs that shard's side of the move,
//! which is either the [`source`] or the [`target`].
//!
//! Slots move in batches. The source sends the keys of a batch, which the target logs as an *import*. The source then *closes* the slots to
//! new requests, and logs their *release*. Finally, the target *activates* the slots and begins to serve them.
//!
//! An arriving event is queued and not handled at once. Both sides advance in a [step](step::Step) at the end of a turn. If a step needs
//! the stores of all cores, a transaction collects them, and the step runs again. `runtime/decisions/migration.md` describes the protocol.

mod backlog;
pub(super) mod cores;
pub(super) mod leader;
mod pace;
mod protocol;
mod reconciliation;
pub(super) mod shipment;
mod source;
pub(super) mod step;
mod target;
mod transfer;
