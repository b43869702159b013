//! Transfers open connections between cores.
//!
//! A pending request on the source's ring could consume input that is meant for the target. The source therefore cancels the connection's
//! requests, buffers any input that still arrives, and sends the connection only after the last completion. The connection travels in
//! order with the source's messages.

use super::connection::{
    Connection, Delivery, Kind, Owner, ReadHalf, Receive, ResetState, SendRoom, State, WriteHalf,
};
use super::detached::{Arrival, Detached, Transfer};
use super::{Connections, tag};
use crate::context::{CoreContext, PendingEvent};
use crate::io_uring::Op;
use crate::timers::clock;
use crate::turn::Core;
use machine::{ConnId, CoreId, ListenerId, Opened, Service};

impl Connection {
    fn can_be_transferred(&self) -> bool {
        matches!(self.state, State::Open)
            && (self.kind, self.owner) == (Kind::Socket, Owner::Service)
            && !self.is_opening
            && !matches!(self.receive, Receive::Large(_))
            && !self.is_handshaking()
    }
}

impl Connections {
    /// Whether the service has ended the output, or has seen the end of the input.
    pub(crate) fn is_half_closed(&self, id: ConnId) -> bool {
        self.table
            .get(id.0)
            .is_some_and(|conn| conn.write_half != WriteHalf::Open || conn.read_half == ReadHalf::Reported)
    }
}

impl<M> CoreContext<M> {
    pub(crate) fn can_transfer(&self, id: ConnId) -> bool {
        self.connections.table.get(id.0).is_some_and(Connection::can_be_transferred)
    }

    /// Takes a connection from the service. [`can_transfer`](Self::can_transfer) must be true.
    pub(crate) fn begin_transfer(&mut self, id: ConnId, to: CoreId, arrival: Arrival) {
        let conn = self.connections.usable(id).expect("the connection can be transferred");
        conn.owner = Owner::Transfer;
        conn.delivery = Delivery::Paused;
        self.connections.transfers.push((id, to, arrival));
        self.update_receive(id);
    }

    /// Sends the connections whose requests have all completed. It must be called before the messages of a turn are flushed.
    #[inline]
    pub(crate) fn continue_transfers(&mut self) {
        if !self.connections.transfers.is_empty() {
            self.send_ready_transfers();
        }
    }

    #[cold]
    fn send_ready_transfers(&mut self) {
        for (id, to, arrival) in std::mem::take(&mut self.connections.transfers) {
            match self.connections.usable(id) {
                Some(conn) if conn.has_requests() => {
                    // Output is still sent meanwhile, which can start a new poll.
                    if conn.send_room != SendRoom::Free {
                        self.ring.cancel(tag(Op::Writable, id));
                    }
                    if conn.is_hangup_polled {
                        self.ring.cancel(tag(Op::Hangup, id));
                    }
                    self.connections.transfers.push((id, to, arrival));
                }
                conn => {
                    let detached = if conn.is_some() { self.detach(id) } else { None };
                    self.channels.transfer(to, Transfer { arrival, detached });
                }
            }
        }
    }

    fn detach(&mut self, id: ConnId) -> Option<Detached> {
        // A dead connection is charged nothing, so this takes its buffers off this core's part of the budget.
        self.connections.table.get_mut(id.0)?.state = State::Dead;
        self.recount(id, false);
        let conn = self.connections.table.remove(id.0)?;
        self.publish_connection_count();
        Detached::of(conn)
    }

    fn attach(&mut self, detached: Detached) -> ConnId {
        let service_bytes = detached.service_bytes;
        let is_reset = detached.reset == ResetState::Received;
        let id = self.insert(detached.into_connection());
        self.pending.extend(is_reset.then_some(PendingEvent::Reset(id)));
        if let Some(bytes) = service_bytes {
            self.charge_for_service(id, 0, bytes);
        }
        if self.connections.is_half_closed(id) {
            self.poll_hangup(id);
        }
        self.mark_dirty(id);
        id
    }
}

impl<S: Service> Core<S> {
    pub(crate) fn deliver_transfer(&mut self, Transfer { arrival, detached }: Transfer) {
        // The buffered input may have arrived after this turn began, and the time of an input event must not be earlier than its input.
        self.cx.now = clock::now();
        let id = detached.map(|detached| self.cx.attach(detached));
        match (arrival, id) {
            (Arrival::Transfer(state), _) => self.service.on_transfer(id, state, &mut self.cx),
            (Arrival::Open(_), Some(id)) if self.cx.lifecycle.is_finished() => self.cx.kill(id),
            (Arrival::Open(from), Some(id)) => {
                let opened = Opened::Accepted { listener: ListenerId::MOVED, from, identity: None };
                self.service.on_open(id, opened, &mut self.cx);
            }
            (Arrival::Open(_), None) => {}
        }
        self.cx.pending.extend(id.map(PendingEvent::Resumed));
    }
}
