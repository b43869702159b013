//! Transfers connections between the cores of a node. As in the reactor, a connection leaves its core at the end of a later turn, and
//! arrives in order with that core's messages.

use super::Simulation;
use crate::context::{Conn, MessageBytes, ResetState};
use crate::net::Owner;
use machine::{ConnId, CoreId, DisconnectReason, ListenerId, NodeId, Opened, Parcel, Service};

impl<S: Service> Simulation<S> {
    /// Sends each connection that waits for its transfer with a probability of one half. The reactor waits for the kernel instead.
    pub(super) fn continue_transfers(&mut self, node: NodeId, core: CoreId) {
        for (conn, to, state) in core::mem::take(&mut self.core_mut(node, core).context.transfers) {
            if self.rngs.schedule.below(2) == 0 {
                self.core_mut(node, core).context.transfers.push((conn, to, state));
                self.wake_soon(node, core);
                continue;
            }
            // The connection is entered into the target's table at once, so that its wire always has an owner. It stays hidden from the
            // service there until the message is delivered.
            let leaving = self.core_mut(node, core).context.remove(conn).expect("nothing removes it");
            let ends = leaving.ends.expect("the connection is open");
            let conn =
                ConnId(self.core_mut(node, to).context.conns.insert(Conn { active: false, ..leaving }));
            if let Some(wire) = self.wires.get_mut(ends.wire) {
                wire.ends[ends.side] = Owner::Service(node, to, conn);
                wire.flows[1 - ends.side].is_read_by_task = false;
            }
            let message =
                MessageBytes { parcel: Some(state), transferred: Some(conn), ..MessageBytes::default() };
            self.core_mut(node, core).context.enter_lane(to, message);
            self.counts.count("transferred connections");
        }
    }

    pub(super) fn deliver_transfer(&mut self, node: NodeId, core: CoreId, conn: ConnId, state: Parcel) {
        let context = &mut self.core_mut(node, core).context;
        let arrived = context.conn(conn).expect("nothing removes it");
        arrived.is_in_transfer = false;
        arrived.paused = false;
        arrived.again = true;
        if arrived.is_reset() {
            arrived.reset = ResetState::Received;
        }
        let moved_from = arrived.moved_from.take();
        let ended = arrived.ends.filter(|_| arrived.gone.is_some());
        if let Some(ends) = ended {
            context.conns.remove(conn.0);
            self.abort_end(ends.wire, ends.side, DisconnectReason::Reset);
        } else {
            context.dirty.push(conn);
            context.activate(conn);
        }
        let open = ended.is_none().then_some(conn);
        if let Some(from) = moved_from {
            let Some(conn) = open else { return };
            let how = Opened::Accepted { listener: ListenerId::MOVED, from, identity: None };
            return self.call(node, core, "on_open moved", (conn.to_bits(), 0), |shard, out| {
                shard.on_open(conn, how, out)
            });
        }
        self.call(node, core, "on_peer transfer", (conn.to_bits(), 0), |shard, out| {
            shard.on_transfer(open, state, out);
        });
    }
}
