//! Tracks the `--shard` of each member of this shard, and which members have stored a map that lists the newest shard.
//!
//! A recovered shard waits for the other shards in its map. A member that knows of no other shard would wait for none, and would accept
//! writes for slots that have left. The slots are therefore first split only when every member of the coordinator knows the new shards.

use crate::membership::member_list::{FOUNDER, Member};
use crate::replication::{Raft, Status};
use dht_data::sharding::ShardId;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(in crate::replication) struct Awareness {
    /// This node's `--shard`, which is empty if it has none.
    own_name: Box<str>,
    /// The `--shard` of each other member that has sent a status.
    pub(super) names: BTreeMap<u16, String>,
    /// The newest shard in the stored map.
    last_shard: Option<ShardId>,
    /// Every log that reaches this index has a map with `last_shard`.
    index: u64,
    /// The last applied index that each member has reported. Unlike the progress in Raft, it outlasts an election.
    applied: BTreeMap<u16, u64>,
}

impl Awareness {
    pub(super) fn new(own_name: Option<Box<str>>) -> Self {
        Self { own_name: own_name.unwrap_or_default(), ..Self::default() }
    }

    pub(super) fn on_map_stored(&mut self, raft: &Raft) {
        let last_shard = raft.stored_map().map(|map| map.last_shard);
        if core::mem::replace(&mut self.last_shard, last_shard) != last_shard {
            self.index = raft.group.committed();
        }
    }

    /// On a leader, returns a member whose log may lack the newest shard.
    pub(super) fn unaware_member<'a>(&self, raft: &'a Raft) -> Option<&'a Member> {
        let Self { index, applied, .. } = self;
        let progress = raft.group.progress();
        let is_aware = |node: u16| {
            node == raft.me()
                || applied.get(&node).is_some_and(|applied| applied >= index)
                || progress.iter().any(|(other, matched)| other.0 == node && matched >= index)
        };
        raft.member_list().members.iter().find(|member| !is_aware(member.node))
    }

    /// Records a member's `--shard`, and how much of the log it has applied.
    pub(crate) fn on_status(&mut self, status: &Status) {
        let Some(member) = status.member_list.member_with_disk(status.disk) else { return };
        self.applied.insert(member.node, status.applied);
        self.names.insert(member.node, status.shard_name().to_owned());
    }

    /// Returns the `--shard` of a member, or `None` if the member has sent no status yet.
    fn name_of(&self, node: u16, raft: &Raft) -> Option<&str> {
        if node == raft.me() { Some(&self.own_name) } else { self.names.get(&node).map(String::as_str) }
    }

    /// If no map has been stored yet, returns a member whose `--shard` is unknown. The name of this shard may depend on it, so
    /// the first map cannot be stored while there is such a member.
    pub(super) fn member_with_unknown_name<'a>(&self, raft: &'a Raft) -> Option<&'a Member> {
        let members = &raft.member_list().members;
        members.iter().find(|member| raft.stored_map().is_none() && self.name_of(member.node, raft).is_none())
    }

    /// Returns the name to use for a shard that has not stored a name yet. That is the `--shard` of the shard's first member, or else a
    /// `--shard` that all members share. A name that only some members have is ignored, because the operator may have meant to move those
    /// nodes to a new shard.
    pub(super) fn proposed_name(&self, raft: &Raft) -> Option<&str> {
        let name_of = |node| self.name_of(node, raft).filter(|name| !name.is_empty());
        let is_shared =
            |name: &&str| raft.member_list().members.iter().all(|member| name_of(member.node) == Some(name));
        name_of(FOUNDER).or(name_of(raft.me()).filter(is_shared))
    }
}
