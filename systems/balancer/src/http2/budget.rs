//! Keeps the sessions (HTTP/2 connections) within the server's buffer budget.
//!
//! The memory of each stream is charged to the stream's session, and the runtime adds it to the buffers of all sockets. Under
//! pressure, the flow-control windows shrink. Under critical pressure, clients also get fewer streams, and a client that keeps
//! using its earlier, larger windows is not read until the replicas have taken its data.

use super::limits::{STREAM_BYTES, STREAMS_MAX, STREAMS_MIN, UNREAD_GROWTH_MAX};
use super::multiplexer::Multiplexer;
use super::session::Backlog;
use super::stream::{Charge, Role, Stream};
use machine::{BufferPressure, ConnId, Context, RuntimeStatus};

impl Stream {
    fn memory(&self) -> Charge {
        let state = match &self.role {
            // The number of idle streams has its own limit.
            Role::Client(None) => return Charge { total: self.service_bytes, unread: 0 },
            // The proxy keeps a copy of the head for retries, and another part of it for the access log.
            Role::Client(Some(_)) => STREAM_BYTES + 2 * self.head_bytes,
            Role::Replica(call) => call.replay.as_ref().map_or(0, Vec::capacity),
        };
        let buffer = &self.incoming.buffer;
        let input = if buffer.is_empty() { 0 } else { buffer.capacity() };
        Charge {
            total: state + input + self.service_bytes + self.outgoing.unsent_bytes(),
            unread: self.incoming.unread_bytes(),
        }
    }
}

impl Multiplexer {
    /// Updates the charge of a stream whose buffers may have changed.
    pub(super) fn recount(&mut self, id: ConnId, cx: &mut impl Context) {
        let Some(stream) = self.streams.get(id) else { return };
        self.set_charge(id, stream.memory(), cx);
    }

    pub(super) fn set_charge(&mut self, id: ConnId, charge: Charge, cx: &mut impl Context) {
        let Some(stream) = self.streams.get_mut(id).filter(|stream| stream.charge != charge) else { return };
        let before = std::mem::replace(&mut stream.charge, charge);
        let conn = stream.session;
        cx.charge_buffers(conn, before.total, charge.total);
        if charge.unread != before.unread
            && let Some(session) = self.sessions.get_mut(conn).filter(|session| session.is_client())
        {
            session.backlog.bytes = session.backlog.bytes + charge.unread - before.unread;
            session.backlog.pause_or_resume(conn, self.pressure, cx);
        }
    }

    /// Applies a change of the pressure to all sessions.
    #[inline]
    pub(super) fn follow_pressure(&mut self, cx: &mut impl Context) {
        let pressure = cx.runtime_status().buffer_pressure();
        if std::mem::replace(&mut self.pressure, pressure) == pressure {
            return;
        }
        for (conn, session) in self.sessions.iter_mut() {
            session.backlog.earlier_bytes = session.backlog.bytes;
            session.backlog.pause_or_resume(conn, pressure, cx);
            // The session's next poll announces the new window.
            session.task.wake();
        }
    }

    /// Returns the number of concurrent requests that a client may have. Under critical pressure, the clients of a core
    /// share an eighth of that core's part of the budget for the state of their streams.
    pub(super) fn streams_allowed(&self) -> usize {
        if self.pressure < BufferPressure::Critical {
            return STREAMS_MAX;
        }
        let shared = self.options.buffer_memory / self.cores / 8 / STREAM_BYTES;
        (shared / self.counters.clients.max(1)).clamp(STREAMS_MIN, STREAMS_MAX)
    }
}

impl Backlog {
    /// Only the growth of the backlog counts. Pausing stops all streams of the session, so a client that obeys the smaller
    /// windows should not be paused for data that it sent earlier.
    fn pause_or_resume(&mut self, conn: ConnId, pressure: BufferPressure, cx: &mut impl Context) {
        let must_pause =
            pressure >= BufferPressure::Critical && self.bytes > self.earlier_bytes + UNREAD_GROWTH_MAX;
        match (std::mem::replace(&mut self.is_paused, must_pause), must_pause) {
            (false, true) => cx.pause(conn),
            (true, false) => cx.resume(conn),
            (false, false) | (true, true) => {}
        }
    }
}
