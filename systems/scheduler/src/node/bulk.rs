//! Flow control for bulk data, which shares each link with heartbeats and Raft's messages.
//!
//! A link delivers messages in order, so a heartbeat waits for all data that was sent before it. The sender therefore limits the bulk data
//! in flight. After each part it sends a *mark*, which is the total number of bytes sent so far, and the receiver echoes the mark. The
//! bytes sent after the last echoed mark count as in flight. If a mark or its echo is lost, the sender only has to repeat its latest mark.

use super::{CORE, Node};
use crate::message::{Cx, Message};
use machine::{Blob, NodeId, Peer};

/// The maximum size of one part of bulk data, in bytes.
pub(crate) const BULK_PART_MAX: usize = 256 << 10;

/// The maximum number of bytes in flight to one node. At 100 Mbit/s, a full window delays a heartbeat by 42 ms.
const WINDOW: u64 = 2 * BULK_PART_MAX as u64;

/// How many bytes of bulk data have been sent to one peer in total, and how many of them the peer has acknowledged.
#[derive(Clone, Debug, Default)]
pub(super) struct Window {
    sent: u64,
    acknowledged: u64,
}

impl Node {
    /// Whether another part may be sent to `to` now. [`Node::advance`] runs whenever room becomes available.
    pub(crate) fn has_bulk_room(&self, to: NodeId) -> bool {
        self.peers.get(&to.0).is_some_and(|peer| {
            peer.is_reachable && peer.bulk.sent - peer.bulk.acknowledged + BULK_PART_MAX as u64 <= WINDOW
        })
    }

    /// Sends a message with a part of at most [`BULK_PART_MAX`] bytes. Check [`Node::has_bulk_room`] first.
    pub(crate) fn send_bulk(&mut self, to: NodeId, message: &Message, part: Blob, cx: &mut impl Cx) {
        assert!(part.len() <= BULK_PART_MAX, "a part of {} bytes is too long", part.len());
        let Some(peer) = self.peers.get_mut(&to.0) else { return };
        peer.bulk.sent += part.len() as u64;
        cx.send_with_blob(Peer::Node(to, CORE), message, part);
        cx.send_to_node(to, CORE, Message::BulkMark(peer.bulk.sent));
    }

    pub(super) fn on_bulk_ack(&mut self, from: NodeId, mark: u64) {
        // Ignore a mark beyond the bytes sent so far. This node must have sent that mark before it restarted.
        if let Some(peer) = self.peers.get_mut(&from.0).filter(|peer| mark <= peer.bulk.sent) {
            peer.bulk.acknowledged = peer.bulk.acknowledged.max(mark);
        }
    }

    pub(super) fn repeat_bulk_marks(&self, cx: &mut impl Cx) {
        for (node, peer) in self.peers.iter().filter(|(_, peer)| peer.bulk.acknowledged < peer.bulk.sent) {
            cx.send_to_node(NodeId(*node), CORE, Message::BulkMark(peer.bulk.sent));
        }
    }
}
