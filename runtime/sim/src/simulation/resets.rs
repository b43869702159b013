//! Keeps a connection open after a reset, if the service has called `Context::keep_input_after_reset`. As in the reactor, the reset counts
//! as the end of the input, and all output is discarded.

use super::Simulation;
use crate::context::{Ends, ResetState};
use crate::net::Owner;
use machine::task_sockets::SocketEvent;
use machine::{ConnId, CoreId, DisconnectReason, NodeId, Service, errno};

impl<S: Service> Simulation<S> {
    fn tolerates_resets(&mut self, owner: Owner) -> bool {
        let Owner::Service(node, core, conn) = owner else { return false };
        self.core_mut(node, core)
            .context
            .conn(conn)
            .is_some_and(|found| found.reset != ResetState::Fatal && found.gone.is_none())
    }

    pub(super) fn remove_and_reset(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        if let Some(ends) = self.core_mut(node, core).context.remove(conn).and_then(|found| found.ends) {
            self.abort_end(ends.wire, ends.side, DisconnectReason::Reset);
        }
    }

    /// Injects the `reset` fault. It ends the sender's connection at once, unless the sender tolerates resets. Then it comes from the peer.
    pub(super) fn inject_reset(&mut self, Ends { wire, side }: Ends) {
        let Some(owners) = self.wires.get(wire).map(|found| found.ends) else { return };
        let side = if self.tolerates_resets(owners[side]) { 1 - side } else { side };
        self.report_disconnect(owners[side], DisconnectReason::Reset);
        self.abort_end(wire, side, DisconnectReason::Reset);
    }

    /// Handles a reset that has arrived at `ends`. Returns false if the caller must end the connection.
    pub(super) fn survive_reset(&mut self, owner: Owner, ends: Ends) -> bool {
        let (Owner::Service(node, core, conn), true) = (owner, self.tolerates_resets(owner)) else {
            return false;
        };
        let wire = self.wires.get_mut(ends.wire).expect("the reset has arrived on it");
        let follows_fin = core::mem::replace(&mut wire.flows[1 - ends.side].fin_arrived, true);
        let context = &mut self.core_mut(node, core).context;
        if let Some(found) = context.conn(conn).filter(|found| !found.is_reset()) {
            found.reset = ResetState::Received;
            found.os_error = Some(if follows_fin { errno::EPIPE.0 } else { errno::ECONNRESET.0 });
            found.direct.iter().for_each(|direct| direct.reset(found.os_error));
        }
        context.dirty.push(conn);
        context.activate(conn);
        self.wake_soon(node, core);
        true
    }

    pub(super) fn serve_reset(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        if let Some(found) = self.core_mut(node, core).context.conn(conn)
            && found.reset == ResetState::Received
            && found.gone.is_none()
            && !found.is_in_transfer
        {
            found.reset = ResetState::Reported;
            let is_task_stream = found.is_task_stream;
            self.call(node, core, "on_end reset", (conn.to_bits(), 0), |shard, out| {
                if is_task_stream {
                    shard.on_socket_event(SocketEvent::Reset(conn), out)
                } else {
                    shard.on_reset(conn, out)
                }
            });
        }
    }

    /// Completes a `close_write` after a reset. There is no peer left to receive the FIN.
    pub(super) fn finish_after_reset(&mut self, ends: Ends) {
        let Some(wire) = self.wires.get_mut(ends.wire) else { return };
        wire.flows[ends.side].arrived.clear();
        wire.flows[ends.side].fin_arrived = true;
        self.remove_if_closed(ends.wire);
    }
}
