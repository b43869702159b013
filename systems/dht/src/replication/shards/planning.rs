//! Plans a rebalance or a drain on the coordinator's leader. The plan includes the number of keys that would move, and warns of evictions,
//! so the leaders of the affected shards are asked for counts.

use super::Leaders;
use super::protocol::{Identity, LeaderMessage};
use crate::replication::Raft;
use crate::shard_map::plan::{DEFAULT_RATE, Plan};
use crate::shard_map::{ShardMap, Usage};
use dht_data::sharding::ShardId;
use dht_data::sharding::request::Start;
use dht_data::sharding::slot_ranges::SlotRanges;
use std::collections::{BTreeMap, BTreeSet};

/// A plan that is waiting for counts.
#[derive(Debug)]
pub(super) struct Draft {
    plan: Plan,
    /// The messages that have not been sent yet, each with the shard whose leader must answer.
    pub(super) questions: Vec<(ShardId, LeaderMessage)>,
    /// The unanswered messages, by their numbers.
    missing: BTreeMap<u64, Count>,
    /// The receiving shards that evict keys when they are full.
    caches: BTreeMap<ShardId, Cache>,
}

#[derive(Clone, Copy, Debug)]
enum Count {
    /// The keys of the move with this index.
    Keys(usize),
    /// Memory that this shard will need.
    Bytes(ShardId),
}

#[derive(Debug)]
struct Cache {
    name: String,
    memory_max: u64,
    /// The memory that the shard would use after the operation.
    bytes: u64,
}

impl Draft {
    /// Plans an operation, or returns the error reply. `last_count` numbers the messages that ask for counts.
    pub(super) fn new(
        start: &Start,
        map: &ShardMap,
        leaders: &Leaders<'_>,
        raft: &Raft,
        last_count: &mut u64,
    ) -> Result<Self, String> {
        let moves = map.moves_for(&start.goal).map_err(|why| format!("ERR {why}"))?;
        let splits = !moves.is_empty() && !map.is_partitioned();
        let is_new = |id| map.shard(id).is_some_and(|shard| shard.usage == Usage::New);
        if splits
            && moves.iter().any(|order| is_new(order.target))
            && let Some(member) = leaders.awareness.unaware_member(raft)
        {
            return Err(format!(
                "TRYAGAIN node {} at {} has not confirmed that it knows the new shard: start or remove that node",
                member.node, member.endpoint
            ));
        }
        let mut warnings = BTreeSet::new();
        let mut caches = BTreeMap::new();
        for order in &moves {
            let source = leaders.identity(order.source, map)?;
            let target = leaders.identity(order.target, map)?;
            warnings.extend(check_move(&source, &target)?);
            // A leader that does not report its limit cannot answer `CountBytes` either.
            source.memory_max()?;
            let memory_max = target.memory_max()?;
            if memory_max > 0 && target.evicts_when_full() {
                caches.entry(order.target).or_insert(Cache { memory_max, name: target.name, bytes: 0 });
            }
        }
        let mut missing = BTreeMap::new();
        let mut questions = Vec::new();
        let mut ask = |shard, count, slots| {
            *last_count += 1;
            let number = *last_count;
            missing.insert(number, count);
            let message = match count {
                Count::Keys(_) => LeaderMessage::CountKeys { number, slots },
                Count::Bytes(_) => LeaderMessage::CountBytes { number, slots },
            };
            questions.push((shard, message));
        };
        for (index, order) in moves.iter().enumerate() {
            ask(order.source, Count::Keys(index), order.slots.clone());
        }
        for &target in caches.keys() {
            ask(target, Count::Bytes(target), SlotRanges::all());
            for order in moves.iter().filter(|order| order.target == target) {
                ask(order.source, Count::Bytes(target), order.slots.clone());
            }
        }
        let plan = Plan {
            splits,
            rate: start.rate.unwrap_or(DEFAULT_RATE),
            warnings: warnings.into_iter().collect(),
            moves,
            ..Plan::default()
        };
        Ok(Self { plan, questions, missing, caches })
    }

    pub(super) fn on_count(&mut self, number: u64, count: u64) {
        match self.missing.remove(&number) {
            Some(Count::Keys(index)) => self.plan.moves[index].keys = count,
            Some(Count::Bytes(shard)) => {
                _ = self.caches.entry(shard).and_modify(|cache| cache.bytes += count)
            }
            None => {}
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    pub(super) fn finish(self) -> Plan {
        let warn = |Cache { name, memory_max, bytes }| {
            (bytes > memory_max).then(|| {
                format!("shard {name} will evict keys, because it needs about {bytes} bytes and its maxmemory is {memory_max}")
            })
        };
        Plan { evictions: self.caches.into_values().filter_map(warn).collect(), ..self.plan }
    }
}

/// Checks a move of slots, given the identities of the leaders of its source and target shards. Returns the warnings for the operator, or
/// an error if the two shards have different numbers of databases, because the target might then be unable to serve some keys.
fn check_move(source: &Identity, target: &Identity) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    if target.state.tolerated_failures() == 0 {
        warnings.push(format!(
            "shard {} cannot survive the failure of a node: it needs three reachable voters",
            target.name
        ));
    }
    // Shards may differ in size on purpose.
    for (option, ours) in source.options.iter().filter(|(option, _)| option != "maxmemory") {
        if let Some((_, theirs)) =
            target.options.iter().find(|(other, theirs)| other == option && theirs != ours)
        {
            let difference = format!(
                "{option} is {theirs:?} in shard {}, but {ours:?} in shard {}",
                target.name, source.name
            );
            if option == "databases" {
                return Err(format!("ERR {difference}: give all nodes the same value"));
            }
            warnings.push(difference);
        }
    }
    Ok(warnings)
}
