//! Timeouts of client connections.
//!
//! Each connection has one deadline and one timer. Extending the deadline does not touch the timer. Instead, a timer that
//! fires before the deadline is set again, so a busy connection does not set a timer for every request. The `hang_up`
//! module uses the same timer to schedule a check of whether the client has disconnected. A replica connection has a timer only while a
//! response waits for its first chunk or for a blocked client.
//!
//! Timeouts measure the time without progress. If a transfer is waiting for one side to read earlier data, the timeout
//! applies to that side and restarts whenever that side reads more.

use super::client::{Client, Phase};
use super::failure_log::Failure;
use super::hang_up::{self, Probe};
use super::{AppIndex, Proxy};
use crate::http2::is_stream;
use crate::message::Context;
use crate::shortage::{self, CLIENTS_WAIT, OUT_OF_RESOURCES};
use crate::timer::timer_of;
use machine::shortage::IDLE_MIN;
use machine::{ConnId, Instant};
use std::time::Duration;

/// A tunnel is closed after this long without traffic.
pub(super) const TUNNEL_IDLE: Duration = Duration::from_secs(3600);

/// While descriptors are short, a connection to a replica is closed after it has been idle for this long.
const SPARE_UPSTREAM_IDLE: Duration = Duration::from_millis(100);

/// A peer that has not yet read everything that was written to it.
struct SlowReader {
    is_replica: bool,
    /// When the peer times out, unless it reads more.
    until: Instant,
}

impl Client {
    /// Returns when the current phase times out. A gRPC stream may be idle for a long time, like a tunnel, so its deadline
    /// is extended by `TUNNEL_IDLE`.
    pub(super) fn expires_at(&self) -> Instant {
        if self.is_streaming_call() { self.deadline + TUNNEL_IDLE } else { self.deadline }
    }
}

impl Proxy {
    pub(super) fn set_deadline(&mut self, conn: ConnId, deadline: Instant, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.deadline = deadline;
        let deadline = client.expires_at();
        let due = client.probe_at.map_or(deadline, |at| at.min(deadline));
        if client.timer_at.is_none_or(|at| at > due) {
            client.timer_at = Some(due);
            cx.set_timer_at(timer_of(conn), due);
        }
    }

