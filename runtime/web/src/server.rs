//! The server's connection lifecycle: accepting, timeouts and closing.

mod access;
pub(crate) mod body;
pub(crate) mod cors;
pub(crate) mod forward;
pub(crate) mod live;
mod own_answers;
pub(crate) mod parser;
pub(crate) mod routing;
pub(crate) mod session;
pub(crate) mod sessions;
pub(crate) mod streams;
pub(crate) mod websocket;
pub(crate) mod writer;

use crate::config::HttpConfig;
use crate::request::{RequestId, ResponseForm};
use crate::route::Routes;
use crate::server::access::Guard;
use crate::server::live::{Live, end_stream};
use crate::server::session::{DeadlineKind, Reading, Session};
use crate::server::sessions::Sessions;
use crate::tokens::Tokens;
use machine::id::Key;
use machine::{Address, ConnId, Context, DisconnectReason, Instant, Metrics, Ticket, TimerId, Timers};
use std::collections::VecDeque;
use wire::websocket::Reason;

/// The server's timer id. [`HttpServer::on_timer`] ignores all others.
pub const TIMER: TimerId = TimerId(u64::from_be_bytes(*b"web face"));

/// The id that the server passes to `Context::collect_metrics`. [`HttpServer::on_metrics`] ignores all others.
pub const TICKET: Ticket = Ticket(u64::from_be_bytes(*b"web face"));

/// The maximum number of expired deadlines that one timer event handles. The rest are handled by the next event.
const DUE_MAX: usize = 256;

/// The id under which `deadlines` stores the time of the next `/live` update. All other ids in `deadlines` are
/// connection keys. A connection key never has all bits set, so it cannot collide with this id.
pub(crate) const LIVE: TimerId = TimerId(u64::MAX);

/// The HTTP server of one core.
///
/// A service forwards each event, such as `on_bytes`, to the server's method of the same name. If the service also has
/// connections that do not belong to the server, it can use [`owns`](Self::owns) to tell the two kinds apart.
///
/// Methods that write to a client work on every core of the process. If such a method is called on a core that did not
/// accept the connection, the call is forwarded to the accepting core. Forwarded calls and the service's own messages
/// to that core arrive in the order in which they were sent. Flow control ([`has_room`](Self::has_room),
/// [`pause`](Self::pause)) and [`ended`](Self::ended) work only on the accepting core.
#[derive(Debug)]
pub struct HttpServer<R: 'static> {
    pub(crate) config: HttpConfig,
    pub(crate) routes: Routes<R>,
    pub(crate) fallback: Option<R>,
    pub(crate) has_kit: bool,
    /// The origins in `config.origins` that may send cookies and any header.
    trusted_origins: Vec<Box<str>>,
    /// The requests that the server has answered itself, if the service wants to know them.
    own_answers: Option<VecDeque<own_answers::OwnAnswer>>,
    pub(crate) guard: Guard<R>,
    pub(crate) sessions: Sessions,
    pub(crate) live: Live,
    pub(crate) counts: Counts,
    pub(crate) is_draining: bool,
    pub(crate) ended: VecDeque<Ended>,
    /// A reusable buffer in which responses are assembled.
    pub(crate) buffer: Vec<u8>,
    pub(crate) date: writer::Date,
    deadlines: Timers,
    /// The time for which [`TIMER`] is set.
    timer_at: Option<Instant>,
    /// Whether to report the shutdown as complete when the last connection ends.
    is_shutting_down: bool,
}

/// Reports that a WebSocket has closed, or that a streamed request body was cut short. The service should release any
/// state that it keeps for that socket or request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// A WebSocket has closed.
    Socket(ConnId),
    /// A streamed body was cut short. Responding to its request is allowed, but has no effect.
    Parts(RequestId),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) accepted: u64,
    pub(crate) refused: u64,
    /// The number of responses in each status class, from 1xx to 5xx.
    pub(crate) responses: [u64; 5],
    pub(crate) faults: u64,
    pub(crate) slow: u64,
    pub(crate) stalled: u64,
    pub(crate) missed: u64,
    /// The number of responses that were invalid or were issued on the wrong node.
    pub(crate) unsendable: u64,
}

impl<R: Copy> HttpServer<R> {
    /// Creates a server with the given configuration and routes.
    ///
    /// # Panics
    /// Panics if the configuration has more than 255 origins, because a request id stores the origin's index in 8 bits.
    #[must_use]
    pub fn new(config: HttpConfig, routes: impl Into<Vec<crate::Route<R>>>) -> Self {
        assert!(config.origins.len() < 256, "at most 255 other origins");
        Self {
            routes: Routes::new(routes.into(), config.slash),
            fallback: None,
            has_kit: true,
            trusted_origins: Vec::new(),
            own_answers: None,
            guard: Guard::default(),
            sessions: Sessions::default(),
            live: Live::default(),
            counts: Counts::default(),
            is_draining: false,
            ended: VecDeque::new(),
            buffer: Vec::new(),
            date: writer::Date::default(),
            deadlines: Timers::new(),
            timer_at: None,
            is_shutting_down: false,
            config,
        }
    }

