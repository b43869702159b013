//! A [`Segment`](super::field_segment::Segment) packs a few dozen encoded fields (records) of a large collection into one block of memory.
//! This module stores the records that are too long for that block.

use crate::values::block_size::ARC_OVERHEAD;
use state::table::Relocator;
use std::sync::Arc;

/// The long records of one segment, in the order of their positions in the segment. Each has an allocation of its own, which copies of the
/// segment share.
#[derive(Clone, Debug, Default)]
pub(super) struct LongRecords {
    /// The vector has no spare capacity.
    pub(super) records: Vec<Arc<[u8]>>,
    bytes: usize,
}

fn cost(record: &[u8]) -> usize {
    size_of::<Arc<[u8]>>() + ARC_OVERHEAD + record.len()
}

impl LongRecords {
    /// The heap memory in bytes, including the `Arc` that holds `self`.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        ARC_OVERHEAD + size_of::<Self>() + self.bytes
    }

    pub(super) fn push(&mut self, record: Arc<[u8]>) {
        self.bytes += cost(&record);
        self.records.reserve_exact(1);
        self.records.push(record);
    }

    pub(super) fn remove(&mut self, index: usize) {
        self.bytes -= cost(&self.records.remove(index));
        self.records.shrink_to_fit();
    }

    pub(super) fn relocate(&mut self, relocator: &mut Relocator) {
        relocator.vec(&mut self.records);
        self.records.iter_mut().for_each(|record| relocator.counted(record));
    }
}
