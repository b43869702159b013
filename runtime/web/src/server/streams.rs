//! Responses that the service produces over time, each for one client: streamed bodies, event streams and WebSockets. Unlike the rest of
//! the server, these methods work only on the core that accepted the connection.
//!
//! If the connection of any [`OpenStream`] ends, [`HttpServer::ended`] reports [`Ended::Socket`], possibly twice.

use crate::origin::is_of_another_site;
use crate::request::{Request, RequestId};
use crate::response::Response;
use crate::server::access::Denial;
use crate::server::live::{EVENT_HEADERS, end_stream};
use crate::server::parser::cross_origin;
use crate::server::session::{Reading, Session};
use crate::server::websocket::{BAD_HANDSHAKE, NO_UPGRADE, handshake};
use crate::server::writer::send_piece;
use crate::server::{Ended, HttpServer};
use machine::{Context, Piece};
use wire::http::{Framing, Method};
use wire::websocket::Reason;

/// The topic of an event stream that is not among the listeners of any topic. Its value has no effect.
const NO_TOPIC: u16 = u16::MAX - 1;

const DRAINING: Denial = (503, "the server is shutting down");

/// A response whose head has been written.
#[derive(Clone, Copy, Debug)]
pub struct OpenStream {
    id: RequestId,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Sized,
    Unsized,
    Events,
    Socket,
}

/// Records whether a request on an ordinary route may open a WebSocket. It is `None` if the request asked for no upgrade.
#[derive(Debug)]
pub struct Handshake(Option<Box<Result<String, Denial>>>);

impl Handshake {
    /// Returns the status and the message with which a WebSocket would be refused.
    #[must_use]
    pub fn denial(&self) -> Option<(u16, &'static str)> {
        self.0.as_deref().map_or(Some(NO_UPGRADE), |checked| checked.as_ref().err().copied())
    }
}

impl<R: Copy> HttpServer<R> {
    /// Applies the checks of a WebSocket route to a request, so that [`open_socket`](Self::open_socket) can answer it later.
    #[inline]
    pub fn handshake(&self, request: &Request<'_, R>, cx: &impl Context) -> Handshake {
        let head = &request.head;
        Handshake(head.upgrade.map(|_| {
            let foreign = is_of_another_site(head, &self.config.origins).then(|| (403, cross_origin()));
            Box::new(match foreign.or_else(|| self.upgrade_refusal(head, request.id.conn, cx)) {
                Some(denial) => Err(denial),
                None => handshake(head).filter(|_| head.method == Method::Get).ok_or(BAD_HANDSHAKE),
            })
        }))
    }

    /// Starts a streamed body. If `length` is given, exactly that many bytes must follow. Returns `None` if the response is already
    /// complete, as for HEAD, or if the connection has ended.
    pub fn open_body(
        &mut self,
        id: RequestId,
        response: Response<'_>,
        length: Option<u64>,
        cx: &mut impl Context,
    ) -> Option<OpenStream> {
        self.open(id, response, cx, |server, session, response, cx| {
            if matches!(response.status, 100..200 | 204 | 304) {
                server.write_response(session, id, response, cx);
                return None;
            }
            let unsized_framing = if id.form.is_http10 { Framing::UntilClose } else { Framing::Chunked };
            let framing = length.map_or(unsized_framing, Framing::Length);
            server.encode_head(cx.clocks(), id, &response, framing);
            server.send_buffer(session, id, cx);
            session.is_closing |= framing == Framing::UntilClose;
            if id.form.head_only {
                server.complete_response(session, id, cx);
                return None;
            }
            Some(if length.is_some() { Kind::Sized } else { Kind::Unsized })
        })
    }

    /// Like [`open_body`](Self::open_body), for an event stream with heartbeats.
    pub fn open_events(
        &mut self,
        id: RequestId,
        response: Response<'_>,
        cx: &mut impl Context,
    ) -> Option<OpenStream> {
        self.open(id, response, cx, |server, session, response, cx| {
            if server.is_draining {
                server.write_refusal(session, id, DRAINING.0, DRAINING.1, cx);
                return None;
            }
            if id.form.head_only || matches!(response.status, 100..200 | 204 | 304) {
                server.write_response(session, id, response, cx);
                return None;
            }
            if let Reading::Parts(upload, _) = session.reading {
                server.ended.push_back(Ended::Parts(upload));
                session.is_body_paused = false;
            }
            let fields = [response.fields, &EVENT_HEADERS].concat();
            server.write_events_head(session, id, &response.with(&fields), NO_TOPIC, cx);
            Some(Kind::Events)
        })
    }

