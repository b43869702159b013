//! Maps each task, function and idempotency key to the core that owns it, using a consistent-hash ring.

use crate::uuid::Uuid;
use machine::{CoreId, NodeId, Rng, Seed, ShardInfo};
use state::hash::hash64;
use state::ring::Ring;
use std::collections::BTreeMap;

#[derive(Clone, Debug)]
pub(crate) struct Ownership {
    ring: Ring,
    cores: u16,
}

impl Ownership {
    /// Builds the ring over all cores of this node.
    pub(crate) fn new(shard: ShardInfo) -> Self {
        // Always use node 0, so that a node that restarts under another number still finds its data.
        let ring = Ring::new(&shard.all_cores().map(|core| (NodeId(0), core)).collect::<Vec<_>>());
        Self { ring, cores: shard.cores }
    }

    pub(crate) fn owner(&self, id: Uuid) -> CoreId {
        self.owner_of_key(&id.0.to_be_bytes())
    }

    pub(crate) fn owner_of_key(&self, key: &[u8]) -> CoreId {
        self.ring.owner(hash64(key, 0)).map_or(CoreId(0), |(_, core)| core)
    }

    /// Groups tasks by the core that owns them.
    pub(crate) fn by_owner(&self, tasks: impl IntoIterator<Item = Uuid>) -> BTreeMap<CoreId, Vec<u128>> {
        let mut found: BTreeMap<CoreId, Vec<u128>> = BTreeMap::new();
        for task in tasks {
            found.entry(self.owner(task)).or_default().push(task.0);
        }
        found
    }

    pub(crate) fn new_id(&self, core: CoreId, rng: &mut Rng) -> Uuid {
        loop {
            let id = Uuid::random(rng);
            if self.owner(id) == core {
                return id;
            }
        }
    }

    /// Returns a new ID, owned by `core`, for the first task of a batch, which is a request that submits several calls. The last two bytes
    /// of the ID hold the current number of cores, so that [`batch`](Self::batch) can derive the same IDs after that number has changed.
    pub(crate) fn first_of_batch(&self, core: CoreId, rng: &mut Rng) -> Uuid {
        loop {
            let id = Uuid(Uuid::random(rng).0 & !0xffff | u128::from(self.cores));
            if self.owner(id) == core {
                return id;
            }
        }
    }

    /// Derives all task IDs of a batch from its first ID. When the batch is created, one core owns all of these IDs. The same IDs are
    /// derived even if the number of cores changes later.
    pub(crate) fn batch(&self, first: Uuid, count: usize) -> Vec<Uuid> {
        let cores = first.0 as u16;
        if cores != self.cores {
            return Self::new(ShardInfo { node: NodeId(0), core: CoreId(0), cores }).batch(first, count);
        }
        let (core, mut rng) = (self.owner(first), Seed::new((first.0 >> 64) as u64).stream("batch"));
        let others = core::iter::repeat_with(|| self.new_id(core, &mut rng));
        core::iter::once(first).chain(others).take(count).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_owns_its_new_ids() {
        let shard = ShardInfo { node: NodeId(0), core: CoreId(2), cores: 4 };
        let (ownership, mut rng) = (Ownership::new(shard), Seed::new(2).stream("ids"));
        assert!((0..100).all(|_| ownership.owner(ownership.new_id(shard.core, &mut rng)) == shard.core));
    }

    #[test]
    fn batch_ids_survive_a_change_of_core_count() {
        let ownership = |cores| Ownership::new(ShardInfo { node: NodeId(0), core: CoreId(0), cores });
        let (four, core) = (ownership(4), CoreId(2));
        let ids = four.batch(four.first_of_batch(core, &mut Seed::new(3).stream("ids")), 20);
        assert!(ids.len() == 20 && ids.iter().all(|id| four.owner(*id) == core));
        assert_eq!(ownership(3).batch(ids[0], 20), ids);
    }
}
