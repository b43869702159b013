//! The metrics about the shards of the cluster, and about the operation that moves slots between them.

use crate::shard_map::operation::Operation;
use crate::shard_map::topology::Topology;
use machine::Metrics;

/// Only one core may write these metrics, because the values of all cores are added up.
pub(crate) fn write_metrics(topology: &Topology, into: &mut Metrics) {
    let map = &topology.map;
    into.gauge("ringwise_dht_shards", "shards in the cluster", map.shards.len() as i64);
    into.gauge(
        "ringwise_dht_map_epoch",
        "the version of the shard map that this node knows",
        map.epoch as i64,
    );
    for (shard, state) in topology.shards() {
        let mut gauge = |name, help, value| {
            into.gauge(format!("ringwise_dht_shard_{name}{{shard=\"{}\"}}", shard.name), help, value)
        };
        gauge("slots", "slots that the shard owns", shard.slots.len() as i64);
        gauge("is_own", "1 if this node belongs to the shard", (shard.id == topology.own).into());
        gauge("is_coordinator", "1 if the shard manages the shard map", (shard.id == map.coordinator).into());
        gauge("has_leader", "1 if the shard has a reachable leader", state.leader.is_some().into());
        gauge(
            "tolerated_failures",
            "additional voting members that can fail without the shard losing its majority",
            state.tolerated_failures() as i64,
        );
    }
    let mut gauge = |name, help, value: fn(&Operation) -> u64| {
        into.gauge(
            format!("ringwise_dht_resharding_{name}"),
            help,
            map.operation.as_ref().map_or(0, value) as i64,
        )
    };
    gauge("is_running", "1 during a rebalance or a drain", |_| 1);
    gauge(
        "is_blocked",
        "1 while a rebalance or drain is blocked, for example by a lack of memory",
        |operation| operation.obstacle.is_some().into(),
    );
    gauge("planned_slots", "total slots to move in this rebalance or drain", |operation| operation.slots);
    gauge("moved_slots", "slots moved in this rebalance or drain", |operation| operation.slots_done);
    gauge("moved_keys", "keys moved in this rebalance or drain", |operation| operation.sent().keys);
    gauge("moved_bytes", "bytes moved in this rebalance or drain", |operation| operation.sent().bytes);
}