    /// Accepts a WebSocket with the additional headers of `response`, or refuses the request and returns `None`.
    pub fn open_socket(
        &mut self,
        id: RequestId,
        handshake: Handshake,
        response: Response<'_>,
        cx: &mut impl Context,
    ) -> Option<OpenStream> {
        self.open(id, response, cx, |server, session, response, cx| {
            let is_alone = matches!(session.reading, Reading::Head)
                && !session.reader.has_begun()
                && session.replies.len() == 1;
            let (status, message) = match handshake.0.map_or(Err(NO_UPGRADE), |checked| *checked) {
                Err(denial) => denial,
                Ok(_) if server.is_draining => DRAINING,
                Ok(_) if !is_alone => BAD_HANDSHAKE,
                Ok(accept) => {
                    server.switch_to_socket(session, id, &accept, response.fields, cx);
                    return Some(Kind::Socket);
                }
            };
            server.write_refusal(session, id, status, message, cx);
            None
        })
    }

    fn open<C: Context>(
        &mut self,
        id: RequestId,
        response: Response<'_>,
        cx: &mut C,
        write_head: impl FnOnce(&mut Self, &mut Session, Response<'_>, &mut C) -> Option<Kind>,
    ) -> Option<OpenStream> {
        if response.check().is_err() {
            self.respond(id, response, cx);
            return None;
        }
        let mut session = self.sessions.take(id.conn)?;
        let kind = write_head(self, &mut session, response, cx);
        if kind.is_some() {
            session.streams += 1;
            session.heartbeat_at = cx.now();
        }
        self.finish_event(session, cx);
        kind.map(|kind| OpenStream { id, kind })
    }

    /// Returns whether the stream can take more output now.
    #[must_use]
    pub fn can_write_stream(&self, stream: OpenStream, cx: &impl Context) -> bool {
        match stream.kind {
            Kind::Socket => self.has_room(stream.id.conn, cx),
            Kind::Sized | Kind::Unsized | Kind::Events => self.can_stream(stream.id, cx),
        }
    }

    /// Writes a part of a body, encoded events, or a binary WebSocket message.
    pub fn write_stream(&mut self, OpenStream { id, kind }: OpenStream, bytes: &[u8], cx: &mut impl Context) {
        if kind == Kind::Socket {
            self.send_binary(id.conn, bytes, cx);
        } else if let Some(mut session) = self.sessions.take(id.conn) {
            match kind {
                Kind::Sized => send_piece(&mut session, id, Piece::Bytes(bytes), cx),
                Kind::Unsized | Kind::Events | Kind::Socket => {
                    self.write_body_part(&mut session, id, bytes, cx)
                }
            }
            session.heartbeat_at = cx.now();
            self.finish_event(session, cx);
        }
    }

    /// Ends a stream. If it is not complete, the client can tell: a body lacks its end, and a WebSocket closes with code 1011.
    pub fn close_stream(
        &mut self,
        OpenStream { id, kind }: OpenStream,
        is_complete: bool,
        cx: &mut impl Context,
    ) {
        let Some(mut session) = self.sessions.take(id.conn) else { return };
        session.streams -= 1;
        match (kind, is_complete) {
            (Kind::Sized | Kind::Unsized, true) => {
                if kind == Kind::Unsized && !id.form.is_http10 {
                    send_piece(&mut session, id, Piece::Bytes(wire::http::chunk::LAST), cx);
                }
                self.complete_response(&mut session, id, cx);
                return self.finish_event(session, cx);
            }
            (Kind::Events, true) => end_stream(&session, cx),
            // Without chunks, an orderly close would look like the end of the body.
            (Kind::Unsized, false) if id.form.is_http10 => cx.abort(id.conn),
            (Kind::Sized | Kind::Unsized | Kind::Events, false) => cx.close(id.conn),
            (Kind::Socket, _) => {
                if let Reading::Socket(socket) = &mut session.reading {
                    self.buffer.clear();
                    socket
                        .close(if is_complete { Reason::Normal } else { Reason::Trouble }, &mut self.buffer);
                    cx.write(id.conn, &self.buffer);
                }
                cx.close(id.conn);
            }
        }
        self.forget(session, cx);
    }
}
