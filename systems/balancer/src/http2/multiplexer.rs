//! The sessions (HTTP/2 connections) of one core, and its streams (the virtual HTTP/1.1 connections that the HTTP/2 layer presents to the
//! balancer service). This file polls sessions, times them out and ends them.

use super::limits::{LAST_OUTPUT_MAX, LINGER, STALL_TIMEOUT, THROUGH_BYTES_MAX};
use super::session::{Peer, Session};
use super::stream::{Charge, Role, State, Stream, Streams};
use super::task::ReadyQueue;
use super::transport::{BLOCK_BYTES, Transport};
use crate::config::{Config, Timeouts};
use crate::connection_table::ConnectionTable;
use crate::shortage;
use crate::timer::Timer;
use h2::Reason;
use machine::shortage::IDLE_MIN;
use machine::{
    Address, Blob, BufferPressure, ConnId, Context, DisconnectReason, Input, Instant, Metrics, Opened,
    ShardInfo, TimerId,
};
use std::collections::BTreeMap;
use std::task::Poll;
use std::time::Duration;
use wire::http::Limits;

/// The settings that the layer uses.
#[derive(Debug)]
pub(super) struct Options {
    pub(super) accepts_plain: bool,
    pub(super) buffer_memory: usize,
    pub(super) limits: Limits,
    pub(super) timeouts: Timeouts,
}

impl From<&Config> for Options {
    fn from(config: &Config) -> Self {
        Self {
            accepts_plain: config.traffic.accepts_http2,
            buffer_memory: config.buffers.memory,
            limits: config.traffic.limits,
            timeouts: config.timeouts,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) clients: usize,
    pub(super) requests: u64,
    pub(super) resets: u64,
    pub(super) refusals: u64,
    errors: u64,
}

#[derive(Debug)]
pub(super) struct Multiplexer {
    pub(super) options: Options,
    pub(super) sessions: ConnectionTable<Session>,
    pub(super) streams: Streams,
    /// Connections without TLS that have not yet sent enough bytes to show whether they speak HTTP/2. Until then, the service
    /// treats them as HTTP/1.1 connections.
    pub(super) undecided: ConnectionTable<Opened>,
    /// The sessions to each replica.
    pub(super) by_address: BTreeMap<Address, Vec<ConnId>>,
    /// The sessions of clients whose end has not been reported to the service yet.
    pub(super) ended_clients: Vec<ConnId>,
    pub(super) ready: ReadyQueue,
    pub(super) transport: Transport,
    /// The unused part of [`THROUGH_BYTES_MAX`].
    pub(super) through_budget: usize,
    pub(super) counters: Counters,
    pub(super) cores: usize,
    /// The pressure on the buffer budget to which the sessions have been adjusted.
    pub(super) pressure: BufferPressure,
    pub(super) is_shutting_down: bool,
    pub(super) has_termination_signal: bool,
    /// The service sends `ClientsGone` to tell core 0 that it may stop the replicas. A request may still arrive after GOAWAY,
    /// so the layer holds the message back until the last client session has closed. In the meantime, this field holds the
    /// message's destination.
    pub(super) report_clients_gone_to: Option<machine::Peer>,
    /// Whether the service has completed its shutdown. The runtime is notified when the last client has gone.
    pub(super) is_service_done: bool,
}

impl Multiplexer {
    pub(super) fn new(config: &Config, shard: ShardInfo) -> Self {
        Self {
            options: config.into(),
            sessions: ConnectionTable::default(),
            streams: Streams::new(shard),
            undecided: ConnectionTable::default(),
            by_address: BTreeMap::new(),
            ended_clients: Vec::new(),
            ready: ReadyQueue::default(),
            transport: Transport::default(),
            through_budget: THROUGH_BYTES_MAX,
            counters: Counters::default(),
            cores: shard.cores.into(),
            pressure: BufferPressure::Low,
            is_shutting_down: false,
            has_termination_signal: false,
            report_clients_gone_to: None,
            is_service_done: false,
        }
    }

