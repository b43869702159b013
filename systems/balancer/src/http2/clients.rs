//! Accepts HTTP/2 requests from clients, and sends the responses. In this file, the *service* is the balancer behind the HTTP/2 layer,
//! which speaks only HTTP/1.1. A *session* is an HTTP/2 connection.

use super::heads::{self, Malformed};
use super::incoming::Incoming;
use super::limits::{
    CLIENT_WINDOW, DISCARD_TIMEOUT, INTERIM_MAX, LINGER, REUSED_HEAD_MAX, REUSED_STREAMS_MAX, STREAMS_MAX,
    stream_window,
};
use super::multiplexer::Multiplexer;
use super::outgoing::OutgoingBody;
use super::path_escaper::PathEscaper;
use super::session::{Accepted, Peer, Session};
use super::stream::{Role, State, Stream};
use super::task::Task;
use crate::config::response_limits;
use h2::Reason;
use http::Method;
use machine::{BufferPressure, ConnId, Context, DisconnectReason, Instant, Opened, TimerId};
use wire::Outcome;
use wire::http::{Asked, Framing, ResponseReader};

impl Multiplexer {
    pub(super) fn accept_client(&mut self, conn: ConnId, opened: Opened, now: Instant) {
        let streams_max = self.streams_allowed();
        let window = stream_window(CLIENT_WINDOW, self.pressure);
        let peer = Peer::client(opened, &self.options.limits, streams_max, window, &self.transport);
        let mut session =
            Session::new(Task::new(conn, &self.ready), peer, now, now + self.options.timeouts.head);
        session.escaper = Some(PathEscaper::new());
        session.streams_max = streams_max;
        session.window = window;
        session.is_draining = self.is_shutting_down;
        session.linger = self.first_request_wait();
        self.sessions.insert(conn, session);
        self.counters.clients += 1;
    }

    /// Assigns a request to a stream, which is the virtual HTTP/1.1 connection that the service sees. An idle stream of the
    /// session `conn` is reused if there is one. Otherwise a new stream is created.
    pub(super) fn accept_request(&mut self, conn: ConnId, (request, mut responder): Accepted) {
        let streams_allowed = self.streams_allowed();
        let Some(session) = self.sessions.get_mut(conn) else { return };
        let active = session.streams.len() - session.idle.len();
        if session.streams_max < STREAMS_MAX {
            // The session began under pressure, and `h2` cannot raise its limit. Once the pressure has ended, a client that
            // needs more streams is sent to a new connection.
            session.is_draining |= self.pressure == BufferPressure::Low && active + 1 >= session.streams_max;
        } else if streams_allowed < STREAMS_MAX && active >= streams_allowed {
            self.counters.refusals += 1;
            return responder.send_reset(Reason::REFUSED_STREAM);
        }
        let Peer::Client(_, opened) = &session.peer else { return };
        self.counters.requests += 1;
        session.linger = LINGER;
        session.first_request_at.get_or_insert(session.received_at);
        let idle = std::iter::from_fn(|| session.idle.pop()).find(|id| self.streams.get_open(*id).is_some());
        let id = idle.unwrap_or_else(|| {
            let id = self.streams.insert(conn, Role::Client(None), Some(opened.clone()), &self.ready);
            session.streams.push(id);
            id
        });
        let Some(stream) = self.streams.get_mut(id) else { return };
        let (head, body) = request.into_parts();
        let body = (!body.is_end_stream()).then_some(body);
        match heads::write_request(&mut stream.incoming.buffer, &head, body.is_some()) {
            Ok(framing) => stream.incoming.begin(framing, body),
            // The stream's next poll detects the reset, and discards the partial head.
            Err(Malformed) => responder.send_reset(Reason::PROTOCOL_ERROR),
        }
        stream.asked = if head.method == Method::HEAD { Asked::Head } else { Asked::Plain };
        stream.interim_count = 0;
        stream.head_bytes = stream.incoming.buffer.len();
        stream.role = Role::Client(Some(responder));
        stream.task.wake();
    }

