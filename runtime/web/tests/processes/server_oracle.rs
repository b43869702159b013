//! Feeds arbitrary bytes in arbitrary pieces to the HTTP server. The server must not panic, must respond in request order, and must keep no
//! state for a closed connection.

use machine::id::Key;
use machine::{ConnId, DisconnectReason, Input, Instant};
use sim::recording_context::RecordingContext;
use web::{BodyRule, HttpConfig, HttpEvent, HttpServer, Message, Method, RequestId, Response, Route};

const CONN: ConnId = ConnId(Key { index: 0, generation: 1 });
const ROOM: usize = 256 * 1024;
/// The maximum number of deferred requests. When there are more, the test answers the second oldest request.
const LATER_MAX: usize = 3;

#[derive(Clone, Copy)]
enum To {
    Whole,
    Parts,
    Events,
    Socket,
}

struct Session {
    server: HttpServer<To>,
    cx: RecordingContext<()>,
    left: Vec<u8>,
    asked: u64,
    /// Requests to be answered later, each with its sequence number on the connection.
    later: Vec<(RequestId, u64)>,
    /// The request whose body is being streamed.
    parts: Option<(RequestId, u64)>,
}

impl Session {
    fn new() -> Self {
        let routes = [
            Route::get("/", To::Whole),
            Route::post("/", To::Whole).body(BodyRule::Whole(100)),
            Route::new(Method::Put, "/{id}", To::Parts).body(BodyRule::Parts(1000)),
            Route::get("/events", To::Events),
            Route::socket("/ws", To::Socket),
        ];
        let limits = web::Limits { places_max: 6, message_max: 200, ..web::Limits::default() };
        let host_names = vec!["x".into()];
        let config = HttpConfig { limits, host_names, ..HttpConfig::default() };
        let mut session = Self {
            server: HttpServer::new(config, routes),
            cx: RecordingContext::with_connection(CONN, ROOM),
            left: Vec::new(),
            asked: 0,
            later: Vec::new(),
            parts: None,
        };
        session.server.on_open(CONN, &mut session.cx);
        session
    }

    fn answer(&mut self, (id, number): (RequestId, u64)) {
        let text = format!("<ask {number}>");
        self.server.respond(id, Response::text(200, &text), &mut self.cx);
    }

    fn receive(&mut self, bytes: &[u8]) {
        self.left.extend_from_slice(bytes);
        let left = std::mem::take(&mut self.left);
        let mut input = Input::lent(&left, Instant::ZERO, None);
        while let Some(event) = self.server.on_bytes(CONN, &mut input, &mut self.cx) {
            match event {
                HttpEvent::Request(request) => {
                    let number = self.asked;
                    self.asked += 1;
                    match request.to {
                        To::Whole if request.body.len() % 3 == 1 || number % 3 == 1 => {
                            self.later.push((request.id, number))
                        }
                        To::Whole => self.answer((request.id, number)),
                        To::Parts => self.parts = Some((request.id, number)),
                        To::Events => self.server.begin_events(request.id, 1, &mut self.cx),
                        To::Socket => drop(self.server.accept_socket(&request, &mut self.cx)),
                    }
                }
                HttpEvent::BodyPart(id, bytes) => {
                    assert_eq!(
                        self.parts.map(|(known, _)| known),
                        Some(id),
                        "a body part arrived for the wrong request"
                    );
                    assert!(!bytes.is_empty());
                }
                HttpEvent::BodyEnd(id) => {
                    let (known, number) =
                        self.parts.take().expect("BodyEnd arrived while no body was being streamed");
                    assert_eq!(known, id);
                    self.answer((id, number));
                }
                HttpEvent::Message(conn, Message::Text(text)) => {
                    self.server.send_text(conn, &text, &mut self.cx);
                }
                HttpEvent::Message(conn, Message::Binary(data)) => {
                    self.server.send_binary(conn, &data, &mut self.cx);
                }
            }
            if self.later.len() > LATER_MAX {
                // Answer out of order. The server must hold this response back until it has sent the response to the oldest request.
                let chosen = self.later.remove(1);
                self.answer(chosen);
            }
        }
        let (used, _) = input.outcome();
        self.left = left[used..].to_vec();
        self.server.publish(1, "", "event", &mut self.cx);
    }

    /// Answers the deferred requests, and processes the input that was held back in the meantime.
    fn answer_deferred(&mut self) {
        while !self.later.is_empty() {
            let last = self.later.len() - 1;
            let chosen = self.later.remove(last);
            self.answer(chosen);
            if !self.cx.paused.contains(&CONN) {
                self.receive(b"");
            }
        }
    }

    fn check(mut self) {
        self.answer_deferred();
        let written = String::from_utf8_lossy(self.cx.written(CONN));
        let numbers: Vec<u64> =
            written.split("<ask ").skip(1).filter_map(|rest| rest.split('>').next()?.parse().ok()).collect();
        assert!(
            numbers.is_sorted_by(|one, next| one < next),
            "responses are out of request order: {numbers:?}"
        );
        self.server.on_close(CONN, DisconnectReason::Reset, &mut self.cx);
        assert!(
            self.server.is_empty() && !self.server.has_listeners(1),
            "the server kept state for a closed connection"
        );
    }
}

/// Checks one input of the fuzz target `http_server`.
pub(crate) fn check(bytes: &[u8]) {
    let mut whole = Session::new();
    whole.receive(bytes);
    whole.check();
    // Derive the split points from the HTTP bytes instead of reading them from extra bytes at the start of the fuzz input, so that the
    // files in the corpus remain plain HTTP.
    let mut session = Session::new();
    let mut rest = bytes;
    while let Some(first) = rest.first() {
        let (piece, behind) = rest.split_at(usize::from(first % 23 + 1).min(rest.len()));
        session.receive(piece);
        rest = behind;
    }
    let half = session.cx.ended(CONN).is_none() && bytes.len() % 2 == 1;
    if half {
        session.server.on_read_closed(CONN, &mut session.cx);
    }
    session.check();
}