    #[inline]
    pub(super) fn is_session(&self, conn: ConnId) -> bool {
        self.sessions.get(conn).is_some()
    }

    pub(super) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let Some(session) = self.sessions.get_mut(conn) else { return };
        session.received_at = cx.now();
        let buffer = input.shareable();
        let has_read_all = if let Some(mut escaper) = session.escaper {
            let has_read_all = escaper.feed(input, |bytes| self.read_frames(conn, bytes, buffer, cx));
            let Some(session) = self.sessions.get_mut(conn) else { return };
            session.escaper = Some(escaper);
            has_read_all
        } else {
            input.consume(self.read_frames(conn, input.bytes(), buffer, cx));
            input.bytes().is_empty()
        };
        // `h2` leaves input unread when it cannot write an acknowledgement. Pausing the connection then limits the
        // memory that a flood of PING or SETTINGS frames can use.
        if !has_read_all {
            cx.pause(conn);
        }
    }

    /// Like [`poll_session`](Self::poll_session), but saves a copy if `input` lies within `buffer`.
    fn read_frames(
        &mut self,
        conn: ConnId,
        input: &[u8],
        buffer: Option<&Blob>,
        cx: &mut impl Context,
    ) -> usize {
        let Some(shared) = buffer.and_then(|buffer| buffer.slice_of(input)) else {
            return self.poll_session(conn, input, cx);
        };
        self.transport.share_input(shared);
        self.poll_session(conn, &[], cx)
    }