    pub(crate) fn on_timer(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return self.on_upstream_timer(conn, cx) };
        client.timer_at = None;
        let deadline = client.deadline;
        let expires_at = client.expires_at();
        if client.probe_at.is_some_and(|at| at <= cx.now()) {
            self.probe_client(conn, cx);
        }
        if expires_at > cx.now() {
            return self.set_deadline(conn, deadline, cx);
        }
        match self.slow_reader(conn, cx) {
            Some(slow) if slow.until > cx.now() => self.set_deadline(conn, slow.until, cx),
            slow => {
                self.report_timeout(conn, slow.as_ref(), cx);
                self.time_out(conn, slow, cx);
            }
        }
    }

    /// Closes idle connections before their timeout, because descriptors are short. The HTTP/2 layer closes its own.
    pub(crate) fn reclaim_descriptors(&mut self, cx: &mut impl Context) {
        let is_spare = |(conn, client): &(ConnId, &Client)| {
            let is_idle = client.phase == Phase::Idle && !client.reader.has_begun() && !client.is_paused;
            is_idle && !is_stream(*conn) && cx.now().since(client.idle_since) >= IDLE_MIN
        };
        let spare = self.clients.iter().filter(is_spare).map(|(conn, client)| (client.idle_since, conn));
        for conn in shortage::oldest(spare) {
            self.close_client(conn, cx);
        }
        self.close_idle_upstreams(SPARE_UPSTREAM_IDLE, cx);
        if cx.shard().core.0 == 0 {
            let failure = Failure { effect: format_args!("{CLIENTS_WAIT}"), cause: "", file: None };
            self.apps[AppIndex::DEFAULT].failure_log.report("", None, failure, cx);
        }
    }

    /// Ends a request as if its timeout had expired.
    pub(super) fn time_out_early(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.report_limit(conn, "had stalled, and was ended", "--replica-max", cx);
        let slow = self.slow_reader(conn, cx);
        self.time_out(conn, slow, cx);
    }

    fn report_timeout(&mut self, conn: ConnId, slow: Option<&SlowReader>, cx: &mut impl Context) {
        let Some(client) = self.clients.get(conn) else { return };
        let setting = match client.phase {
            Phase::Idle if client.reader.has_begun() => "--head-timeout",
            Phase::Buffering => "--body-timeout",
            Phase::Sent if !client.body.is_done() && slow.is_none() => "--body-timeout",
            Phase::Preparing | Phase::Sent | Phase::Responding => "--response-timeout",
            Phase::Queued if client.queued_for.is_some() => "--replica-max and --queue-timeout",
            Phase::Queued => "--queue-timeout",
            Phase::Idle | Phase::Gathering | Phase::Tunnel | Phase::ReceivingOwn | Phase::AwaitingOwn => {
                return;
            }
        };
        self.report_limit(conn, "timed out", setting, cx);
    }

    fn time_out(&mut self, conn: ConnId, slow: Option<SlowReader>, cx: &mut impl Context) {
        match slow {
            Some(SlowReader { is_replica: true, .. }) => {
                self.metrics.timeouts += 1;
                self.send_error_response(conn, 504, "The replica did not read the request in time", cx);
            }
            Some(SlowReader { .. }) | None => self.on_timeout(conn, cx),
        }
    }

    /// Returns the peer that delays the request by reading slowly, if any.
    fn slow_reader(&mut self, conn: ConnId, cx: &impl Context) -> Option<SlowReader> {
        let client = self.clients.get_mut(conn)?;
        let response = self.apps[client.app].config_for(client.plan.as_deref()).timeouts.response;
        let (reader, is_replica, span) = match client.phase {
            Phase::Sent => (client.upstream?, true, response),
            Phase::Responding => (conn, false, response),
            Phase::Idle if client.is_paused => (conn, false, response),
            Phase::Tunnel => (conn, false, TUNNEL_IDLE),
            Phase::Idle
            | Phase::Preparing
            | Phase::Buffering
            | Phase::Gathering
            | Phase::Queued
            | Phase::ReceivingOwn
            | Phase::AwaitingOwn => return None,
        };
        let progress = cx.progress(reader);
        let until = client.reading.look(cx.now(), progress.taken) + span;
        (!progress.is_delivered).then_some(SlowReader { is_replica, until })
    }

    fn on_timeout(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let is_harmless = is_stream(conn) && matches!(client.phase, Phase::Idle | Phase::Gathering);
        self.metrics.timeouts += u64::from(client.is_traffic && !is_harmless);
        match client.phase {
            Phase::Idle if client.reader.has_begun() => {
                client.begin_unparsed_entry(&mut self.access_log, cx.now());
                self.reject(conn, 408, "Timed out waiting for the request head", cx);
            }
            Phase::Idle => self.close_client(conn, cx),
            Phase::Preparing => self.send_error_response(
                conn,
                504,
                "The disk or the authentication service did not answer in time",
                cx,
            ),
            Phase::Buffering | Phase::ReceivingOwn => {
                self.reject(conn, 408, "Timed out waiting for the request body", cx)
            }
            Phase::Gathering => self.place(conn, cx),
            Phase::Sent if !client.body.is_done() => {
                self.reject(conn, 408, "Timed out waiting for the request body", cx);
            }
            Phase::Sent => self.send_error_response(conn, 504, "The replica did not answer in time", cx),
            Phase::Queued if client.starved_until.is_some() && client.queued_for.is_none() => {
                self.send_error_response(conn, 503, OUT_OF_RESOURCES, cx);
            }
            Phase::Queued => self.send_error_response(conn, 503, "No replica is free", cx),
            Phase::Responding | Phase::Tunnel => self.abort_client(conn, cx),
            // Keep waiting, because the balancer's own handlers always respond. In the worst case, a request waits for
            // replicas to start, and is answered when their start timeout expires.
            Phase::AwaitingOwn => self.set_deadline(conn, cx.now() + self.config.timeouts.start, cx),
        }
    }

    /// Schedules a probe for a client that has sent a FIN during its request.
    pub(super) fn expect_hang_up(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.probe_at = Some(cx.now() + hang_up::GRACE);
        let deadline = client.deadline;
        self.set_deadline(conn, deadline, cx);
    }

    fn probe_client(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.probe_at = None;
        let upstream = client.upstream.and_then(|to| self.upstreams.get(to));
        match Probe::choose(client, upstream.is_some_and(|upstream| upstream.is_chunked)) {
            Some(Probe::AssumeGone) => self.abort_client(conn, cx),
            Some(Probe::InterimResponse) => cx.write(conn, b"HTTP/1.1 100 Continue\r\n\r\n"),
            Some(Probe::LeadingZero) => {
                client.fin_hides_truncation = true;
                cx.write(conn, b"0");
            }
            None => {}
        }
    }
}
