//! The work that the shards leave for later in the turn: events for the service, and a refresh of their own state.

use super::protocol::Channel;
use crate::shard_map::topology::Topology;
use dht_data::commands::server_command::Query;
use dht_data::sharding::ShardId;
use std::collections::VecDeque;
use std::sync::Arc;

/// An event that the service of core 0 must handle. The service takes all events in every turn.
#[derive(Debug)]
pub(crate) enum ShardEvent {
    /// The cores need this new topology.
    Topology(Arc<Topology>),
    /// This node, which leads its own shard, has a link to the leader of the given shard. Messages arrive in order and without gaps until
    /// `Down`.
    Up(ShardId),
    /// The link was lost, or one of the two leaders has changed.
    Down(ShardId),
    /// A link accepts more output.
    Writable,
    Message {
        from: ShardId,
        channel: Channel,
        bytes: Vec<u8>,
    },
    /// Either this node has just become the leader, or it is the leader and its Raft group has committed a newer shard map.
    MapStored,
    /// The service must send this query to all cores, and pass the total to `Shards::report_count`.
    Count {
        number: u64,
        query: Query,
    },
}

#[derive(Debug)]
pub(in crate::replication) struct Events {
    pub(super) queue: VecDeque<ShardEvent>,
    /// Whether the next refresh must update the derived state.
    pub(crate) is_stale: bool,
    is_woken: bool,
}

impl Events {
    pub(super) fn new() -> Self {
        Self { queue: VecDeque::new(), is_stale: true, is_woken: false }
    }

    pub(super) fn push(&mut self, event: ShardEvent) {
        self.queue.push_back(event);
    }

    /// Whether another turn must follow at once.
    pub(crate) fn has_work(&self) -> bool {
        self.is_stale || !self.queue.is_empty()
    }

    /// Marks the derived state as stale, and requests a refresh at the end of this turn.
    pub(crate) fn wake(&mut self) {
        (self.is_stale, self.is_woken) = (true, true);
    }

    #[inline]
    pub(crate) fn take_wakeup(&mut self) -> bool {
        core::mem::take(&mut self.is_woken)
    }
}