    pub(super) fn poll_client_stream(
        &mut self,
        id: ConnId,
        cx: &mut impl Context,
    ) -> Result<(), DisconnectReason> {
        let has_room = self.streams.len() <= REUSED_STREAMS_MAX;
        let stream = self.streams.get_mut(id).ok_or(DisconnectReason::Closed)?;
        let conn = stream.session;
        let Some(session) = self.sessions.get_mut(conn) else { return Err(stream.reset(Reason::CANCEL)) };
        let is_open = stream.state == State::Open;
        if matches!(stream.role, Role::Client(None)) {
            return if is_open { Ok(()) } else { Err(DisconnectReason::Closed) };
        }
        if stream.state == State::Discarding {
            return stream
                .incoming
                .discard(&mut stream.task.context())
                .then_some(())
                .ok_or(DisconnectReason::Closed);
        }
        if stream.is_reset() || stream.incoming.receive(&mut stream.task.context()).is_err() {
            self.counters.resets += 1;
            session.count_reset(cx.now());
            return Err(stream.reset(Reason::PROTOCOL_ERROR));
        }
        if stream.state == State::Aborted || stream.send_response().is_err() {
            return Err(stream.reset(Reason::INTERNAL_ERROR));
        }
        if !stream.outgoing.is_flushed() {
            return Ok(());
        }
        if !stream.outgoing.body.as_ref().is_some_and(OutgoingBody::is_done) {
            return if is_open { Ok(()) } else { Err(stream.reset(Reason::INTERNAL_ERROR)) };
        }
        session.flood_guard.count_completion();
        if !is_open && stream.incoming.discard(&mut stream.task.context()) {
            stream.state = State::Discarding;
            cx.set_timer(TimerId(id.to_bits()), DISCARD_TIMEOUT);
            return Ok(());
        }
        if !is_open || !stream.incoming.is_consumed() || !has_room || stream.head_bytes > REUSED_HEAD_MAX {
            return Err(DisconnectReason::Closed);
        }
        stream.role = Role::Client(None);
        stream.outgoing.body = None;
        session.idle.push(id);
        session.used_at = cx.now();
        self.set_session_timer(conn, cx);
        Ok(())
    }
}

impl Stream {
    /// Returns whether the client's request was reset. If not, a later reset wakes the stream.
    fn is_reset(&mut self) -> bool {
        let task = &mut self.task.context();
        match (&mut self.outgoing.body, &mut self.role) {
            (Some(body), _) => body.sender.poll_reset(task).is_ready(),
            (None, Role::Client(Some(responder))) => responder.poll_reset(task).is_ready(),
            (None, _) => false,
        }
    }

    /// Resets the client's request unless it was already reset, and discards the part that the service has not read.
    fn reset(&mut self, reason: Reason) -> DisconnectReason {
        if let Role::Client(Some(responder)) = &mut self.role {
            responder.send_reset(reason);
        }
        self.incoming = Incoming::default();
        DisconnectReason::Reset
    }

    /// Takes the response bytes that the service has written so far, and passes them to `h2`.
    fn send_response(&mut self) -> Result<(), Malformed> {
        let Role::Client(Some(responder)) = &mut self.role else { return Ok(()) };
        let outgoing = &mut self.outgoing;
        while outgoing.body.is_none() && !outgoing.buffer.is_empty() {
            let (response, framing, used) =
                match ResponseReader::new(response_limits()).next(&outgoing.buffer, self.asked) {
                    Outcome::Done { value: head, used } => (heads::to_response(&head)?, head.framing, used),
                    Outcome::Partial { need: _ } => return Ok(()),
                    Outcome::Fault(_) => return Err(Malformed),
                };
            if !response.status().is_informational() {
                let sender = responder.send_response(response, framing == Framing::None)?;
                outgoing.body = Some(OutgoingBody::new(sender, framing));
                return outgoing.send_body(used);
            }
            if self.interim_count < INTERIM_MAX {
                self.interim_count += 1;
                responder.send_informational(response)?;
            }
            outgoing.buffer.drain(..used);
        }
        outgoing.send_body(0)
    }
}
