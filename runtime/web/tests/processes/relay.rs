//! A service that receives requests on one core and answers them on the next core. In the request path `/{how}/{tag}`, `how` selects the
//! kind of response, and `tag` is a text to put into the response.

use machine::{
    Archived, ConnId, Context, CoreId, DisconnectReason, Input, NodeId, Opened, Peer, Service, TimerId,
};
use std::net::SocketAddr;
use web::{HttpConfig, HttpEvent, HttpServer, Message as SocketMessage, RequestId, Response, Route};

#[derive(rkyv::Archive, rkyv::Serialize)]
pub(crate) enum Message {
    /// Answer this request with the kind of response that `how` selects.
    Answer {
        conn: u64,
        ticket: u64,
        how: String,
        tag: String,
    },
    /// Write the last part of a response that the sender has begun.
    Finish(RequestId),
    /// Send this text back through a WebSocket.
    Echo {
        conn: u64,
        text: String,
    },
    Quit,
}

#[derive(Clone, Copy)]
enum To {
    Answer,
    Socket,
}

pub(crate) struct Relay(HttpServer<To>);

impl Relay {
    fn answer(
        &mut self,
        id: RequestId,
        (how, tag): (&str, &str),
        from: Peer,
        cx: &mut impl Context<Message = Message>,
    ) {
        let server = &mut self.0;
        let text = Response::text(200, tag);
        match how {
            "respond" | "node" => server.respond(id, text.with(&[("X-Tag", tag)]), cx),
            "json" => server.respond_json(id, 200, &tag, cx),
            "refuse" => server.refuse(id, 409, tag, cx),
            "parts" => {
                server.begin_response(id, Response::empty(200).with(&[("X-Tag", tag)]), cx);
                server.write_part(id, tag.as_bytes(), cx);
                server.end_response(id, cx);
            }
            "shared" => {
                server.begin_response(id, Response::empty(200), cx);
                server.write_part(id, tag.as_bytes(), cx);
                cx.send(from, Message::Finish(id));
                server.end_response(id, cx);
            }
            "events" => {
                server.begin_events(id, 1, cx);
                server.send_event(id, "", tag, cx);
            }
            "name" => server.respond(id, text.with(&[(tag, "1")]), cx),
            "media" => server.respond(id, Response::new(200, tag, b""), cx),
            "status" => server.respond(id, Response::empty(tag.parse().expect("a number")), cx),
            "quit" => cx.send_to_all_cores(Message::Quit),
            _ => unreachable!("{how}"),
        }
    }
}

impl Service for Relay {
    type Config = SocketAddr;
    type Message = Message;

    fn start(listen: &SocketAddr, cx: &mut impl Context<Message = Message>) -> Self {
        cx.listen(*listen);
        let routes = [Route::get("/{how}/{tag}", To::Answer), Route::socket("/socket", To::Socket)];
        Self(HttpServer::new(HttpConfig::default(), routes))
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        let next = CoreId((cx.core().0 + 1) % cx.shard().cores);
        while let Some(event) = self.0.on_bytes(conn, input, cx) {
            match event {
                HttpEvent::Request(request) if matches!(request.to, To::Socket) => {
                    self.0.accept_socket(&request, cx);
                }
                HttpEvent::Request(request) => {
                    let (conn, ticket) = request.id.to_bits();
                    let [how, tag] = ["how", "tag"].map(|name| request.parameters.get(name).into_owned());
                    let to = if how == "node" { Peer::Node(NodeId(1), cx.core()) } else { Peer::Core(next) };
                    cx.send(to, Message::Answer { conn, ticket, how, tag });
                }
                HttpEvent::Message(conn, SocketMessage::Text(text)) => {
                    cx.send_to_core(next, Message::Echo { conn: conn.to_bits(), text: text.to_string() });
                }
                HttpEvent::Message(..) | HttpEvent::BodyPart(..) | HttpEvent::BodyEnd(_) => unreachable!(),
            }
        }
    }

    fn on_message(
        &mut self,
        from: Peer,
        message: &Archived<Message>,
        cx: &mut impl Context<Message = Message>,
    ) {
        match message {
            ArchivedMessage::Answer { conn, ticket, how, tag } => {
                self.answer(
                    RequestId::from_bits((conn.to_native(), ticket.to_native())),
                    (how, tag),
                    from,
                    cx,
                );
            }
            ArchivedMessage::Finish(id) => {
                self.0.write_part(id.to_native(), b"last", cx);
            }
            ArchivedMessage::Echo { conn, text } => {
                let conn = ConnId::from_bits(conn.to_native());
                // This core does not own the connection, so these bytes must reach nobody.
                cx.write(conn, b"<stray>");
                assert!(self.0.send_text(conn, text, cx) && self.0.send_binary(conn, text.as_bytes(), cx));
            }
            ArchivedMessage::Quit => cx.shutdown_complete(),
        }
    }

    fn on_open(&mut self, conn: ConnId, _: Opened, cx: &mut impl Context<Message = Message>) {
        self.0.on_open(conn, cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = Message>) {
        self.0.on_close(conn, reason, cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        self.0.on_read_closed(conn, cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = Message>) {
        self.0.on_timer(timer, cx);
    }
}
