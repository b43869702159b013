//! The server: its connections, their deadlines and their end.

pub(crate) mod body;
pub(crate) mod forward;
pub(crate) mod live;
pub(crate) mod parser;
pub(crate) mod routing;
pub(crate) mod session;
pub(crate) mod sessions;
pub(crate) mod websocket;
pub(crate) mod writer;

use crate::config::HttpConfig;
use crate::request::{RequestId, ResponseForm};
use crate::route::Routes;
use crate::server::live::{Live, end_stream};
use crate::server::session::{DeadlineKind, Reading, Session};
use crate::server::sessions::Sessions;
use crate::tokens::{Guard, Tokens};
use machine::id::Key;
use machine::{ConnId, Context, DisconnectReason, Instant, Metrics, Ticket, TimerId, Timers};
use std::collections::VecDeque;
use wire::websocket::Reason;

/// The server's timer: [`HttpServer::on_timer`] takes no other.
pub const TIMER: TimerId = TimerId(u64::from_be_bytes(*b"web face"));

/// The server's ticket for metrics: [`HttpServer::on_metrics`] takes no other.
pub const TICKET: Ticket = Ticket(u64::from_be_bytes(*b"web face"));

/// Connections whose deadlines are looked at in one call; those left come with the next.
const DUE_MAX: usize = 256;

/// When the next live values are due, among the deadlines of connections: no key has all bits set.
pub(crate) const LIVE: TimerId = TimerId(u64::MAX);

/// One core's share of an HTTP server.
///
/// A service passes each event on to the method of the same name. One that has other connections, too, asks
/// [`owns`](Self::owns) whose a connection is.
///
/// Methods that write to a client work on every core of the process. A call on another core than the one that accepted the
/// connection is forwarded there, in order with the service's messages. Flow control ([`has_room`](Self::has_room),
/// [`pause`](Self::pause)) and [`ended`](Self::ended) work only on the accepting core.
#[derive(Debug)]
pub struct HttpServer<R: 'static> {
    pub(crate) config: HttpConfig,
    pub(crate) routes: Routes<R>,
    pub(crate) fallback: Option<R>,
    pub(crate) guard: Guard<R>,
    pub(crate) sessions: Sessions,
    pub(crate) live: Live,
    pub(crate) counts: Counts,
    pub(crate) is_draining: bool,
    pub(crate) ended: VecDeque<Ended>,
    /// Where responses are put together; its memory is used again.
    pub(crate) draft: Vec<u8>,
    pub(crate) date: writer::Date,
    deadlines: Timers,
    /// When the timer is due.
    timer_at: Option<Instant>,
    /// Whether this core has nothing left to do once the last connection has ended.
    is_shutting_down: bool,
}

/// Something that lasted longer than one request and has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// A WebSocket.
    Socket(ConnId),
    /// A body in parts that will never be whole. Its request may still be answered; nobody reads that.
    Parts(RequestId),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) accepted: u64,
    pub(crate) refused: u64,
    /// By the hundreds of their status, from 1xx.
    pub(crate) answers: [u64; 5],
    pub(crate) faults: u64,
    pub(crate) slow: u64,
    pub(crate) stalled: u64,
    pub(crate) missed: u64,
    /// Responses that were invalid, or given on another node.
    pub(crate) unsendable: u64,
}

impl<R: Copy> HttpServer<R> {
    /// With these routes, and the limits and pages that the configuration gives.
    ///
    /// # Panics
    /// When the configuration has more than 255 origins: a request's id has no room for more.
    #[must_use]
    pub fn new(config: HttpConfig, routes: impl Into<Vec<crate::Route<R>>>) -> Self {
        assert!(config.origins.len() < 256, "at most 255 other origins");
        Self {
            routes: Routes::new(routes.into(), config.slash),
            fallback: None,
            guard: Guard::default(),
            sessions: Sessions::default(),
            live: Live::default(),
            counts: Counts::default(),
            is_draining: false,
            ended: VecDeque::new(),
            draft: Vec::new(),
            date: writer::Date::default(),
            deadlines: Timers::new(),
            timer_at: None,
            is_shutting_down: false,
            config,
        }
    }

    /// The same with a route for requests that no other route, page or file answers.
    #[must_use]
    pub fn with_fallback(mut self, to: R) -> Self {
        self.fallback = Some(to);
        self
    }

    /// From now on a request needs one of these tokens, but for those routes that are open. Who shows none is refused before
    /// the body. Pages, `/metrics`, `/healthz` and `/live` stay open to everybody.
    pub fn guard(&mut self, tokens: Tokens, is_open: fn(R) -> bool) {
        (self.guard.tokens, self.guard.is_open) = (tokens, is_open);
    }

