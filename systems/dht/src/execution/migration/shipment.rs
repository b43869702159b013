//! The messages that the cores of a leader exchange during a slot move.

use crate::execution::transaction::Collected;
use dht_data::keyspace::store::StoreId;
use dht_data::sharding::slot_ranges::SlotRanges;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) enum MigrationShipment {
    Instruction(Instruction),
    Report {
        attempt: u64,
        report: Report,
    },
    /// The stores of all cores, on their way to core 0 from the core on which a transaction has collected them.
    Stores(Collected),
    StoresReturned(Collected),
}

#[derive(Clone, Debug)]
pub(crate) enum Instruction {
    /// Apply effects that core 0 has logged.
    Apply(Arc<[u8]>),
    /// Copy about this many more bytes of the batch from a store, and report `Copied`.
    Copy { attempt: u64, store: StoreId, bytes: usize },
    /// Admit no further requests for these slots, and report `Drained`.
    Close { attempt: u64, slots: SlotRanges },
    /// Free the snapshot that `Copy` reads, and undo `Close`.
    End { attempt: u64 },
}

#[derive(Debug)]
pub(crate) enum Report {
    Copied {
        store: StoreId,
        effects: Vec<u8>,
        keys: u64,
        is_last: bool,
    },
    /// All transactions that the core began before `Close` have ended. Single-key requests that the core admitted before `Close` may still
    /// be waiting for locks. That is safe, because the transaction that hands the slots over to the other shard cannot overtake them.
    Drained,
}
