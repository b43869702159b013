//! Timeouts: how long a client's connection may stay as it is.
//!
//! Each has one deadline and one timer. A deadline that moves later leaves the timer as it is, which then is set again when it is
//! due; so a busy connection sets a timer once in a while and not with every request. The same timer serves `hang_up`.
//! A replica's connection has one only while a response waits for its first chunk.
//!
//! Progress counts, not time: where the next piece does not arrive because one side still reads the last, the deadline applies to
//! that side, and whoever may still be reading what they received gets as long again.

use super::Proxy;
use super::client::Phase;
use crate::message::Context;
use machine::{ConnId, Instant, TimerId};
use std::time::Duration;

/// A tunnel without any bytes for so long is closed.
pub(super) const TUNNEL_IDLE: Duration = Duration::from_secs(3600);

/// Somebody who has not read yet all that was written to them.
struct SlowReader {
    is_replica: bool,
    /// When their time is up, unless they read more.
    until: Instant,
}

/// The timer of a connection: never under 2^32, as the timers of the service are.
pub(super) fn timer_of(conn: ConnId) -> TimerId {
    TimerId(conn.to_bits())
}

impl Proxy {
    pub(super) fn set_deadline(&mut self, conn: ConnId, deadline: Instant, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.deadline = deadline;
        let due = client.probe_at.map_or(deadline, |at| at.min(deadline));
        if client.timer_at.is_none_or(|at| at > due) {
            client.timer_at = Some(due);
            cx.set_timer_at(timer_of(conn), due);
        }
    }

    pub(crate) fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context) {
        let conn = ConnId::from_bits(timer.0);
        let Some(client) = self.clients.get_mut(conn) else { return self.stop_awaiting_chunk(conn, cx) };
        client.timer_at = None;
        let deadline = client.deadline;
        if client.probe_at.is_some_and(|at| at <= cx.now()) {
            self.probe_client(conn, cx);
        }
        if deadline > cx.now() {
            return self.set_deadline(conn, deadline, cx);
        }
        match self.slow_reader(conn, cx) {
            Some(slow) if slow.until > cx.now() => self.set_deadline(conn, slow.until, cx),
            Some(SlowReader { is_replica: true, .. }) => {
                self.metrics.timeouts += 1;
                self.send_error_response(conn, 504, "The replica did not take the request in time", cx);
            }
            Some(SlowReader { .. }) | None => self.on_timeout(conn, cx),
        }
    }

    /// Who delays a request by still reading what was written to them, if anybody does.
    fn slow_reader(&mut self, conn: ConnId, cx: &impl Context) -> Option<SlowReader> {
        let client = self.clients.get_mut(conn)?;
        let response = self.config.timeouts.response;
        let (reader, is_replica, span) = match client.phase {
            Phase::Sent => (client.upstream?, true, response),
            Phase::Responding => (conn, false, response),
            Phase::Tunnel => (conn, false, TUNNEL_IDLE),
            Phase::Idle | Phase::Queued | Phase::ReceivingOwn | Phase::AwaitingOwn => return None,
        };
        let progress = cx.progress(reader);
        let until = client.reading.look(cx.now(), progress.taken) + span;
        (!progress.is_delivered).then_some(SlowReader { is_replica, until })
    }

    fn on_timeout(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        self.metrics.timeouts += u64::from(client.is_traffic);
        match client.phase {
            Phase::Idle if client.reader.has_begun() => {
                self.reject_unread(conn, 408, "The request's head took too long", cx);
            }
            Phase::Idle => self.close_client(conn, cx),
            Phase::ReceivingOwn => self.reject(conn, 408, "The request's body took too long", cx),
            Phase::Sent if !client.body.is_done() => {
                self.reject(conn, 408, "The request's body took too long", cx);
            }
            Phase::Sent => self.send_error_response(conn, 504, "The replica did not answer in time", cx),
            Phase::Queued => self.send_error_response(conn, 503, "No replica is free", cx),
            Phase::Responding | Phase::Tunnel => self.abort_client(conn, cx),
            // The response comes in any case: how long it takes is bounded by the start of replicas.
            Phase::AwaitingOwn => self.set_deadline(conn, cx.now() + self.config.timeouts.start, cx),
        }
    }
}
