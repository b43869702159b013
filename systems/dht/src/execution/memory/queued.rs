//! The memory of the commands that the node's clients have queued after MULTI, which counts towards the [limit](super).

use machine::{CoreId, ShardInfo};

/// A core's queued bytes are rounded down to a multiple of this size, so that ordinary transactions cause no messages between cores.
const STEP_BYTES: u64 = 256 * 1024;

#[derive(Debug, Default)]
pub(crate) struct QueuedMemory {
    by_core: Vec<u64>,
    pub(super) total: u64,
}

impl QueuedMemory {
    pub(super) fn new(shard: ShardInfo) -> Self {
        Self { by_core: vec![0; shard.cores.into()], total: 0 }
    }

    /// Whether the recorded size of a core is close enough to `bytes`.
    #[inline]
    pub(crate) fn is_current(&self, core: CoreId, bytes: u64) -> bool {
        self.by_core[core.index()] == bytes - bytes % STEP_BYTES
    }

    /// Records the queued bytes of a core, and returns by how much they have grown.
    pub(super) fn set(&mut self, core: CoreId, bytes: u64) -> u64 {
        let now = bytes - bytes % STEP_BYTES;
        let before = core::mem::replace(&mut self.by_core[core.index()], now);
        self.total = self.total + now - before;
        now.saturating_sub(before)
    }
}
