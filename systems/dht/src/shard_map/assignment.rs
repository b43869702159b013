//! Assigns slots to shards by consistent hashing with bounded loads.
//!
//! Each shard has a quota, which is the number of slots that it should own. Slots are taken only from shards that are above their quota.
//! Each such slot goes to the first shard on the hash ring that is below its quota.

use core::cmp::Reverse;
use dht_data::sharding::ShardId;
use machine::{CoreId, NodeId};
use state::{Ring, Slot};
use std::collections::{BTreeMap, BinaryHeap};

/// This many consecutive slots share a position on the ring. Cluster clients download one entry for each range, so the slots of a shard
/// should form few ranges.
const BLOCK: usize = 256;

/// A number of slots for each shard.
pub(super) type Counts = BTreeMap<ShardId, usize>;

/// Returns equal quotas for the shards. If the slots cannot be divided evenly, the shards that own the most slots get one more each.
pub(super) fn equal_quotas(counts: &Counts) -> Counts {
    let mut shards: Vec<_> = counts.keys().copied().collect();
    shards.sort_by_key(|id| Reverse(counts[id]));
    let quota = |rank| Slot::COUNT / counts.len() + usize::from(rank < Slot::COUNT % counts.len());
    shards.into_iter().enumerate().map(|(rank, id)| (id, quota(rank))).collect()
}

/// Returns quotas that let each shard in `counts` keep its slots, and that give the remaining slots to the emptiest shards.
pub(super) fn filled_quotas(counts: &Counts) -> Counts {
    let mut shards: BinaryHeap<_> = counts.iter().map(|(id, count)| Reverse((*count, *id))).collect();
    for _ in counts.values().sum()..Slot::COUNT {
        let Reverse((count, _)) = &mut *shards.peek_mut().expect("a shard remains");
        *count += 1;
    }
    shards.into_iter().map(|Reverse((count, id))| (id, count)).collect()
}

/// Returns the new owner of each slot. The quotas must add up to the total number of slots. A shard without a quota loses all its slots.
pub(super) fn assign(owners: &[ShardId], quotas: &Counts) -> Vec<ShardId> {
    let mut surplus: BTreeMap<_, _> = quotas.iter().map(|(id, quota)| (*id, -(*quota as isize))).collect();
    owners.iter().for_each(|owner| *surplus.entry(*owner).or_default() += 1);
    let ring = Ring::new(&quotas.keys().map(|id| (NodeId(id.0), CoreId(0))).collect::<Vec<_>>());
    let mut owners = owners.to_vec();
    // The first pass moves a slot only to the first shard after the slot's position on the ring. The second pass walks further along the
    // ring to place the remaining surplus.
    for points_max in [1, usize::MAX] {
        for (index, block) in owners.chunks_mut(BLOCK).enumerate() {
            let points = ring.walk(index as u64 * (u64::MAX / (Slot::COUNT / BLOCK) as u64)).take(points_max);
            let mut targets = points.map(|member| ShardId(ring.members()[member].0.0)).peekable();
            for owner in block {
                if surplus[owner] <= 0 {
                    continue;
                }
                while targets.next_if(|target| surplus[target] >= 0).is_some() {}
                let Some(&target) = targets.peek() else { break };
                *surplus.entry(*owner).or_default() -= 1;
                *surplus.entry(target).or_default() += 1;
                *owner = target;
            }
        }
    }
    owners
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(owners: &[ShardId], shards: impl Iterator<Item = u16>) -> Counts {
        let mut counts: Counts = shards.map(|id| (ShardId(id), 0)).collect();
        owners.iter().for_each(|owner| _ = counts.entry(*owner).and_modify(|count| *count += 1));
        counts
    }

    #[track_caller]
    fn assert_even(counts: &Counts) {
        let share = Slot::COUNT / counts.len();
        assert!(counts.values().all(|count| (share..=share + 1).contains(count)), "{counts:?}");
        assert_eq!(counts.values().sum::<usize>(), Slot::COUNT);
    }

    #[test]
    fn adding_or_draining_a_shard_moves_only_its_share() {
        let mut owners = vec![ShardId::FIRST; Slot::COUNT];
        for added in 1..12 {
            let next = assign(&owners, &equal_quotas(&counts(&owners, 0..=added)));
            assert!(owners.iter().zip(&next).all(|(old, new)| old == new || *new == ShardId(added)));
            assert_even(&counts(&next, 0..=added));
            owners = next;
        }
        for drained in 0..11 {
            let next = assign(&owners, &filled_quotas(&counts(&owners, drained + 1..12)));
            assert!(owners.iter().zip(&next).all(|(old, new)| old == new || *old == ShardId(drained)));
            assert_even(&counts(&next, drained + 1..12));
            owners = next;
        }
    }

    #[test]
    fn a_hundred_shards_get_few_ranges_and_need_no_second_rebalance() {
        let first = vec![ShardId::FIRST; Slot::COUNT];
        let owners = assign(&first, &equal_quotas(&counts(&first, 0..100)));
        assert_even(&counts(&owners, 0..100));
        assert!(owners.chunk_by(|a, b| a == b).count() < 200);
        assert_eq!(assign(&owners, &equal_quotas(&counts(&owners, 0..100))), owners);
    }
}
