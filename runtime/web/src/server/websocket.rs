//! WebSockets: the handshake, and messages both ways.

use crate::request::{Request, RequestId, ResponseForm};
use crate::response::Response;
use crate::server::forward::{Call, forward};
use crate::server::parser::{HttpEvent, Message, Step};
use crate::server::session::{Reading, Session};
use crate::server::{Ended, HttpServer};
use machine::{ConnId, Context, Input};
use wire::http::RequestHead;
use wire::websocket::{Incoming, Socket};

impl<R: Copy> HttpServer<R> {
    pub(crate) fn read_socket<'i>(
        &mut self,
        session: &mut Session,
        input: &mut Input<'i>,
        cx: &mut impl Context,
    ) -> Step<'i, R> {
        let Reading::Socket(socket) = &mut session.reading else { return Step::Again };
        let before = input.bytes();
        let mut rest = before;
        self.draft.clear();
        let heard = socket.take(&mut rest, &mut self.draft);
        input.consume(before.len() - rest.len());
        if before.len() > rest.len() {
            (session.beat, session.is_asked) = (cx.now(), false);
        }
        let conn = session.conn;
        if !self.draft.is_empty() {
            cx.write(conn, &self.draft);
        }
        match heard {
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

    /// Makes a WebSocket of a request for one; messages follow, and its id is that of the connection. False when the handshake is
    /// wrong, which is answered with 400.
    pub fn accept_socket(&mut self, ask: &Request<'_, R>, cx: &mut impl Context) -> bool {
        let Some(mut session) = self.sessions.take(ask.id.conn) else { return false };
        let is_asked = matches!(session.reading, Reading::Asked(id) if id == ask.id);
        let granted = is_asked.then(|| handshake(&ask.head)).flatten();
        match granted {
            Some(accept) => {
                let fields =
                    [("Upgrade", "websocket"), ("Connection", "Upgrade"), ("Sec-WebSocket-Accept", &accept)];
                session.reading = Reading::Socket(Box::new(Socket::server(self.config.limits.message_max)));
                (session.beat, session.is_asked) = (cx.now(), false);
                let id = RequestId { form: ResponseForm { keeps: true, ..ask.id.form }, ..ask.id };
                self.write_response(&mut session, id, Response::empty(101).with(&fields), cx);
            }
            None => {
                let id = ask.id.last();
                self.write_refusal(&mut session, id, 400, "this is no WebSocket handshake of version 13", cx);
            }
        }
        let is_granted = matches!(session.reading, Reading::Socket(_));
        self.settle(session, cx);
        is_granted
    }

    /// Sends a text by a WebSocket. False when there is none, or it takes nothing, which ends it.
    ///
    /// On another core than the one that accepted the connection, the text is forwarded and the result is always true.
    pub fn send_text(&mut self, conn: ConnId, text: &str, cx: &mut impl Context) -> bool {
        forward(conn, cx, || Call::SendText(text.to_owned()))
            || self.send(conn, cx, |socket, draft| socket.text(text, draft))
    }

    /// The same with bytes.
    pub fn send_binary(&mut self, conn: ConnId, bytes: &[u8], cx: &mut impl Context) -> bool {
        forward(conn, cx, || Call::SendBinary(bytes.to_vec()))
            || self.send(conn, cx, |socket, draft| socket.binary(bytes, draft))
    }

    fn send(
        &mut self,
        conn: ConnId,
        cx: &mut impl Context,
        say: impl FnOnce(&mut Socket, &mut Vec<u8>) -> bool,
    ) -> bool {
        let Some(mut session) = self.sessions.take(conn) else { return false };
        let Reading::Socket(socket) = &mut session.reading else {
            self.sessions.put_back(session);
            return false;
        };
        if cx.writable_bytes(conn) == 0 {
            // A message in between would be lost; a client that reconnects gets everything again.
            self.counts.missed += 1;
            cx.abort(conn);
            self.forget(session, cx);
            return false;
        }
        self.draft.clear();
        let said = say(socket, &mut self.draft);
        cx.write(conn, &self.draft);
        self.settle(session, cx);
        said
    }
}

/// The value of `Sec-WebSocket-Accept` (RFC 6455, section 4.2.1).
fn handshake(head: &RequestHead<'_>) -> Option<String> {
    let version = head.fields.get("sec-websocket-version")?;
    let key = core::str::from_utf8(head.fields.get("sec-websocket-key")?).ok()?;
    (version == b"13").then(|| wire::websocket::accept(key)).flatten()
}