    /// Sets the route value for requests that match no route, static file or built-in path.
    #[must_use]
    pub fn with_fallback(mut self, to: R) -> Self {
        self.fallback = Some(to);
        self
    }

    /// Sets whether the server provides the page kit, as it does by default.
    #[must_use]
    pub fn with_kit(self, has_kit: bool) -> Self {
        Self { has_kit, ..self }
    }

    /// Protects the routes with `tokens`. A route needs a token unless `is_open` returns true for it. A request without
    /// a valid token is refused before its body is read. `/healthz` needs no token. Static files, `/metrics` and
    /// `/live` need a token only if there are [read-only tokens](Tokens::with_readers).
    pub fn guard(&mut self, tokens: Tokens, is_open: fn(R) -> bool) {
        (self.guard.tokens, self.guard.is_open) = (tokens, is_open);
    }

    /// Replaces the tokens that were passed to [`guard`](Self::guard).
    pub fn set_tokens(&mut self, tokens: Tokens) {
        self.guard.tokens = tokens;
    }

    /// Refuses requests from other users of this machine, except on routes for which `but_for` returns true. This
    /// applies only while no tokens are configured. Use this method if the server runs submitted programs under its own
    /// user account, because another user could otherwise run code as that account.
    pub fn refuse_other_users(&mut self, but_for: fn(R) -> bool) {
        self.guard.is_for_others = but_for;
    }

    /// Returns whether the connection belongs to this server.
    #[must_use]
    pub fn owns(&self, conn: ConnId) -> bool {
        self.sessions.get(conn).is_some()
    }

    /// Returns the IP address that was passed to [`on_open_from`](Self::on_open_from) for a connection of this core.
    #[must_use]
    pub fn client_ip(&self, conn: ConnId) -> Option<std::net::IpAddr> {
        self.sessions.get(conn)?.from
    }

    /// Returns the number of connections.
    #[must_use]
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Returns whether the server has no connections.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Handles an accepted connection. If the server is full or draining, the connection gets status 503.
    pub fn on_open(&mut self, conn: ConnId, cx: &mut impl Context) {
        let node = cx.forwarding_shard().map(|shard| shard.node).unwrap_or_default();
        let mut session = Box::new(Session::new(conn, node, cx.now(), &self.config.limits));
        let is_full = self.sessions.len() >= self.config.limits.connections_max;
        self.sessions.add(conn);
        cx.charge_buffers(conn, 0, 0);
        self.counts.accepted += 1;
        if is_full || self.is_draining {
            self.counts.refused += 1;
            let id = session.reserve(ResponseForm::LAST);
            self.write_refusal(&mut session, id, 503, "there are too many connections", cx);
        }
        self.finish_event(session, cx);
    }

    /// Like [`on_open`](Self::on_open), but also takes the client's address, which is needed to limit failed logins.
    pub fn on_open_from(&mut self, conn: ConnId, from: &Address, cx: &mut impl Context) {
        self.on_open(conn, cx);
        if let Address::Ip(from) = from
            && let Some(mut session) = self.sessions.take(conn)
        {
            session.from = Some(from.ip());
            self.sessions.put_back(session);
        }
    }

