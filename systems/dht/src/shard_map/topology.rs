//! The shard map together with the leaders of the shards, as every core sees them.

use super::{Shard, ShardMap, ShardMember};
use dht_data::sharding::ShardId;
use rkyv::{Archive, Deserialize, Serialize};
use state::Slot;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The last known state of a shard. The state is never stored, and does not pass through the shard that maintains the map. Its list of
/// members therefore may be more recent than the map's.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShardState {
    /// See [`Shard::generation`].
    pub(crate) generation: u64,
    /// See [`Shard::group`].
    pub(crate) group: u64,
    pub(crate) term: u64,
    pub(crate) leader: Option<u16>,
    pub(crate) members: Vec<ShardMember>,
    pub(crate) unreachable: Vec<u16>,
}

pub(crate) type ShardStates = BTreeMap<ShardId, Arc<ShardState>>;

impl ShardState {
    /// Returns the state that is assumed for a shard until this node receives a report about it.
    pub(crate) fn unknown(shard: &Shard) -> Self {
        let Shard { generation, group, .. } = *shard;
        let members = shard.members.clone();
        Self { generation, group, term: 0, leader: None, members, unreachable: Vec::new() }.disconnected()
    }

    /// Returns the state after all links to the shard were lost.
    pub(crate) fn disconnected(self) -> Self {
        Self { leader: None, unreachable: self.members.iter().map(|member| member.node).collect(), ..self }
    }

    pub(crate) fn leader(&self) -> Option<&ShardMember> {
        self.members.iter().find(|member| Some(member.node) == self.leader)
    }

    pub(crate) fn is_reachable(&self, member: &ShardMember) -> bool {
        !self.unreachable.contains(&member.node)
    }

    /// Returns the number of further voters that may fail before the shard loses its majority.
    pub(crate) fn tolerated_failures(&self) -> usize {
        let voters = || self.members.iter().filter(|member| member.is_voter);
        voters().filter(|voter| self.is_reachable(voter)).count().saturating_sub(voters().count() / 2 + 1)
    }
}

#[derive(Debug)]
pub(crate) struct Topology {
    /// The shard of this node.
    pub(crate) own: ShardId,
    /// The newest map that this node knows, which may not be in its log yet.
    pub(crate) map: Arc<ShardMap>,
    /// There is one state for each shard of the map.
    pub(crate) states: ShardStates,
    owners: Arc<[ShardId]>,
}

impl Topology {
    /// Creates a topology. If `previous` has the same map, its table of slot owners is reused.
    pub(crate) fn new(
        own: ShardId,
        map: Arc<ShardMap>,
        states: ShardStates,
        previous: Option<&Self>,
    ) -> Self {
        assert!(map.shards.iter().map(|shard| &shard.id).eq(states.keys()), "every shard has a state");
        let owners = match previous {
            Some(previous) if Arc::ptr_eq(&previous.map, &map) => previous.owners.clone(),
            Some(_) | None => map.owners().into(),
        };
        Self { own, map, states, owners }
    }

    /// Returns the owner of a slot according to the map. The result can be briefly out of date, because the map records a move only after
    /// the slot has moved.
    #[inline]
    pub(crate) fn owner(&self, slot: Slot) -> ShardId {
        self.owners[usize::from(slot.number())]
    }

    /// Whether this node's shard owns every slot.
    pub(crate) fn has_all_slots(&self) -> bool {
        !self.map.is_partitioned() && self.owner(Slot::default()) == self.own
    }

    pub(crate) fn has_several_shards(&self) -> bool {
        self.map.shards.len() > 1
    }

    /// Whether `dht cluster recover` has replaced a shard's Raft group, and the coordinator has not recorded that yet. Until then, the
    /// shard's map may be arbitrarily old, so any of its slots may belong to another shard.
    pub(crate) fn is_recovering(&self, id: ShardId) -> bool {
        self.has_several_shards()
            && self
                .map
                .shard(id)
                .zip(self.state(id))
                .is_some_and(|(shard, state)| shard.generation < state.generation)
    }

    pub(crate) fn state(&self, id: ShardId) -> Option<&ShardState> {
        self.states.get(&id).map(|state| &**state)
    }

    pub(crate) fn shards(&self) -> impl ExactSizeIterator<Item = (&Shard, &ShardState)> {
        self.map.shards.iter().zip(self.states.values().map(|state| &**state))
    }
}

impl ShardMap {
    /// Returns the owner of each slot.
    pub(super) fn owners(&self) -> Vec<ShardId> {
        let mut owners = vec![ShardId::FIRST; Slot::COUNT];
        for shard in &self.shards {
            for range in shard.slots.ranges() {
                owners[usize::from(*range.start())..=usize::from(*range.end())].fill(shard.id);
            }
        }
        owners
    }
}
