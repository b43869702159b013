//! Tracks which members of this shard have stored a map that lists the newest shard.
//!
//! A recovered shard waits for the other shards in its map. A member that knows of no other shard would wait for none, and would accept
//! writes for slots that have left. The slots are therefore first split only when every member of the coordinator knows the new shards.

use crate::membership::member_list::Member;
use crate::replication::Replica;
use dht_data::sharding::ShardId;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Awareness {
    /// The newest shard in the stored map.
    last_shard: Option<ShardId>,
    /// Every log that reaches this index has a map with `last_shard`.
    index: u64,
    /// The last applied index that each member has reported. Unlike the progress in Raft, it outlasts an election.
    applied: BTreeMap<u16, u64>,
}

impl Awareness {
    pub(super) fn on_map_stored(&mut self, last_shard: ShardId, committed: u64) {
        if self.last_shard.replace(last_shard) != Some(last_shard) {
            self.index = committed;
        }
    }

    pub(super) fn on_status(&mut self, node: u16, applied: u64) {
        self.applied.insert(node, applied);
    }
}

impl Replica {
    /// On a leader, returns a member whose log may lack the newest shard.
    pub(super) fn unaware_member(&self) -> Option<&Member> {
        let Awareness { index, applied, .. } = &self.shards.awareness;
        let progress = self.group.progress();
        let is_aware = |node: u16| {
            node == self.me()
                || applied.get(&node).is_some_and(|applied| applied >= index)
                || progress.iter().any(|(other, matched)| other.0 == node && matched >= index)
        };
        self.member_list().members.iter().find(|member| !is_aware(member.node))
    }
}
