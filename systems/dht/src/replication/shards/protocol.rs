//! The messages on the links between shards. Each message begins with one byte that gives its kind. The rest is either an rkyv archive or
//! the payload of a [`Channel`]. The layout of an archive is fixed within a protocol version.

use crate::log::replicated::Placement;
use crate::shard_map::operation::MoveProgress;
use crate::shard_map::topology::ShardState;
use crate::shard_map::{ShardMap, ShardMember};
use core::ops::RangeInclusive;
use dht_data::sharding::ShardId;
use dht_data::sharding::slot_ranges::SlotRanges;
use rkyv::{Archive, Deserialize, Serialize};
use std::sync::Arc;

/// The system name that these links send in their handshake. The links between the members of one shard use the same port, so the name is
/// needed to tell the two kinds apart.
pub(super) const SYSTEM: &str = "dht-shards";
pub(super) const VERSIONS: RangeInclusive<u16> = 1..=1;

/// The kind of a [`NodeMessage`].
pub(super) const NODE: u8 = 1;
/// The kind of a [`LeaderMessage`].
pub(super) const LEADER: u8 = 2;

/// The kinds of the messages that higher layers exchange between leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Channel {
    Migration = 3,
    Publications = 4,
    Definitions = 5,
}

impl Channel {
    pub(super) fn of(kind: u8) -> Option<Self> {
        [Self::Migration, Self::Publications, Self::Definitions]
            .into_iter()
            .find(|channel| *channel as u8 == kind)
    }
}

/// A message between any two nodes.
#[derive(Archive, Serialize, Deserialize, Debug)]
pub(super) enum NodeMessage {
    Greeting(Greeting),
    Hello(Box<Hello>),
    /// Announces which version of the shard map the sender has.
    Version(MapVersion),
    WantMap,
    Map(Arc<ShardMap>),
    /// The reason why the coordinator (the shard that decides changes to the shard map) cannot accept the receiver's [`Application`] at the
    /// moment.
    Refusal(String),
}

/// A message between the leader of the coordinator shard and the leader of another shard.
#[derive(Archive, Serialize, Deserialize, Debug)]
pub(super) enum LeaderMessage {
    Progress(MoveProgress),
    CountKeys {
        number: u64,
        slots: SlotRanges,
    },
    /// The answer to `CountKeys` or `CountBytes`.
    Count {
        number: u64,
        count: u64,
    },
    /// Asks for the memory that these slots use.
    CountBytes {
        number: u64,
        slots: SlotRanges,
    },
}

/// The first message on a link.
#[derive(Archive, Serialize, Deserialize, Debug, Default)]
pub(super) struct Greeting {
    pub(super) process: u64,
    /// The receiver's IP address, as the sender sees it. It is set only if the sender is the side that accepted this link.
    pub(super) seen_from: Option<String>,
    /// If the sender has dialled this link to reach a member of a shard, the name of that shard.
    pub(super) expected: Option<String>,
}

/// A node's description of itself. The node sends it again only when it changes.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Hello {
    /// The node does not know its shard yet.
    #[default]
    Unplaced,
    Applicant(Application),
    Member(Identity),
}

/// A new node's request to create a shard with itself as the first member.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(super) struct Application {
    pub(super) name: String,
    /// The ID of the Raft group that the sender would create. The sender picks a different ID each time it starts.
    pub(super) group: u64,
    pub(super) founder: ShardMember,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) shard: ShardId,
    pub(super) name: String,
    pub(super) is_leader: bool,
    pub(super) state: Arc<ShardState>,
    /// The names and values of the options that matter when slots move.
    pub(super) options: Vec<(String, String)>,
}

impl Identity {
    fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// Returns the node's `maxmemory`, where 0 means no limit. Returns an error reply if the node's release is too old to report it.
    pub(super) fn memory_max(&self) -> Result<u64, String> {
        self.option("maxmemory").and_then(|bytes| bytes.parse().ok()).ok_or_else(|| {
            format!(
                "ERR the leader of shard {} runs a release before 0.1.6: upgrade that shard first",
                self.name
            )
        })
    }

    /// Whether the node evicts keys at its memory limit.
    pub(super) fn evicts_when_full(&self) -> bool {
        self.option("maxmemory-policy") != Some("noeviction")
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MapVersion {
    pub(super) cluster: u64,
    pub(super) epoch: u64,
    pub(super) last_shard: ShardId,
}

impl MapVersion {
    pub(super) fn of(map: &ShardMap) -> Self {
        Self { cluster: map.cluster, epoch: map.epoch, last_shard: map.last_shard }
    }
}

/// Carries the changed states of other shards to a follower. The follower's leader sends it over the link between the two members.
#[derive(Archive, Serialize, Deserialize, Debug)]
pub(crate) struct Relay {
    pub(crate) term: u64,
    /// The shard map, for a follower that might not get it from the log soon. It is present in the first `Relay` on a link, and whenever
    /// the map changes while the follower needs a snapshot.
    pub(crate) placement: Option<Placement>,
    pub(crate) states: Vec<(ShardId, Arc<ShardState>)>,
}
