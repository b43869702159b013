//! A read-only view of the leaders of all shards and of this node, on which the leader of one shard bases its decisions.

use super::protocol::Identity;
use super::{Awareness, Maps, Mesh, Role, States};
use crate::replication::Reporter;
use crate::shard_map::{Shard, ShardMap};
use dht_data::sharding::ShardId;
use std::borrow::Cow;

pub(super) struct Leaders<'a> {
    pub(super) maps: &'a Maps,
    pub(super) mesh: &'a Mesh,
    pub(super) states: &'a States,
    pub(super) role: &'a Role,
    pub(super) awareness: &'a Awareness,
}

impl Leaders<'_> {
    /// Whether this leader can send to the leader of a shard.
    pub(super) fn reaches(&self, shard: ShardId) -> bool {
        self.maps.own() == Some(shard) || self.mesh.leader_link(shard).is_some()
    }

    /// Returns the identity of a shard's leader, or an error reply.
    pub(super) fn identity(&self, shard: ShardId, map: &ShardMap) -> Result<Identity, String> {
        let identity = match self.mesh.leader_link(shard) {
            Some(conn) => self.mesh.identity_on(conn, map).cloned(),
            None => self.states.identity(true, self.maps).filter(|own| own.shard == shard),
        };
        identity.ok_or_else(|| format!("TRYAGAIN shard {} has no reachable leader", map.name_of(shard)))
    }

    /// Copies the members that the reachable leaders report into the map.
    pub(super) fn record_members(&self, map: &mut Cow<'_, ShardMap>) {
        for (id, state) in self.states.current.iter().filter(|(id, _)| self.reaches(**id)) {
            if map
                .shard(*id)
                .is_some_and(|shard| shard.generation != state.generation || shard.members != state.members)
            {
                let shard = map.to_mut().shard_mut(*id);
                shard.generation = state.generation;
                shard.group = state.group;
                shard.members = state.members.clone();
            }
        }
    }

    pub(super) fn warn_of_unfinished_recovery(&self, reporter: &mut Reporter) {
        if let Some(map) = self.maps.newest().filter(|map| self.maps.is_recovering(map))
            && let Some(Shard { name, .. }) = map.shards.iter().find(|shard| !self.reaches(shard.id))
        {
            reporter.warn_once(format!(
                "this shard was recovered, and serves no keys until its slots are confirmed: start or recover shard {name}"
            ));
        }
    }
}