    /// Handles the end of a client's input. Call [`ended`](Self::ended) afterwards.
    pub fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(mut session) = self.sessions.take(conn) else { return };
        session.is_read_closed = true;
        session.is_end_deferred = session.has_unread_input;
        if session.is_end_deferred {
            return self.finish_event(session, cx);
        }
        match &session.reading {
            Reading::Socket(_) => cx.close(conn),
            Reading::Stream(_) => end_stream(&session, cx),
            Reading::Whole(..) | Reading::Parts(..) => {
                self.cut_short(&mut session, 400, "the connection ended within the body", cx);
                return self.finish_event(session, cx);
            }
            Reading::Head | Reading::Skip(_) | Reading::Upgrading(_) | Reading::Nothing => {
                session.is_closing = true;
                session.reading = Reading::Nothing;
                return self.finish_event(session, cx);
            }
        }
        self.forget(session, cx);
    }

    /// Handles the end of a connection. Call [`ended`](Self::ended) afterwards.
    pub fn on_close(&mut self, conn: ConnId, _: DisconnectReason, cx: &mut impl Context) {
        if let Some(session) = self.sessions.take(conn) {
            self.forget(session, cx);
        }
    }

    /// Handles the event that a connection can accept more output. Returns whether the connection belongs to this
    /// server.
    pub fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) -> bool {
        let Some(mut session) = self.sessions.take(conn) else { return false };
        if session.streams > 0 {
            session.stalled = None;
        }
        self.finish_event(session, cx);
        true
    }

    /// Handles a timer, and returns whether it was the server's. Call [`ended`](Self::ended) afterwards.
    ///
    /// Responses from other cores also arrive through this method.
    pub fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context) -> bool {
        if timer != TIMER {
            return false;
        }
        if self.run_forwarded_call(cx) {
            return true;
        }
        self.timer_at = None;
        for _ in 0..DUE_MAX {
            let Some(timer) = self.deadlines.due(cx.now()) else { break };
            if timer == LIVE {
                self.live_due(cx);
            } else if let Some(session) = self.sessions.take(ConnId(Key::from_bits(timer.0))) {
                self.on_deadline(session, cx);
            }
        }
        self.schedule_timer(cx);
        true
    }

    /// Returns the next WebSocket or streamed body that has ended. After every event, call this until it returns
    /// `None`. A service need not call this method if none of its routes has WebSockets or streamed bodies.
    pub fn ended(&mut self) -> Option<Ended> {
        self.ended.pop_front()
    }

    /// Starts a graceful shutdown. The core reports completion once all received requests have been answered. A service
    /// that has other work to finish should call [`drain`](Self::drain) instead.
    pub fn on_shutdown(&mut self, cx: &mut impl Context) {
        self.is_shutting_down = true;
        if self.is_empty() {
            cx.shutdown_complete();
        }
        self.drain(cx);
    }

    /// Stops accepting requests. Connections are closed after their pending responses, and event streams and WebSockets
    /// are closed immediately. Draining is complete when [`is_empty`](Self::is_empty) returns true.
    pub fn drain(&mut self, cx: &mut impl Context) {
        self.is_draining = true;
        for conn in self.sessions.conns() {
            let Some(mut session) = self.sessions.take(conn) else { continue };
            if let Reading::Socket(socket) = &mut session.reading {
                self.buffer.clear();
                socket.close(Reason::Away, &mut self.buffer);
                cx.write(conn, &self.buffer);
                cx.close(conn);
                self.forget(session, cx);
            } else if let Reading::Stream(_) = session.reading {
                end_stream(&session, cx);
                self.forget(session, cx);
            } else {
                if matches!(session.reading, Reading::Head) && !session.reader.has_begun() {
                    session.reading = Reading::Nothing;
                    session.is_closing = true;
                }
                self.finish_event(session, cx);
            }
        }
    }

    /// Adds the server's metrics to `into`.
    pub fn metrics(&self, into: &mut Metrics) {
        let counts = &self.counts;
        into.counter("web_accepted_total", "connections accepted by the HTTP server", counts.accepted);
        into.counter(
            "web_turned_away_total",
            "connections refused at the connection limit or during shutdown",
            counts.refused,
        );
        for (class, count) in (1..).zip(counts.responses) {
            into.counter(
                format!("web_answers_total{{status=\"{class}xx\"}}"),
                "responses by status class",
                count,
            );
        }
        into.counter("web_faults_total", "connections that sent malformed HTTP", counts.faults);
        into.counter("web_slow_total", "request heads and bodies that timed out", counts.slow);
        into.counter(
            "web_stalled_total",
            "connections reset because the client stopped reading",
            counts.stalled,
        );
        into.counter(
            "web_missed_total",
            "events dropped because an event stream's client was too slow",
            counts.missed,
        );
        self.guard.logins.metrics(into);
        into.gauge("web_connections", "open connections to the HTTP server", self.sessions.len() as i64);
        into.gauge("web_listeners", "clients connected to event streams", self.live.listeners() as i64);
    }

    /// Handles the expiry of a connection's timer. When a deadline is postponed, the timer keeps its earlier time, so
    /// the actual deadline may not have passed yet.
    fn on_deadline(&mut self, mut session: Box<Session>, cx: &mut impl Context) {
        session.armed = None;
        let conn = session.conn;
        let is_reading = session.note_progress(cx.now(), cx.progress(conn));
        match session.deadline(&self.config.limits).filter(|(at, _)| *at <= cx.now()) {
            None => {}
            Some((_, DeadlineKind::Idle)) => {
                cx.close(conn);
                return self.forget(session, cx);
            }
            Some((_, DeadlineKind::Stall)) => {
                self.counts.stalled += 1;
                cx.abort(conn);
                return self.forget(session, cx);
            }
            Some((_, DeadlineKind::Slow)) => {
                self.counts.slow += 1;
                self.cut_short(&mut session, 408, "the request was not received in time", cx);
            }
            // The client is still reading earlier output, so it may not have seen the ping yet. Wait for another
            // interval instead of disconnecting it.
            Some((_, DeadlineKind::Heartbeat)) if is_reading && session.awaits_pong => {
                session.heartbeat_at = cx.now()
            }
            Some((_, DeadlineKind::Heartbeat)) if self.send_heartbeat(&mut session, cx) => {}
            Some((_, DeadlineKind::Heartbeat)) => {
                cx.abort(conn);
                return self.forget(session, cx);
            }
        }
        self.finish_event(session, cx);
    }

    /// Fails a request whose head or body will never be complete.
    fn cut_short(&mut self, session: &mut Session, status: u16, message: &str, cx: &mut impl Context) {
        let id = match &session.reading {
            Reading::Whole(id, _) => *id,
            &Reading::Parts(id, _) => return self.fail_parts(session, id, status, message, cx),
            Reading::Skip(_) => {
                // The request has already been answered.
                session.reading = Reading::Nothing;
                session.is_closing = true;
                return;
            }
            Reading::Head
            | Reading::Upgrading(_)
            | Reading::Socket(_)
            | Reading::Stream(_)
            | Reading::Nothing => session.reserve(ResponseForm::LAST),
        };
        self.write_refusal(session, id.last(), status, message, cx);
    }

    /// Sends a heartbeat on an idle event stream or WebSocket. Returns whether the connection should stay open.
    fn send_heartbeat(&mut self, session: &mut Session, cx: &mut impl Context) -> bool {
        session.heartbeat_at = cx.now();
        let Reading::Socket(socket) = &mut session.reading else {
            return self.write_event(session, wire::sse::SILENCE, cx);
        };
        // While the service has paused the socket, the pong cannot be read.
        session.awaits_pong &= !session.is_paused;
        if !session.awaits_pong {
            self.buffer.clear();
            socket.ping(&mut self.buffer);
            cx.write(session.conn, &self.buffer);
        }
        !core::mem::replace(&mut session.awaits_pong, true)
    }

    /// Finishes handling an event. Closes the connection if its last response has been written. Otherwise, resumes reading if possible,
    /// updates the deadline and puts the session back into `sessions`.
    pub(crate) fn finish_event(&mut self, mut session: Box<Session>, cx: &mut impl Context) {
        let conn = session.conn;
        if session.is_over() {
            cx.close(conn);
            return self.forget(session, cx);
        }
        match (cx.writable_bytes(conn), session.stalled) {
            (0, since) => session.stalled = since.or(Some(cx.now())),
            // The producer of a stream continues only after `on_writable`, which needs more than a little room.
            (_, Some(_)) if session.streams > 0 => {}
            (_, _) => session.stalled = None,
        }
        if session.is_paused && session.may_read(&self.config.limits, cx) {
            session.is_paused = false;
            cx.resume(conn);
        }
        session.update_charge(cx);
        let deadline = session.next_check(&self.config.limits, cx.now());
        if let Some(at) = deadline
            && session.armed.is_none_or(|armed| at < armed)
        {
            session.armed = Some(at);
            self.deadlines.set(TimerId(conn.0.to_bits()), Some(at));
            self.schedule_timer(cx);
        }
        self.sessions.put_back(session);
    }

    /// Releases the state of a connection that has ended.
    pub(crate) fn forget(&mut self, session: Box<Session>, cx: &mut impl Context) {
        if session.armed.is_some() {
            self.deadlines.set(TimerId(session.conn.0.to_bits()), None);
        }
        match &session.reading {
            Reading::Socket(_) => self.ended.push_back(Ended::Socket(session.conn)),
            Reading::Parts(id, _) => self.ended.push_back(Ended::Parts(*id)),
            Reading::Stream(topic) => self.live.leave(*topic, session.conn),
            Reading::Head
            | Reading::Whole(..)
            | Reading::Skip(_)
            | Reading::Upgrading(_)
            | Reading::Nothing => {}
        }
        if session.streams > 0 {
            self.ended.push_back(Ended::Socket(session.conn));
        }
        self.sessions.forget(session);
        if self.is_shutting_down && self.is_empty() {
            cx.shutdown_complete();
        }
    }

    /// Sets a deadline that does not belong to a connection.
    pub(crate) fn arm(&mut self, timer: TimerId, at: Instant, cx: &mut impl Context) {
        self.deadlines.set(timer, Some(at));
        self.schedule_timer(cx);
    }

    /// Sets the timer for the earliest deadline.
    fn schedule_timer(&mut self, cx: &mut impl Context) {
        let Some(earliest) = self.deadlines.earliest() else { return };
        if self.timer_at.is_none_or(|at| earliest < at) {
            self.timer_at = Some(earliest);
            cx.set_timer_at(TIMER, earliest);
        }
    }
}
