//! Plans which slots must move between which shards for an operation, that is, for a rebalance or for draining a shard.

use super::assignment::{self, Counts};
use super::operation::Move;
use super::{Shard, ShardMap, Usage};
use dht_data::sharding::request::Goal;
use std::collections::BTreeMap;

/// The transfer rate in bytes per second that an operation uses unless the operator sets a rate.
pub(crate) const DEFAULT_RATE: u64 = 16 * 1024 * 1024;

/// The reply to a request for an operation.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The number of the operation, if it has begun.
    pub(crate) id: Option<u64>,
    /// The operation had begun before this request.
    pub(crate) was_running: bool,
    /// One shard has owned all slots so far, so commands on several slots will begin to fail.
    pub(crate) splits: bool,
    /// A warning for each shard that is expected to evict keys to make room.
    pub(crate) evictions: Vec<String>,
    pub(crate) rate: u64,
    pub(crate) moves: Vec<Move>,
    pub(crate) warnings: Vec<String>,
}

impl Plan {
    /// Returns the consequences that the operator must confirm.
    pub(crate) fn consequences(&self) -> Vec<&str> {
        let split = self.splits.then_some("commands on keys of different slots will fail with CROSSSLOT");
        split.into_iter().chain(self.evictions.iter().map(String::as_str)).collect()
    }
}

impl ShardMap {
    /// Returns the moves that reach a goal, without their numbers and key counts. On failure, returns a message for the operator.
    pub(crate) fn moves_for(&self, goal: &Goal) -> Result<Vec<Move>, String> {
        let old = self.owners();
        let new = assignment::assign(&old, &self.quotas(goal)?);
        let mut slots = BTreeMap::<_, Vec<u16>>::new();
        for ((source, target), slot) in old.into_iter().zip(new).zip(0..) {
            if source != target {
                slots.entry((source, target)).or_default().push(slot);
            }
        }
        let order = |((source, target), slots): (_, Vec<u16>)| Move {
            id: 0,
            source,
            target,
            slots: slots.into_iter().collect(),
            keys: 0,
        };
        Ok(slots.into_iter().map(order).collect())
    }

    fn quotas(&self, goal: &Goal) -> Result<Counts, String> {
        let is_in_use = |shard: &Shard| shard.usage != Usage::Drained || !shard.slots.is_empty();
        match goal {
            Goal::Rebalance(included) => {
                included.iter().try_for_each(|name| self.find(name).map(drop))?;
                Ok(assignment::equal_quotas(
                    &self.counts(|shard| is_in_use(shard) || included.contains(&shard.name)),
                ))
            }
            Goal::Drain(name) => {
                let drained = self.find(name)?.id;
                let others = self.counts(|shard| is_in_use(shard) && shard.id != drained);
                if others.is_empty() {
                    return Err(format!(
                        "no other shard can take the slots of shard {name}: add a shard, or include a drained one in a rebalance"
                    ));
                }
                Ok(assignment::filled_quotas(&others))
            }
        }
    }

    fn counts(&self, is_wanted: impl Fn(&Shard) -> bool) -> Counts {
        self.shards
            .iter()
            .filter(|shard| is_wanted(shard))
            .map(|shard| (shard.id, shard.slots.len()))
            .collect()
    }
}
