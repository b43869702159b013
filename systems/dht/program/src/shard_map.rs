//! The reply to `SHARDING STATUS`, which `dht cluster` and `dht export` read.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

#[derive(Deserialize, Serialize)]
pub(super) struct ShardMap {
    pub(super) epoch: u64,
    /// The shard of the node that has answered.
    pub(super) shard: String,
    pub(super) coordinator: String,
    pub(super) shards: Vec<Shard>,
    pub(super) operation: Option<Operation>,
    pub(super) last_operation: Option<Operation>,
    /// The fields that only `--json` shows.
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Shard {
    pub(super) name: String,
    pub(super) slots: u64,
    /// The ranges of slots that the shard owns, in ascending order. Each pair has the first and the last slot of a range.
    ranges: Vec<(u16, u16)>,
    pub(super) drained: bool,
    /// The shard was recovered, and serves no keys until the coordinator has recorded that. Older servers omit the field.
    #[serde(default)]
    pub(super) recovering: bool,
    pub(super) leader: Option<u16>,
    pub(super) members: Vec<Member>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Member {
    pub(super) node: u16,
    pub(super) address: String,
    pub(super) tls_address: Option<String>,
    pub(super) reachable: bool,
}

/// An operation that moves slots: a rebalance among the shards, or a drain, which moves all slots away from one shard.
#[derive(Deserialize, Serialize)]
pub(super) struct Operation {
    pub(super) id: u64,
    /// The shard that is being drained, or `None` for a rebalance.
    shard: Option<String>,
    pub(super) cancelled: bool,
    pub(super) slots: u64,
    pub(super) slots_done: u64,
    pub(super) keys_done: u64,
    pub(super) bytes_done: u64,
    #[serde(rename = "move")]
    current: Option<Move>,
    obstacle: Option<String>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Move {
    pub(super) source: String,
    pub(super) target: String,
    pub(super) slots: u64,
    pub(super) keys: u64,
}

impl ShardMap {
    pub(super) fn named(&self, name: &str) -> Option<&Shard> {
        self.shards.iter().find(|shard| shard.name == name)
    }

    /// Returns the reason why the running operation makes no progress.
    pub(super) fn obstacle(&self) -> Option<String> {
        let operation = self.operation.as_ref()?;
        let involved = operation.current.iter().flat_map(|order| [&order.source, &order.target]);
        let mut needed = involved.chain([&self.coordinator]).filter_map(|name| self.named(name));
        match needed.find(|shard| shard.leader.is_none()) {
            Some(shard) => Some(format!("shard {} has no reachable leader", shard.name)),
            None => operation.obstacle.clone(),
        }
    }
}

impl Shard {
    pub(super) fn owns(&self, slot: u16) -> bool {
        let index = self.ranges.partition_point(|(_, last)| *last < slot);
        self.ranges.get(index).is_some_and(|(first, _)| *first <= slot)
    }

    /// Returns the members in the order in which to try them. The leader is first, and unreachable members are last.
    pub(super) fn candidates(&self) -> Vec<&Member> {
        let mut members: Vec<_> = self.members.iter().collect();
        members.sort_by_key(|member| (self.leader != Some(member.node), !member.reachable));
        members
    }

    pub(super) fn addresses(&self, is_tls: bool) -> Vec<String> {
        self.candidates().iter().map(|member| member.address_for(is_tls).to_owned()).collect()
    }
}

impl Member {
    /// Returns the address for a TLS connection or a plain connection.
    pub(super) fn address_for(&self, is_tls: bool) -> &str {
        self.tls_address.as_ref().filter(|_| is_tls).unwrap_or(&self.address)
    }
}

impl Operation {
    pub(super) fn name(&self) -> String {
        self.shard.as_ref().map_or_else(|| "rebalance".to_owned(), |shard| format!("drain of shard {shard}"))
    }

    pub(super) fn progress(&self) -> String {
        let Self { slots, slots_done, keys_done, .. } = self;
        format!("{slots_done} of {slots} slots ({keys_done} keys, {})", format_bytes(self.bytes_done))
    }
}

pub(super) fn format_bytes(bytes: u64) -> String {
    match [(30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / f64::from(1 << shift)),
        None => format!("{bytes} bytes"),
    }
}
