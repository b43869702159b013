//! Backpressure. Output is queued until the kernel has room for it. A connection is not read while the service has
//! paused it, and no connection is read while too much data is queued for another core, the disk or the thread pool.
//!
//! A client that half-closes its connection and keeps reading needs care. io_uring adds POLLRDHUP to every poll (see
//! IO_POLL_UNMASK in Linux's io_uring/poll.c), so after the client's FIN, every one-shot poll for writability completes
//! immediately, even if the send buffer is still full. Repeating that poll would be a busy loop. The connection
//! therefore switches to a multishot poll, which completes only when the socket's state changes.
//!
//! A connection that is paused or has received a FIN has no receive request that could report an error. Such a
//! connection is polled for errors instead.

use super::connection::{Delivery, Kind, SendRoom};
use super::tag;
use crate::context::{CoreContext, PendingEvent};
use crate::io_uring::Op;
use crate::turn::Core;
use machine::{ConnId, DisconnectReason, Service};

/// The result of a poll that completed only because the peer has half-closed the connection.
const HALF_CLOSED: i32 = libc::POLLRDHUP as i32;

impl<M> CoreContext<M> {
    /// Polls until the connection is writable. Called when the kernel's send buffer is full.
    pub(super) fn wait_for_send_room(&mut self, id: ConnId) {
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        if std::mem::replace(&mut conn.send_room, SendRoom::Full) == SendRoom::Free {
            self.ring.poll_once(conn.raw(), libc::POLLOUT, tag(Op::Writable, id));
        }
    }

    /// Handles a completion of the writability poll. `more` is true if a multishot poll remains active.
    pub(crate) fn polled_send_room(&mut self, id: ConnId, result: i32, more: bool) {
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        let is_dead = conn.is_dead();
        if is_dead || result != HALF_CLOSED {
            conn.send_room = if more { SendRoom::FreeAndPolled } else { SendRoom::Free };
        } else if !more {
            self.ring.poll_changes(conn.raw(), libc::POLLOUT, tag(Op::Writable, id));
        }
        if is_dead {
            self.release(id);
        } else if result != HALF_CLOSED {
            self.mark_dirty(id);
        }
    }

    pub(crate) fn pause_delivery(&mut self, id: ConnId) {
        if let Some(conn) = self.connections.usable(id) {
            conn.delivery = Delivery::Paused;
            if let Some(reason) = conn.failure {
                return self.disconnect(id, reason);
            }
            self.update_receive(id);
            self.poll_hangup(id);
        }
    }

    pub(crate) fn resume_delivery(&mut self, id: ConnId) {
        if let Some(conn) = self.connections.usable(id)
            && conn.delivery == Delivery::Paused
        {
            conn.delivery = Delivery::Resuming;
            self.pending.push_back(PendingEvent::Resumed(id));
        }
    }

    pub(super) fn poll_hangup(&mut self, id: ConnId) {
        if let Some(conn) = self.connections.usable(id)
            && !conn.is_hangup_polled
            && conn.fd.is_some()
        {
            conn.is_hangup_polled = true;
            // The event mask is 0, because poll reports errors and hang-ups regardless of the mask.
            self.ring.poll_changes(conn.raw(), 0, tag(Op::Hangup, id));
        }
    }

    /// Handles a completion of the hang-up poll. `more` is true if the poll remains active.
    pub(crate) fn polled_hangup(&mut self, id: ConnId, result: i32, more: bool) {
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        conn.is_hangup_polled = more;
        if conn.is_dead() {
            return self.release(id);
        }
        let is_broken = result > 0 && result & i32::from(libc::POLLERR) != 0;
        if is_broken && conn.kind == Kind::Pipe {
            self.disconnect(id, DisconnectReason::Reset);
        } else if is_broken && let Some(fd) = &conn.fd {
            match socket2::SockRef::from(fd).take_error() {
                Ok(Some(error)) => self.fail_socket(id, &error),
                // A send has taken the error, which takes effect after the waiting input.
                Ok(None) if conn.failure.is_some() => {}
                Ok(None) if self.survive_reset(id) => {}
                Ok(None) | Err(_) => self.disconnect(id, DisconnectReason::Reset),
            }
        }
    }
}

impl<S: Service> Core<S> {
    /// Whether input must be held back because too much data is queued for another core, the disk or the thread pool.
    /// Held input stays in its socket or in the receive buffers. The kernel stops receiving once all those buffers are in use.
    pub(crate) fn must_hold_input(&mut self) -> bool {
        self.cx.channels.is_full() || self.cx.storage.is_full() || self.cx.has_too_much_work()
    }

    /// Delivers the input that arrived while a connection was paused.
    pub(crate) fn deliver_resumed(&mut self, id: ConnId) {
        let Some(conn) = self.cx.connections.usable(id) else { return };
        match conn.delivery {
            // The connection was paused and resumed more than once, so several `Resumed` events were queued. An earlier
            // event has already delivered the input.
            Delivery::Running => return,
            Delivery::Resuming => conn.delivery = Delivery::Running,
            Delivery::Paused => {}
        }
        self.deliver_buffered(id);
        self.report_read_closed(id);
        self.cx.recount(id, false);
        self.cx.update_receive(id);
    }
}
