//! The state of the links between nodes: which nodes are connected, and which messages are in flight.
//!
//! A link lasts from its `Up` event to its `Down` event, and messages that are in flight when it goes down are lost. A
//! link can also be cut in one direction only. A one-way cut is harder for a service to handle, because one node keeps
//! receiving messages for a while although its own messages no longer arrive.

use crate::context::MessageBytes;
use machine::{CoreId, Instant, NodeId};
use std::collections::{BTreeMap, VecDeque};

/// A message in flight on a link, with its arrival time and its source and destination cores.
#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) at: Instant,
    pub(crate) from: CoreId,
    pub(crate) to: CoreId,
    pub(crate) parcel: MessageBytes,
}

/// One direction between two nodes.
#[derive(Debug, Default)]
pub(crate) struct LinkDirection {
    /// Whether this direction is blocked.
    pub(crate) cut: bool,
    /// Whether the test has blocked it, so that the end of a random fault must not repair it.
    pub(crate) is_held: bool,
    /// Whether the sending node considers the link to be up.
    pub(crate) up: bool,
    /// The link has failed, but the sending side has not noticed yet.
    pub(crate) dead: bool,
    pub(crate) in_flight: VecDeque<Sent>,
    pub(crate) waiting: usize,
    pub(crate) last_at: Instant,
}

/// All link directions, keyed by (from, to).
#[derive(Debug, Default)]
pub(crate) struct Links {
    pub(crate) directions: BTreeMap<(NodeId, NodeId), LinkDirection>,
    /// The generation of each link, which is a counter that increases whenever the link goes down. The key is the pair of nodes, with the
    /// lower node ID first.
    pub(crate) generations: BTreeMap<(NodeId, NodeId), u64>,
    /// Whether `Context::set_node_address` affects the links.
    pub(crate) follows_addresses: bool,
}

/// Orders two nodes with the lower one first.
pub(crate) fn pair(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    (one.min(other), one.max(other))
}

impl Links {
    pub(crate) fn direction(&mut self, from: NodeId, to: NodeId) -> &mut LinkDirection {
        self.directions.entry((from, to)).or_default()
    }

    pub(crate) fn generation(&self, one: NodeId, other: NodeId) -> u64 {
        self.generations.get(&pair(one, other)).copied().unwrap_or(0)
    }

    /// Ends the current generation of the link and drops the messages in flight.
    pub(crate) fn end_generation(&mut self, one: NodeId, other: NodeId) {
        *self.generations.entry(pair(one, other)).or_default() += 1;
        for (from, to) in [(one, other), (other, one)] {
            let direction = self.direction(from, to);
            direction.in_flight.clear();
            direction.waiting = 0;
        }
    }

    pub(crate) fn is_cut(&self, one: NodeId, other: NodeId) -> bool {
        [(one, other), (other, one)]
            .iter()
            .any(|directions| self.directions.get(directions).is_some_and(|direction| direction.cut))
    }
}
