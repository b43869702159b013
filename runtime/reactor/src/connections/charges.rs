//! Charges the buffers of each connection to the [budget](machine::buffer_budget), and resets clients when the budget is exceeded.

use super::connection::{Connection, Receive, SendRoom, State};
use super::socket::limit_unsent;
use super::tag;
use crate::context::CoreContext;
use crate::io_uring::Op;
use crate::timers::RuntimeTimer;
use machine::buffer_budget::{Budget, Buffers, Charge, Holder};
use machine::{BufferPressure, ConnId, DisconnectReason};
use std::time::Duration;

impl Connection {
    /// Returns the memory of the connection's buffers. A single large value counts with at most `value_max` bytes.
    fn buffer_memory(&self, value_max: usize) -> usize {
        let large =
            if let Receive::Large(bytes) = &self.receive { Some(bytes) } else { self.input.large.as_ref() };
        let plaintext = self.tls.as_ref().map_or(0, |tls| tls.plaintext.memory());
        self.input.rest.memory()
            + large.map_or(0, |bytes| bytes.len().min(value_max))
            + self.output.memory()
            + plaintext
    }

    /// Adapts the length of a client's send queue in the kernel. Call this before a send.
    #[inline]
    pub(super) fn follow_pressure(&mut self, pressure: BufferPressure) {
        if self.has_short_queue != (pressure != BufferPressure::Low)
            && self.is_accepted
            && !self.sends_files
            && let Some(fd) = &self.fd
        {
            self.has_short_queue = !self.has_short_queue;
            limit_unsent(fd, self.has_short_queue);
        }
    }
}

impl<M> CoreContext<M> {
    pub(crate) fn charge_for_service(&mut self, id: ConnId, before: usize, after: usize) {
        let Some(conn) = self.connections.usable(id) else { return };
        conn.charge.get_or_insert_default().change_service_bytes(before, after);
        self.recount(id, false);
        self.enforce_budget();
    }

    /// Under pressure, frees the spare capacity of output that must wait for its peer. Do not call it during a batch of sends.
    #[inline]
    pub(super) fn trim_blocked_output(&mut self, id: ConnId) {
        if self.budget.pressure != BufferPressure::Low
            && let Some(conn) = self.connections.table.get_mut(id.0)
            && conn.send_room == SendRoom::Full
        {
            conn.output.trim();
            conn.tls.iter_mut().for_each(|tls| tls.plaintext.trim());
        }
    }

    /// Updates a connection's charge after its buffers have changed. `has_received` is true if new input has arrived.
    pub(super) fn recount(&mut self, id: ConnId, has_received: bool) {
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        let Some(Charge { service_bytes, .. }) = conn.charge else { return };
        let value_max = self.budget.value_max();
        let bytes = match conn.state {
            State::Connecting | State::Open => conn.buffer_memory(value_max) + service_bytes,
            State::Flushing(_) | State::Lingering(_) => conn.buffer_memory(value_max),
            State::Disconnected | State::Dead => 0,
        };
        if let Some(charge) = &mut conn.charge
            && self.budget.recount(charge, bytes, has_received, self.now.at)
        {
            self.update_pressure();
        }
    }
}

impl<M> Buffers for CoreContext<M> {
    #[inline]
    fn budget(&mut self) -> &mut Budget {
        &mut self.budget
    }

    fn schedule_buffer_check(&mut self, after: Duration) {
        self.runtime_timers.set(RuntimeTimer::Buffers, self.now.at + after);
    }

    /// Cancels the multishot receives, each of which could deliver hundreds of kilobytes to a paused connection. They are
    /// submitted again as receives of one buffer. Removes the marks of tasks, behind which input would wait uncounted.
    fn on_pressure_begins(&mut self) {
        for id in self.connections.ids() {
            let Some(conn) = self.connections.usable(id) else { continue };
            conn.set_mark(0);
            if matches!(conn.receive, Receive::Anything) {
                conn.receive = Receive::Cancelled;
                self.ring.cancel(tag(Op::Receive, id));
            }
        }
    }

    fn holders(&self) -> Vec<Holder> {
        let clients =
            self.connections.table.iter().filter(|(_, conn)| conn.is_accepted || conn.is_task_stream());
        clients
            .filter_map(|(key, conn)| conn.charge?.holder(ConnId(key), conn.sent_at, self.now.at))
            .collect()
    }

    fn reset_holder(&mut self, id: ConnId) {
        self.disconnect(id, DisconnectReason::BufferLimit);
    }
}
