//! The operator's requests to the coordinator, which is the only shard that changes the shard map.

use rkyv::{Archive, Deserialize, Serialize};

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum ShardRequest {
    Start(Start),
    Cancel,
    /// Removes the shard with this name.
    Remove(String),
}

/// A request to plan a rebalance or a drain, and usually to begin it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Start {
    pub goal: Goal,
    /// The limit in bytes per second, or 0 for no limit.
    pub rate: Option<u64>,
    /// The operator accepts that commands on keys of different slots will fail, and that keys are evicted.
    pub is_confirmed: bool,
    pub is_dry_run: bool,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Gives equal shares of the slots to the shards that are not drained, and to the drained shards with these names.
    Rebalance(Vec<String>),
    /// Takes all slots, and the role of the coordinator, from the shard with this name.
    Drain(String),
}

impl Goal {
    pub fn drained(&self) -> Option<&str> {
        match self {
            Self::Rebalance(_) => None,
            Self::Drain(name) => Some(name),
        }
    }
}
