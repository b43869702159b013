//! Places keys in partitions, and partitions on cores.

use machine::{CoreId, NodeId, ShardInfo};
use state::hash::hash64;
use state::ring::Ring;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Each partition costs a task at the start, and usually a few descriptors.
const PARTITIONS_MAX: usize = 65_536;

/// Identifies a set of shards. It is unique in the process, so a handle from another runtime finds no shards.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SetId(u64);

impl SetId {
    /// Every core has one shard of this set, which has no state and never stops. Its calls are never withdrawn, and a shutdown waits for them.
    pub(super) const CORES: Self = Self(0);
}

/// The facts about a set of shards that all its handles share.
pub(super) struct Layout {
    pub(super) id: SetId,
    /// The core of each partition.
    pub(super) owners: Box<[CoreId]>,
    /// Places the keys if there is one partition for each core.
    ring: Option<Ring>,
    /// Calls only read this flag, so its cache line stays on all cores.
    pub(super) is_stopping: AtomicBool,
}

/// Returns the core of each partition, as [`Sharded::start`](super::Sharded::start) would choose it.
#[cfg(feature = "cluster")]
pub(crate) fn cores_of_partitions(partitions: usize, shard: ShardInfo) -> io::Result<Box<[CoreId]>> {
    Layout::fixed(partitions, shard).map(|layout| layout.owners)
}

impl Layout {
    /// A partition belongs to the first core after it on the ring that has less than an even share. Without that bound, 64 partitions
    /// would often differ by a third between two cores.
    pub(super) fn fixed(partitions: usize, shard: ShardInfo) -> io::Result<Self> {
        if !(1..=PARTITIONS_MAX).contains(&partitions) {
            let message =
                format!("the number of partitions must be from 1 to {PARTITIONS_MAX}, not {partitions}");
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }
        let ring = ring_of(shard);
        let cores = usize::from(shard.cores);
        let mut loads = vec![0; cores];
        let place = |partition: usize| {
            // The last few partitions must go to different cores, after every core has got its share.
            let share = partitions / cores + usize::from(partition >= partitions - partitions % cores);
            let core =
                ring.walk(hash64(&(partition as u64).to_le_bytes(), 0)).find(|core| loads[*core] < share);
            let core = core.expect("the shares add up to all partitions");
            loads[core] += 1;
            CoreId(core as u16)
        };
        Ok(Self::new((0..partitions).map(place).collect(), None))
    }

    pub(super) fn for_each_core(shard: ShardInfo) -> Self {
        Self::new(shard.all_cores().collect(), Some(ring_of(shard)))
    }

    fn new(owners: Box<[CoreId]>, ring: Option<Ring>) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(SetId::CORES.0 + 1);
        let id = SetId(NEXT_ID.fetch_add(1, Ordering::Relaxed));
        Self { id, owners, ring, is_stopping: AtomicBool::new(false) }
    }

    /// Stored data depends on the result for a fixed number of partitions, so it must never change.
    #[inline]
    pub(super) fn partition_of(&self, key: &[u8]) -> usize {
        if self.owners.len() == 1 {
            return 0;
        }
        let hash = hash64(key, 0);
        match &self.ring {
            Some(ring) => ring.owner(hash).map_or(0, |(_, core)| core.index()),
            None => (hash % self.owners.len() as u64) as usize,
        }
    }
}

fn ring_of(shard: ShardInfo) -> Ring {
    Ring::new(&shard.all_cores().map(|core| (NodeId(0), core)).collect::<Vec<_>>())
}
