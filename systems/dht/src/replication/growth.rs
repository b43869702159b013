//! Keeps a cluster from growing around a node whose command line would create a second cluster.
//!
//! An empty node whose `--join` names no other node cannot distinguish a first start from the loss of its disk, so it creates a cluster.
//! That is harmless only while the node is alone. Such a node therefore admits neither members nor shards, until it is restarted with a
//! `--join` that names another node. A cluster that already has several nodes can still replace and add members.

use super::seeds::Seeds;
use crate::membership::member_list::{Endpoint, MemberList};
use crate::shard_map::ShardMap;
use std::sync::Arc;

/// The warning of a node that has no other node in its `--join`, although its cluster has several.
pub(super) const LACKS_SEEDS: &str = "this node would create a second cluster after the loss of its disk: restart it with a --join \
    that names all nodes";

/// Whether this node is the only node of its cluster, and must stay so.
pub(super) fn must_stay_alone(seeds: &Seeds, member_list: &MemberList, map: Option<&Arc<ShardMap>>) -> bool {
    seeds.are_lacking() && member_list.members.len() == 1 && map.is_none_or(|map| map.shards.len() == 1)
}

/// Returns the reason why the node at `endpoint` admits no other node, with the remedy.
pub(super) fn explain_refusal(endpoint: &Endpoint) -> String {
    format!(
        "the node at {endpoint} admits no other node, because it would create a second cluster after the loss of its disk: restart it \
         with a --join that names all nodes"
    )
}