    pub(super) fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(session) = self.sessions.get_mut(conn) else { return };
        session.flood_guard.unread_streams = 0;
        // The streams come first, because the session's poll may fill the socket again.
        let streams = session.streams.iter().filter_map(|id| self.streams.get(*id));
        streams
            .filter(|stream| stream.is_blocked && stream.outgoing.writable_bytes() > 0)
            .for_each(|stream| stream.task.wake());
        session.task.wake();
        if !session.backlog.is_paused {
            cx.resume(conn);
        }
    }

    /// Lets a session read `input` and write its pending frames. Returns the number of bytes that it has read.
    pub(super) fn poll_session(&mut self, conn: ConnId, mut input: &[u8], cx: &mut impl Context) -> usize {
        let is_blocked = cx.writable_bytes(conn) == 0;
        let mut is_backed_up = false;
        let ended = loop {
            self.transport.begin(std::mem::take(&mut input), cx.writable_bytes(conn).min(BLOCK_BYTES));
            let ended = self.process_frames(conn, is_blocked);
            if ended.is_ready()
                || !self.transport.write_block(conn, &mut self.through_budget, &mut is_backed_up, cx)
            {
                break ended;
            }
        };
        let consumed = self.transport.finish(conn, &mut self.through_budget, cx);
        match ended {
            Poll::Pending => self.set_session_timer(conn, cx),
            Poll::Ready(result) => {
                self.counters.errors += u64::from(result.is_err());
                self.end_session(conn, DisconnectReason::Closed, cx);
            }
        }
        consumed
    }

    /// Polls a session until it has no more requests. Returns `Ready` if the session has ended.
    fn process_frames(&mut self, conn: ConnId, is_blocked: bool) -> Poll<Result<(), h2::Error>> {
        while let Some(session) = self.sessions.get_mut(conn) {
            if session.flood_guard.is_exceeded() {
                if !is_blocked {
                    self.transport.begin(&[], LAST_OUTPUT_MAX);
                }
                session.go_away(Reason::ENHANCE_YOUR_CALM);
                return Poll::Ready(Err(Reason::ENHANCE_YOUR_CALM.into()));
            }
            let before = (session.preface_by, session.is_draining);
            match session.poll()? {
                Poll::Ready(Some(request)) => {
                    session.flood_guard.unread_streams += usize::from(is_blocked);
                    self.accept_request(conn, request);
                }
                Poll::Ready(None) => break,
                Poll::Pending => {
                    session.adjust_window(self.pressure);
                    if before != (session.preface_by, session.is_draining) {
                        let streams = session.streams.iter().filter_map(|id| self.streams.get(*id));
                        streams.for_each(|stream| stream.task.wake());
                    }
                    return Poll::Pending;
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Makes sure that the session's timer fires no later than the session's deadline. If the timer is already set to an
    /// earlier time, it is left alone, and `on_timer` sets it again when it fires.
    pub(super) fn set_session_timer(&mut self, conn: ConnId, cx: &mut impl Context) {
        if let Some(session) = self.sessions.get_mut(conn)
            && let Some(deadline) = session.deadline(self.options.timeouts.idle)
            && session.timer_at.is_none_or(|at| at > deadline)
        {
            session.timer_at = Some(deadline);
            cx.set_timer_at(TimerId(conn.to_bits()), deadline);
        }
    }

    /// Handles the timer of a session or of a closed stream. Returns false if the timer belongs to the service.
    pub(super) fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context) -> bool {
        if timer == Timer::Shortage.id() {
            self.close_idle_sessions(cx);
            return false;
        }
        let conn = ConnId::from_bits(timer.0);
        if self.streams.get(conn).is_some_and(|stream| stream.state == State::Discarding) {
            self.remove_stream(conn, cx);
            return true;
        }
        if let Some(stream) = self.streams.get_mut(conn)
            && let State::Flushing(sent) = stream.state
        {
            stream.state =
                if stream.outgoing.progress().taken == sent { State::Aborted } else { State::Closed };
            stream.task.wake();
            return true;
        }
        let Some(session) = self.sessions.get_mut(conn) else { return false };
        session.timer_at = None;
        if session.deadline(self.options.timeouts.idle).is_none_or(|deadline| deadline > cx.now()) {
            self.set_session_timer(conn, cx);
        } else if matches!(session.peer, Peer::Client(..)) && !session.is_draining {
            session.drain(cx.now());
        } else {
            self.time_out_session(conn, cx);
        }
        true
    }

    fn time_out_session(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(session) = self.sessions.get_mut(conn) else { return };
        self.transport.begin(&[], usize::MAX);
        session.go_away(Reason::NO_ERROR);
        self.transport.finish(conn, &mut self.through_budget, cx);
        self.end_session(conn, DisconnectReason::TimedOut, cx);
    }

    /// Closes the oldest sessions without a request, because descriptors are short. A session with unsent output is not idle.
    fn close_idle_sessions(&mut self, cx: &mut impl Context) {
        let idle = self.sessions.iter().filter(|(conn, session)| {
            session.streams.len() == session.idle.len()
                && cx.now().since(session.used_at) >= IDLE_MIN
                && cx.writable_bytes(*conn) > 0
        });
        for conn in shortage::oldest(idle.map(|(conn, session)| (session.used_at, conn))) {
            self.time_out_session(conn, cx);
        }
    }

    /// Closes a session. This method merely wakes the session's streams, and each stream ends at its next poll. A complete
    /// response that a replica has already sent is therefore still delivered.
    pub(super) fn end_session(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) {
        let Some(session) = self.sessions.remove(conn) else { return };
        cx.cancel_timer(TimerId(conn.to_bits()));
        cx.close(conn);
        if session.is_client() {
            self.counters.clients -= 1;
            self.ended_clients.push(conn);
        }
        if let Peer::Replica { target, .. } = &session.peer
            && let Some(sessions) = self.by_address.get_mut(&target.address)
        {
            sessions.retain(|other| *other != conn);
            if sessions.is_empty() {
                self.by_address.remove(&target.address);
            }
        }
        for id in &session.streams {
            let Some(stream) = self.streams.get_mut(*id) else { continue };
            if let Role::Replica(call) = &mut stream.role {
                call.dial_failure = session.preface_by.is_some().then_some(reason);
            }
            stream.task.wake();
        }
    }

    /// Moves a stream's data to and from `h2`. An error means that the stream has ended and must be removed.
    pub(super) fn poll_stream(&mut self, id: ConnId, cx: &mut impl Context) -> Result<(), DisconnectReason> {
        let stream = self.streams.get(id).ok_or(DisconnectReason::Closed)?;
        stream.task.mark_dequeued();
        match stream.role {
            Role::Client(_) => self.poll_client_stream(id, cx)?,
            Role::Replica(_) => self.poll_replica_stream(id, cx)?,
        }
        if let Some(stream) = self.streams.get_mut(id).filter(|stream| stream.state == State::Closed) {
            stream.state = State::Flushing(stream.outgoing.progress().taken);
            cx.set_timer(TimerId(id.to_bits()), STALL_TIMEOUT);
        }
        Ok(())
    }

    /// Removes a stream, which makes `h2` reset it if it is unfinished. Returns whether the service was still using it.
    pub(super) fn remove_stream(&mut self, id: ConnId, cx: &mut impl Context) -> bool {
        self.set_charge(id, Charge::default(), cx);
        let Some(stream) = self.streams.remove(id) else { return false };
        cx.cancel_timer(TimerId(id.to_bits()));
        if let Some(session) = self.sessions.get_mut(stream.session) {
            session.detach(id, cx.now());
        }
        stream.state == State::Open
    }

    /// Returns how long a draining session waits for its first request. After a hot upgrade, that wait keeps no visitor out.
    pub(super) fn first_request_wait(&self) -> Duration {
        if self.has_termination_signal { LINGER } else { self.options.timeouts.first_request() }
    }

    pub(super) fn drain_clients(&mut self, cx: &impl Context) {
        let linger_max = self.first_request_wait();
        let clients = self.sessions.iter().filter(|(_, session)| session.is_client());
        for conn in clients.map(|(conn, _)| conn).collect::<Vec<_>>() {
            let Some(session) = self.sessions.get_mut(conn) else { continue };
            // An unacknowledged GOAWAY is no open work.
            if session.streams.len() == session.idle.len() && cx.progress(conn).is_delivered {
                session.first_request_at = None;
            }
            session.linger = session.linger.min(linger_max);
            session.drain(cx.now());
        }
    }

    /// Whether a session that was in use by this time has undelivered responses that the service no longer sees.
    pub(super) fn is_delivering(&self, used_by: Instant, cx: &impl Context) -> bool {
        self.sessions.iter().any(|(conn, session)| {
            let streams = || session.streams.iter().filter_map(|id| self.streams.get(*id));
            let is_closing = |stream: &Stream| stream.state != State::Open && !stream.outgoing.is_flushed();
            let is_in_use = |stream: &Stream| stream.state == State::Open && stream.outgoing.body.is_some();
            session.first_request_at.is_some_and(|at| at <= used_by)
                && (streams().any(is_closing)
                    || (!streams().any(is_in_use) && !cx.progress(conn).is_delivered))
        })
    }

    pub(super) fn write_metrics(&self, into: &mut Metrics) {
        let Counters { clients, requests, resets, refusals, errors } = self.counters;
        let upstreams = self.sessions.len() - clients;
        into.gauge("balancer_http2_clients", "open HTTP/2 connections of clients", clients as i64);
        into.gauge("balancer_http2_upstreams", "open HTTP/2 connections to replicas", upstreams as i64);
        into.counter("balancer_http2_requests_total", "requests received over HTTP/2", requests);
        into.counter(
            "balancer_http2_resets_total",
            "HTTP/2 requests that clients cancelled or did not complete correctly",
            resets,
        );
        into.counter(
            "balancer_http2_refused_total",
            "HTTP/2 requests refused because more than half of --buffer-memory was in use",
            refusals,
        );
        into.counter(
            "balancer_http2_errors_total",
            "HTTP/2 connections closed for a protocol error or a flood",
            errors,
        );
    }
}