    /// From now on, as long as there are no tokens, other users of this machine are refused all routes but these: for a server
    /// that runs programs as its own user for whoever asks.
    pub fn refuse_other_users(&mut self, but_for: fn(R) -> bool) {
        self.guard.is_for_others = but_for;
    }

    /// Whether that connection is one of the server's.
    #[must_use]
    pub fn owns(&self, conn: ConnId) -> bool {
        self.sessions.get(conn).is_some()
    }

    /// How many connections there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// A connection was accepted. One too many is refused with 503.
    pub fn on_open(&mut self, conn: ConnId, cx: &mut impl Context) {
        let node = cx.forwarding_shard().map(|shard| shard.node).unwrap_or_default();
        let mut session = Box::new(Session::new(conn, node, cx.now(), &self.config.limits));
        let is_full = self.sessions.len() >= self.config.limits.connections_max;
        self.sessions.add(conn);
        self.counts.accepted += 1;
        if is_full || self.is_draining {
            self.counts.refused += 1;
            let id = session.reserve(ResponseForm::LAST);
            self.write_refusal(&mut session, id, 503, "there are too many connections", cx);
        }
        self.settle(session, cx);
    }

    /// The client will send nothing more. [`ended`](Self::ended) tells what ended with it.
    pub fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(mut session) = self.sessions.take(conn) else { return };
        match &session.reading {
            Reading::Socket(_) => cx.close(conn),
            Reading::Stream(_) => end_stream(&session, cx),
            Reading::Whole(..) | Reading::Parts(..) => {
                self.cut_short(&mut session, 400, "the connection ended within the body", cx);
                return self.settle(session, cx);
            }
            Reading::Head | Reading::Skip(_) | Reading::Asked(_) | Reading::Nothing => {
                session.is_closing = true;
                session.reading = Reading::Nothing;
                return self.settle(session, cx);
            }
        }
        self.forget(session, cx);
    }

    /// The client is gone. [`ended`](Self::ended) tells what ended with it.
    pub fn on_close(&mut self, conn: ConnId, _: DisconnectReason, cx: &mut impl Context) {
        if let Some(session) = self.sessions.take(conn) {
            self.forget(session, cx);
        }
    }

    /// There is room again on a connection. Whether it is one of the server's.
    pub fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) -> bool {
        let Some(session) = self.sessions.take(conn) else { return false };
        self.settle(session, cx);
        true
    }

    /// A timer is due. Whether it was the server's. [`ended`](Self::ended) tells what ended.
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
                self.due(session, cx);
            }
        }
        self.wake(cx);
        true
    }

    /// A WebSocket or a body in parts that has ended, one at a time: to be called after every event
    /// until there is none. A server without such routes never has one.
    pub fn ended(&mut self) -> Option<Ended> {
        self.ended.pop_front()
    }

    /// The program is to end: every request that came is still answered, and then this core is done. A service with more to
    /// finish calls [`drain`](Self::drain) instead.
    pub fn on_shutdown(&mut self, cx: &mut impl Context) {
        self.is_shutting_down = true;
        if self.is_empty() {
            cx.shutdown_complete();
        }
        self.drain(cx);
    }

    /// Accepts no more requests: connections end after the responses they wait for, streams and WebSockets at once. It is done
    /// when [`is_empty`](Self::is_empty).
    pub fn drain(&mut self, cx: &mut impl Context) {
        self.is_draining = true;
        for conn in self.sessions.conns() {
            let Some(mut session) = self.sessions.take(conn) else { continue };
            if let Reading::Socket(socket) = &mut session.reading {
                self.draft.clear();
                socket.close(Reason::Away, &mut self.draft);
                cx.write(conn, &self.draft);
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
                self.settle(session, cx);
            }
        }
    }

    /// Writes what the server counts.
    pub fn metrics(&self, into: &mut Metrics) {
        let counts = &self.counts;
        into.counter("web_accepted_total", "connections accepted by the HTTP server", counts.accepted);
        into.counter(
            "web_turned_away_total",
            "connections refused because there were too many, or at the end",
            counts.refused,
        );
        for (hundreds, count) in (1..).zip(counts.answers) {
            into.counter(format!("web_answers_total{{status=\"{hundreds}xx\"}}"), "answers by status", count);
        }
        into.counter("web_faults_total", "connections that broke the rules of HTTP", counts.faults);
        into.counter("web_slow_total", "heads and bodies that did not come in time", counts.slow);
        into.counter("web_stalled_total", "connections reset because they took nothing", counts.stalled);
        into.counter("web_missed_total", "events that slow listeners missed", counts.missed);
        into.gauge("web_connections", "connections of the HTTP server", self.sessions.len() as i64);
        into.gauge("web_listeners", "listeners to streams of events", self.live.listeners() as i64);
    }

    /// A deadline was due: the true one may be later, because deadlines are moved only when they are looked at.
    fn due(&mut self, mut session: Box<Session>, cx: &mut impl Context) {
        session.armed = None;
        let conn = session.conn;
        let reads = session.note_progress(cx.now(), cx.progress(conn));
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
                self.cut_short(&mut session, 408, "the request did not come in time", cx);
            }
            // The ping waits behind what the client still reads.
            Some((_, DeadlineKind::Beat)) if reads && session.is_asked => session.beat = cx.now(),
            Some((_, DeadlineKind::Beat)) if self.beat(&mut session, cx) => {}
            Some((_, DeadlineKind::Beat)) => {
                cx.abort(conn);
                return self.forget(session, cx);
            }
        }
        self.settle(session, cx);
    }

    /// A head or a body will not be whole.
    fn cut_short(&mut self, session: &mut Session, status: u16, sentence: &str, cx: &mut impl Context) {
        let id = match &session.reading {
            Reading::Whole(id, _) => *id,
            Reading::Parts(id, _) => {
                self.ended.push_back(Ended::Parts(*id));
                *id
            }
            Reading::Skip(_) => {
                // It was answered.
                session.reading = Reading::Nothing;
                session.is_closing = true;
                return;
            }
            Reading::Head
            | Reading::Asked(_)
            | Reading::Socket(_)
            | Reading::Stream(_)
            | Reading::Nothing => session.reserve(ResponseForm::LAST),
        };
        self.write_refusal(session, id.last(), status, sentence, cx);
    }

    /// A stream or a WebSocket was silent. Whether it goes on.
    fn beat(&mut self, session: &mut Session, cx: &mut impl Context) -> bool {
        session.beat = cx.now();
        let Reading::Socket(socket) = &mut session.reading else {
            return self.write_event(session, wire::sse::SILENCE, cx);
        };
        if !session.is_asked {
            self.draft.clear();
            socket.ping(&mut self.draft);
            cx.write(session.conn, &self.draft);
        }
        !core::mem::replace(&mut session.is_asked, true)
    }

    /// After anything happened to a connection: it ends, is read on, or waits until a deadline.
    pub(crate) fn settle(&mut self, mut session: Box<Session>, cx: &mut impl Context) {
        let conn = session.conn;
        if session.is_over() {
            cx.close(conn);
            return self.forget(session, cx);
        }
        match (cx.writable_bytes(conn), session.stalled) {
            (0, since) => session.stalled = since.or(Some(cx.now())),
            (_, _) => session.stalled = None,
        }
        if session.is_paused && session.may_read(&self.config.limits, cx) {
            session.is_paused = false;
            cx.resume(conn);
        }
        let wanted = session.deadline(&self.config.limits).map(|(at, _)| at);
        if let Some(at) = wanted
            && session.armed.is_none_or(|armed| at < armed)
        {
            session.armed = Some(at);
            self.deadlines.set(TimerId(conn.0.to_bits()), Some(at));
            self.wake(cx);
        }
        self.sessions.put_back(session);
    }

    /// A connection has ended.
    pub(crate) fn forget(&mut self, session: Box<Session>, cx: &mut impl Context) {
        if session.armed.is_some() {
            self.deadlines.set(TimerId(session.conn.0.to_bits()), None);
        }
        match &session.reading {
            Reading::Socket(_) => self.ended.push_back(Ended::Socket(session.conn)),
            Reading::Parts(id, _) => self.ended.push_back(Ended::Parts(*id)),
            Reading::Stream(topic) => self.live.leave(*topic, session.conn),
            Reading::Head | Reading::Whole(..) | Reading::Skip(_) | Reading::Asked(_) | Reading::Nothing => {}
        }
        self.sessions.forget(session);
        if self.is_shutting_down && self.is_empty() {
            cx.shutdown_complete();
        }
    }

    /// A deadline of the server's own.
    pub(crate) fn arm(&mut self, timer: TimerId, at: Instant, cx: &mut impl Context) {
        self.deadlines.set(timer, Some(at));
        self.wake(cx);
    }

    /// Sets the timer for the earliest deadline.
    fn wake(&mut self, cx: &mut impl Context) {
        let Some(earliest) = self.deadlines.earliest() else { return };
        if self.timer_at.is_none_or(|at| earliest < at) {
            self.timer_at = Some(earliest);
            cx.set_timer_at(TIMER, earliest);
        }
    }
}
