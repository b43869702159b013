//! What commands and the key space know about the shards of a cluster: their numbers, their slots, and the requests to move slots.

pub mod request;
pub mod slot_ranges;

use rkyv::{Archive, Deserialize, Serialize};

/// The maximum number of shards. The limit exists because every leader has a link to every other leader, and because the map must fit into
/// one log entry.
pub const SHARDS_MAX: usize = 256;

/// The number of a shard. Numbers are never reused.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShardId(pub u16);

impl ShardId {
    /// The shard that starts with all slots. Every other shard starts with none.
    pub const FIRST: Self = Self(0);
}
