//! The replies of the SHARDING command. The `dht cluster` tool of a different release may read them, so their fields are never renamed or
//! removed.

use super::operation::{Move, Operation};
use super::plan::Plan;
use super::topology::{ShardState, Topology};
use super::{Shard, ShardMap, ShardMember, Usage};
use dht_data::protocol::archive;
use serde_json::{Value, json};

impl Topology {
    pub(crate) fn status_json(&self) -> Value {
        let map = &*self.map;
        json!({
            "epoch": map.epoch,
            "shard": map.name_of(self.own),
            "coordinator": map.name_of(map.coordinator),
            "map_bytes": archive::encode(map).len(),
            "shards": self.shards().map(|(shard, state)| shard_json(shard, state, self.is_recovering(shard.id))).collect::<Value>(),
            "operation": map.operation.as_ref().map(|operation| operation_json(operation, map)),
            "last_operation": map.last_operation.as_ref().map(|operation| operation_json(operation, map)),
        })
    }
}

impl Plan {
    pub(crate) fn json(&self, map: &ShardMap) -> Value {
        json!({
            "id": self.id,
            "running": self.was_running,
            "needs_confirmation": !self.consequences().is_empty(),
            "splits": self.splits,
            "evicts": !self.evictions.is_empty(),
            "rate": self.rate,
            "moves": self.moves.iter().map(|order| move_json(order, map)).collect::<Value>(),
            "warnings": ([&self.warnings[..], &self.evictions[..]].concat()),
        })
    }
}

fn shard_json(shard: &Shard, state: &ShardState, is_recovering: bool) -> Value {
    let member = |member: &ShardMember| {
        json!({
            "node": member.node,
            "address": member.endpoint.to_string(),
            "tls_address": member.tls_address.port.map(|_| member.endpoint.for_tls(&member.tls_address).to_string()),
            "reachable": state.is_reachable(member),
        })
    };
    json!({
        "name": shard.name,
        "slots": shard.slots.len(),
        "ranges": shard.slots.ranges().map(|range| json!([range.start(), range.end()])).collect::<Value>(),
        "drained": shard.usage == Usage::Drained,
        "recovering": is_recovering,
        "leader": state.leader,
        "tolerated_failures": state.tolerated_failures(),
        "members": state.members.iter().map(member).collect::<Value>(),
    })
}

fn operation_json(operation: &Operation, map: &ShardMap) -> Value {
    json!({
        "id": operation.id,
        "kind": if operation.goal.drained().is_some() { "drain" } else { "rebalance" },
        "shard": operation.goal.drained(),
        "rate": operation.rate,
        "cancelled": operation.is_cancelled,
        "slots": operation.slots,
        "slots_done": operation.slots_done,
        "keys": operation.keys,
        "keys_done": operation.sent().keys,
        "bytes_done": operation.sent().bytes,
        "obstacle": operation.obstacle,
        "move": operation.moves.first().map(|order| move_json(order, map)),
    })
}

fn move_json(order: &Move, map: &ShardMap) -> Value {
    json!({
        "source": map.name_of(order.source),
        "target": map.name_of(order.target),
        "slots": order.slots.len(),
        "keys": order.keys,
    })
}
