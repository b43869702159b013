//! Closing connections. After the service closes a connection, its output is flushed for as long as the peer keeps
//! reading. Then the FIN is sent, and further input is discarded until the peer has acknowledged everything.
//! [`Closing`] makes the decisions, and this module makes the system calls.
//!
//! The local kernel may hold a hundred kilobytes or more of output that it has not sent yet, because the peer's window
//! is full. A reset, or the exit of a container, destroys that data. Output therefore counts as delivered only once the
//! peer has acknowledged it.

use super::connection::{Kind, Owner, ReadHalf, Receive, SendRoom, State, WriteHalf};
use super::input_buffer::UnconsumedInput;
use super::socket::{disconnect_reason, has_input, shut_down_write};
use super::tag;
use crate::context::{CoreContext, PendingEvent};
use crate::io_uring::Op;
use crate::timers::RuntimeTimer;
use machine::closing::Next;
use machine::{Closing, ConnId, DisconnectReason, Ending};
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// If a close leaves at most this much output, the output and the FIN share a packet. For a longer transfer, one packet does not matter.
const CORKED_BYTES_MAX: usize = 16 * 1024;

impl<M> CoreContext<M> {
    /// Closes a connection after sending its queued output.
    pub(crate) fn close_gracefully(&mut self, id: ConnId) {
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        match conn.state {
            State::Open if !conn.is_handshaking() => {}
            State::Open | State::Connecting | State::Disconnected => return self.kill(id),
            State::Flushing(_) | State::Lingering(_) | State::Dead => return,
        }
        let closing =
            if conn.is_task_stream() { Closing::brief(self.now.at) } else { Closing::new(self.now.at) };
        let first_look = closing.first_look(self.limits.flush);
        conn.state = State::Flushing(Box::new(closing));
        if conn.kind == Kind::Socket
            && conn.has_sendable_output()
            && conn.unsent_bytes() <= CORKED_BYTES_MAX
            && let Some(fd) = &conn.fd
        {
            // The kernel holds the last packet back until the FIN joins it. A Unix socket lacks this option.
            let _ = socket2::SockRef::from(fd).set_tcp_cork(true);
        }
        conn.input = UnconsumedInput::default();
        self.runtime_timers.set(RuntimeTimer::Connection(id), first_look);
        self.update_receive(id);
        self.mark_dirty(id);
        self.recount(id, false);
    }

    /// Continues a graceful close once all output has been passed to the kernel.
    pub(super) fn linger(&mut self, id: ConnId) {
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        let (State::Flushing(closing) | State::Lingering(closing)) = &conn.state else { return };
        // Send the FIN first, even if the client has sent its own. Without our FIN, `kill` below would reset the connection, which destroys
        // data that the client has not read yet.
        if conn.kind == Kind::Socket && conn.write_half != WriteHalf::Closed {
            conn.write_half = WriteHalf::Closed;
            shut_down_write(conn.raw());
        }
        // Once both sides have sent a FIN, the socket can be closed, and the kernel delivers the remaining output by
        // itself. We cannot rely on that during shutdown, because the network namespace may disappear with the process.
        let kernel_can_finish = conn.read_half != ReadHalf::Open && !self.lifecycle.is_shutting_down();
        if conn.kind == Kind::Pipe || kernel_can_finish {
            return self.kill(id);
        }
        conn.state = State::Lingering(closing.clone());
        self.update_receive(id);
    }

    /// If the connection is closing, discards its buffered input and adds `count` to its total of discarded bytes.
    pub(super) fn drop_input(&mut self, id: ConnId, count: usize) {
        if let Some(conn) = self.connections.table.get_mut(id.0)
            && let State::Flushing(closing) | State::Lingering(closing) = &mut conn.state
        {
            closing.drop_bytes(count);
            conn.input = UnconsumedInput::default();
        }
    }

    /// Handles a connection's timer: a dial timeout, a handshake timeout, or a progress check during a close.
    pub(crate) fn connection_timer_due(&mut self, id: ConnId) {
        if self.open_as_plain(id) {
            return;
        }
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        let progress = conn.progress();
        let has_race = conn.race().is_some();
        match &mut conn.state {
            State::Connecting if has_race => self.advance_race(id),
            State::Connecting | State::Open => self.disconnect(id, DisconnectReason::TimedOut),
            State::Disconnected | State::Dead => {}
            State::Flushing(closing) | State::Lingering(closing) => {
                match closing.next_step(self.now.at, progress, self.limits.flush) {
                    Next::LookAt(at) => self.runtime_timers.set(RuntimeTimer::Connection(id), at),
                    Next::End(how) => self.end(id, how),
                }
            }
        }
    }

    pub(super) fn disconnect_if_both_closed(&mut self, id: ConnId) {
        let is_closed = |conn: &mut super::Connection| {
            conn.write_half == WriteHalf::Closed && conn.read_half == ReadHalf::Reported
        };
        if self.connections.usable(id).is_some_and(is_closed) {
            self.disconnect(id, DisconnectReason::Closed);
        }
    }

