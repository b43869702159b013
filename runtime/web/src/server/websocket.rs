//! WebSockets: the handshake, and sending and receiving messages.

use crate::origin::is_of_plain_page;
use crate::request::{Request, RequestId, ResponseForm};
use crate::response::Response;
use crate::server::access::Denial;
use crate::server::forward::{Call, forward};
use crate::server::parser::{HttpEvent, Message, Step, cross_origin, pause};
use crate::server::session::{Reading, Session};
use crate::server::{Ended, HttpServer};
use machine::{ConnId, Context, Input};
use wire::http::{Framing, RequestHead};
use wire::websocket::{Incoming, Socket};

pub(crate) const NO_UPGRADE: Denial = (426, "this path requires a WebSocket upgrade");
pub(crate) const BAD_HANDSHAKE: Denial = (400, "this is not a valid WebSocket version 13 handshake");

impl<R: Copy> HttpServer<R> {
    /// Returns why a request from this site cannot open a WebSocket.
    pub(crate) fn upgrade_refusal(
        &self,
        head: &RequestHead<'_>,
        conn: ConnId,
        cx: &impl Context,
    ) -> Option<Denial> {
        if cx.is_tls(conn) && is_of_plain_page(head, &self.config.origins) {
            Some((403, cross_origin()))
        } else if !head.upgrade.is_some_and(|upgrade| wire::http::has_token(upgrade, "websocket")) {
            Some(NO_UPGRADE)
        } else {
            (head.framing != Framing::None).then_some((400, "a WebSocket handshake must not have a body"))
        }
    }

    /// Writes status 101 with additional headers, and starts reading messages.
    pub(crate) fn switch_to_socket(
        &mut self,
        session: &mut Session,
        id: RequestId,
        accept: &str,
        more: &[(&str, &str)],
        cx: &mut impl Context,
    ) {
        let fields = [("Upgrade", "websocket"), ("Connection", "Upgrade"), ("Sec-WebSocket-Accept", accept)];
        session.reading = Reading::Socket(Box::new(Socket::server(self.config.limits.message_max)));
        (session.heartbeat_at, session.awaits_pong) = (cx.now(), false);
        let id = RequestId { form: ResponseForm { keep_alive: true, ..id.form }, ..id };
        self.write_response(session, id, Response::empty(101).with(&[&fields, more].concat()), cx);
    }

    pub(crate) fn read_socket<'i>(
        &mut self,
        session: &mut Session,
        input: &mut Input<'i>,
        cx: &mut impl Context,
    ) -> Step<'i, R> {
        // The socket may have buffered complete messages. Pause only if input remains, because only that input causes another event.
        if session.is_body_paused && !input.bytes().is_empty() {
            return pause(session, cx);
        }
        let Reading::Socket(socket) = &mut session.reading else { return Step::Again };
        let before = input.bytes();
        let mut rest = before;
        self.buffer.clear();
        let incoming = socket.take(&mut rest, &mut self.buffer);
        input.consume(before.len() - rest.len());
        if before.len() > rest.len() {
            (session.heartbeat_at, session.awaits_pong) = (cx.now(), false);
        }
        session.message_bytes = match incoming {
            None | Some(Incoming::Pong) => {
                (session.message_bytes + before.len() - rest.len()).min(self.config.limits.message_max)
            }
            Some(Incoming::Text(_) | Incoming::Binary(_) | Incoming::Closed) => 0,
        };
        let conn = session.conn;
        if !self.buffer.is_empty() {
            cx.write(conn, &self.buffer);
        }
        match incoming {
            None => Step::Wait,
            Some(Incoming::Pong) => Step::Again,
            Some(Incoming::Text(text)) => Step::Event(HttpEvent::Message(conn, Message::Text(text))),
            Some(Incoming::Binary(data)) => Step::Event(HttpEvent::Message(conn, Message::Binary(data))),
            Some(Incoming::Closed) => {
                self.ended.push_back(Ended::Socket(conn));
                session.reading = Reading::Nothing;
                session.is_closing = true;
                Step::Again
            }
        }
    }

    /// Accepts a WebSocket upgrade. The socket is identified by the request's connection id. If the handshake is
    /// invalid, responds with status 400 and returns false.
    pub fn accept_socket(&mut self, request: &Request<'_, R>, cx: &mut impl Context) -> bool {
        let Some(mut session) = self.sessions.take(request.id.conn) else { return false };
        let is_pending = matches!(session.reading, Reading::Upgrading(id) if id == request.id);
        let granted = is_pending.then(|| handshake(&request.head)).flatten();
        match granted {
            Some(accept) => self.switch_to_socket(&mut session, request.id, &accept, &[], cx),
            None => self.write_refusal(&mut session, request.id.last(), BAD_HANDSHAKE.0, BAD_HANDSHAKE.1, cx),
        }
        let is_granted = matches!(session.reading, Reading::Socket(_));
        self.finish_event(session, cx);
        is_granted
    }

    /// Sends a text message on a WebSocket. Returns false if there is no such socket. If the socket's output buffer is
    /// full, resets the connection and returns false.
    ///
    /// On a core that did not accept the connection, the message is forwarded and the result is always true.
    pub fn send_text(&mut self, conn: ConnId, text: &str, cx: &mut impl Context) -> bool {
        forward(conn, cx, || Call::SendText(text.to_owned()))
            || self.send(conn, cx, |socket, buffer| socket.text(text, buffer))
    }

    /// Sends a binary message, like [`send_text`](Self::send_text).
    pub fn send_binary(&mut self, conn: ConnId, bytes: &[u8], cx: &mut impl Context) -> bool {
        forward(conn, cx, || Call::SendBinary(bytes.to_vec()))
            || self.send(conn, cx, |socket, buffer| socket.binary(bytes, buffer))
    }

    fn send(
        &mut self,
        conn: ConnId,
        cx: &mut impl Context,
        encode: impl FnOnce(&mut Socket, &mut Vec<u8>) -> bool,
    ) -> bool {
        let Some(mut session) = self.sessions.take(conn) else { return false };
        let Reading::Socket(socket) = &mut session.reading else {
            self.sessions.put_back(session);
            return false;
        };
        if cx.writable_bytes(conn) == 0 {
            // Dropping one message would leave an undetected gap. A reset makes the client reconnect and resynchronize.
            self.counts.missed += 1;
            cx.abort(conn);
            self.forget(session, cx);
            return false;
        }
        self.buffer.clear();
        let is_sent = encode(socket, &mut self.buffer);
        cx.write(conn, &self.buffer);
        self.finish_event(session, cx);
        is_sent
    }
}

/// Validates a handshake and returns the value of `Sec-WebSocket-Accept` (RFC 6455, section 4.2.1).
pub(crate) fn handshake(head: &RequestHead<'_>) -> Option<String> {
    let version = head.fields.get("sec-websocket-version")?;
    let key = core::str::from_utf8(head.fields.get("sec-websocket-key")?).ok()?;
    (version == b"13").then(|| wire::websocket::accept(key)).flatten()
}