    /// Disconnects after an error. If the peer has reset the connection, input that has only waited for a receive buffer, or for its
    /// turn to be read, is delivered first, because it may say why.
    /// After other errors, the receive might never complete.
    pub(super) fn fail_socket(&mut self, id: ConnId, error: &io::Error) {
        self.connections.record_error(id, error);
        let is_reset = matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe);
        if is_reset && self.survive_reset(id) {
            return;
        }
        let reason = disconnect_reason(error);
        match self.connections.usable(id) {
            Some(conn)
                if is_reset
                    && conn.wants_input()
                    && (conn.was_starved
                        || ((self.ring.is_epoll() || conn.streaming.is_active) && has_input(conn.raw()))) =>
            {
                conn.failure.get_or_insert(reason);
                conn.output.clear();
            }
            Some(_) | None => self.disconnect(id, reason),
        }
    }

    /// Marks the connection as failed and queues an event that gives its owner the reason.
    pub(crate) fn disconnect(&mut self, id: ConnId, reason: DisconnectReason) {
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        match conn.state {
            State::Connecting | State::Open => {
                conn.state = State::Disconnected;
                if reason != DisconnectReason::Closed {
                    // An earlier error need not be the cause. For example, a dial can time out after its first address has refused.
                    conn.os_error.take_if(|number| {
                        disconnect_reason(&io::Error::from_raw_os_error(*number)) != reason
                    });
                }
                self.handshakes.discard_tls(conn);
                conn.output.clear();
                self.pending.push_back(PendingEvent::Closed(id, reason));
                self.update_receive(id);
                self.recount(id, false);
            }
            State::Disconnected => {}
            State::Flushing(_) | State::Lingering(_) | State::Dead => self.kill(id),
        }
    }

    /// Ends a connection that `disconnect` has marked as failed. Returns the owner to notify, or `None` if the owner has already closed the
    /// connection.
    pub(crate) fn take_disconnected(&mut self, id: ConnId) -> Option<Owner> {
        let conn = self.connections.table.get(id.0).filter(|conn| conn.is_known())?;
        let owner = conn.owner;
        self.connections.last_closed = Some((id, conn.os_error));
        self.kill(id);
        Some(owner)
    }

    /// Ends a connection at once. Does nothing if its owner has already closed it, so that a graceful close can finish.
    pub(crate) fn abort_known(&mut self, id: ConnId) {
        if self.connections.table.get(id.0).is_some_and(super::Connection::is_known) {
            self.kill(id);
        }
    }

    /// Frees descriptors in a shortage. Ends the closed connections whose output is delivered, and the clients of a TLS port that have
    /// been silent in their handshake. The service then closes its idle connections.
    pub(crate) fn reclaim_descriptors(&mut self) {
        let Some(timer) = self.listeners.begin_reclaim(self.now.at) else { return };
        self.service_timers.set(timer, Some(self.now.at));
        let lingering = self.connections.table.iter().filter(|(_, conn)| {
            matches!(conn.state, State::Lingering(_))
                && conn.progress().is_delivered
                && !has_input(conn.raw())
        });
        let stalled = self.connections.table.iter().filter(|(_, conn)| {
            let handshake = conn.tls.as_ref().and_then(|tls| tls.handshake.as_ref());
            conn.owner == Owner::Listener
                && handshake.is_some_and(|handshake| handshake.is_stalled(self.now.at))
                && !has_input(conn.raw())
        });
        let unused: Vec<ConnId> = lingering.chain(stalled).map(|(key, _)| ConnId(key)).collect();
        unused.into_iter().for_each(|id| self.end(id, Ending::Delivered));
    }

    pub(crate) fn kill(&mut self, id: ConnId) {
        self.end(id, Ending::GivenUp);
    }

    /// Ends a connection, with a reset unless the close is orderly. The connection's slot is freed once the kernel has
    /// completed all pending requests for it.
    fn end(&mut self, id: ConnId, how: Ending) {
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        if conn.is_dead() {
            return;
        }
        let is_closed = conn.write_half == WriteHalf::Closed && conn.read_half != ReadHalf::Open;
        let is_orderly = how == Ending::Delivered || is_closed || self.lifecycle.is_ending();
        if let Some(fd) = conn.fd.as_ref()
            && conn.kind == Kind::Socket
            && !is_orderly
        {
            // Send a reset instead of a FIN. This discards unsent data and leaves no socket in TIME_WAIT.
            let _ = socket2::SockRef::from(fd).set_linger(Some(Duration::ZERO));
        }
        conn.state = State::Dead;
        self.connections.preambles.remove(&id);
        self.handshakes.discard_tls(conn);
        conn.output.clear();
        conn.input = UnconsumedInput::default();
        let requests = [
            match conn.receive {
                Receive::Anything => Some(Op::Receive),
                Receive::Poll => Some(Op::Readable),
                Receive::Large(_) => Some(Op::ReceiveLarge),
                Receive::Nothing | Receive::Cancelled => None,
            },
            (conn.send_room != SendRoom::Free).then_some(Op::Writable),
            conn.is_hangup_polled.then_some(Op::Hangup),
        ];
        self.runtime_timers.set(RuntimeTimer::Connection(id), None);
        requests.into_iter().flatten().for_each(|op| self.ring.cancel(tag(op, id)));
        self.cancel_attempts(id);
        self.recount(id, false);
        self.release(id);
    }

    /// Frees the slot of a dead connection once the kernel holds no request for it.
    pub(super) fn release(&mut self, id: ConnId) {
        let is_free =
            self.connections.table.get(id.0).is_some_and(|conn| conn.is_dead() && !conn.has_requests());
        if is_free {
            self.connections.table.remove(id.0);
            self.publish_connection_count();
        }
    }

    pub(super) fn publish_connection_count(&self) {
        self.channels.own_state().connections.store(self.connections.len(), Ordering::Relaxed);
    }
}
