//! Checks invariants that must hold no matter how the input is split or how clients behave: requests are delivered
//! complete and in order, buffers stay bounded, and ended connections leave no state.

use machine::id::Key;
use machine::{ConnId, DisconnectReason, Input, Instant, Metrics, Seed};
use sim::recording_context::{Ended, RecordingContext};
use web::{BodyRule, HttpConfig, HttpEvent, HttpServer, Method, RequestId, Response, Route};

const CONN: ConnId = ConnId(Key { index: 0, generation: 1 });
/// The output buffer size at which the test context applies back-pressure.
const ROOM: usize = 256 * 1024;

#[derive(Clone, Copy)]
enum To {
    Echo,
    Parts,
    Later,
    Events,
}

pub(crate) const TRIALS: &[(&str, fn())] = &[
    ("bounds::responses_do_not_depend_on_input_splits", responses_do_not_depend_on_input_splits),
    ("bounds::responses_keep_request_order", responses_keep_the_order_of_requests),
    ("bounds::slow_listener_is_disconnected", slow_listener_is_disconnected),
    ("bounds::stalled_client_is_reset", stalled_client_is_paused_and_reset),
    ("bounds::metrics_are_fresh", metrics_are_collected_after_their_request),
    ("bounds::excess_connection_is_refused", one_connection_too_many_is_refused),
    ("bounds::paused_body_resumes_with_one_place", paused_body_resumes_with_one_place),
    ("bounds::a_drained_server_is_empty", a_drained_server_is_empty),
];

fn server() -> HttpServer<To> {
    let routes = [
        Route::post("/echo", To::Echo),
        Route::new(Method::Put, "/parts", To::Parts).body(BodyRule::Parts(1 << 20)),
        Route::get("/later", To::Later),
        Route::get("/events", To::Events),
    ];
    HttpServer::new(HttpConfig { host_names: vec!["x".into()], ..HttpConfig::default() }, routes)
}

/// A server with one connection.
struct Fixture {
    server: HttpServer<To>,
    cx: RecordingContext<()>,
    unread: Vec<u8>,
    later: Vec<RequestId>,
    parts: Vec<u8>,
}

impl Fixture {
    fn new() -> Self {
        let mut fixture = Self {
            server: server(),
            cx: RecordingContext::with_connection(CONN, ROOM),
            unread: Vec::new(),
            later: Vec::new(),
            parts: Vec::new(),
        };
        fixture.server.on_open(CONN, &mut fixture.cx);
        fixture
    }

    fn receive(&mut self, bytes: &[u8]) {
        self.unread.extend_from_slice(bytes);
        let unread = std::mem::take(&mut self.unread);
        let mut input = Input::lent(&unread, Instant::ZERO, None);
        while let Some(event) = self.server.on_bytes(CONN, &mut input, &mut self.cx) {
            match event {
                HttpEvent::Request(request) => match request.to {
                    To::Echo => {
                        let answer = Response::new(200, web::TEXT, &request.body);
                        self.server.respond(request.id, answer, &mut self.cx);
                    }
                    To::Parts => self.parts.clear(),
                    To::Later => self.later.push(request.id),
                    To::Events => self.server.begin_events(request.id, 1, &mut self.cx),
                },
                HttpEvent::BodyPart(_, bytes) => self.parts.extend_from_slice(bytes),
                HttpEvent::BodyEnd(id) => {
                    let answer = Response::new(200, web::TEXT, &self.parts);
                    self.server.respond(id, answer, &mut self.cx);
                }
                HttpEvent::Message(..) => unreachable!("no route has sockets"),
            }
        }
        let (used, _) = input.outcome();
        self.unread = unread[used..].to_vec();
    }

    fn written(&self) -> String {
        String::from_utf8_lossy(self.cx.written(CONN)).into_owned()
    }
}

/// Requests of every kind, with bodies where allowed. The last request is malformed.
const ALL: &[u8] = b"POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello\
    POST /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3;a=b\r\nabc\r\n2\r\nde\r\n0\r\nT: x\r\n\r\n\
    \r\nGET /nothing HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nhi\
    PUT /parts HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nwxyz\r\n0\r\n\r\n\
    PUT /parts HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nend\
    HEAD /healthz HTTP/1.1\r\nHost: x\r\n\r\n\
    DELETE /kit.css HTTP/1.1\r\nHost: x\r\n\r\n\
    POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nContent-Length: 1\r\n\r\nx";

fn responses_do_not_depend_on_input_splits() {
    let mut whole = Fixture::new();
    whole.receive(ALL);
    let expected = whole.written();
    assert_eq!(expected.matches("HTTP/1.1 ").count(), 8, "{expected}");
    assert!(expected.ends_with("Content-Length appears more than once\n"), "{expected}");
    for cut in 0..ALL.len() {
        let mut fixture = Fixture::new();
        fixture.receive(&ALL[..cut]);
        fixture.receive(&ALL[cut..]);
        assert_eq!(fixture.written(), expected, "cut at {cut}");
    }
    let mut fixture = Fixture::new();
    ALL.iter().for_each(|byte| fixture.receive(&[*byte]));
    assert_eq!(fixture.written(), expected, "byte by byte");
    assert!(fixture.cx.ended(CONN).is_some() && fixture.server.is_empty());
}

fn paused_body_resumes_with_one_place() {
    let mut config = HttpConfig::default();
    config.limits.places_max = 1;
    let route = Route::post("/", To::Parts).body(BodyRule::Parts(10));
    let mut fixture = Fixture { server: HttpServer::new(config, [route]), ..Fixture::new() };
    fixture.server.on_open(CONN, &mut fixture.cx);
    fixture.receive(b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4\r\n\r\nab");
    fixture.server.pause(CONN);
    fixture.receive(b"cd");
    assert!(fixture.cx.paused.contains(&CONN));
    fixture.server.resume(CONN, &mut fixture.cx);
    assert!(!fixture.cx.paused.contains(&CONN));
    fixture.receive(b"");
    assert!(fixture.written().ends_with("abcd"));
}

fn responses_keep_the_order_of_requests() {
    for seed in 0..300 {
        let mut stream = Seed::new(seed).stream("order");
        let mut fixture = Fixture::new();
        let mut expected = Vec::new();
        let mut answered = 0;
        for number in 0..40 {
            if stream.below(2) == 0 {
                fixture.receive(b"GET /later HTTP/1.1\r\nHost: x\r\n\r\n");
                expected.push(format!(
                    "later {}",
                    expected.iter().filter(|text: &&String| text.starts_with('l')).count()
                ));
            } else {
                let text = format!("echo {number}");
                let head =
                    format!("POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", text.len());
                fixture.receive(format!("{head}{text}").as_bytes());
                expected.push(text);
            }
            while stream.below(3) == 0 && answered < fixture.later.len() {
                let chosen = answered + stream.below((fixture.later.len() - answered) as u64) as usize;
                fixture.later.swap(answered, chosen);
                answer_later(&mut fixture, answered);
                answered += 1;
            }
        }
        // The server may have stopped reading at its limit of pipelined requests, so deliver the unread input again after each response.
        while answered < fixture.later.len() {
            answer_later(&mut fixture, answered);
            answered += 1;
            fixture.receive(b"");
        }
        let written = fixture.written();
        let bodies: Vec<&str> =
            written.split("\r\n\r\n").skip(1).map(|rest| rest.split("HTTP").next().unwrap_or("")).collect();
        assert_eq!(bodies, expected, "seed {seed}");
    }
}

/// Answers a deferred request. The body gives the request's position among all deferred requests, in arrival order.
fn answer_later(fixture: &mut Fixture, index: usize) {
    let id = fixture.later[index];
    let earlier = fixture.later.iter().filter(|other| other.to_bits().1 < id.to_bits().1).count();
    let text = format!("later {earlier}");
    fixture.server.respond(id, Response::text(200, &text), &mut fixture.cx);
}

fn slow_listener_is_disconnected() {
    let mut fixture = Fixture::new();
    fixture.receive(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n");
    assert!(fixture.server.has_listeners(1));
    let large = "x".repeat(100_000);
    for _ in 0..1000 {
        fixture.server.publish(1, "", &large, &mut fixture.cx);
    }
    assert!(
        fixture.cx.written(CONN).len() < ROOM + 2 * large.len(),
        "the output must be bounded: {}",
        fixture.cx.written(CONN).len()
    );
    assert!(
        fixture.cx.ended(CONN).is_some() && !fixture.server.has_listeners(1) && fixture.server.is_empty()
    );
}

fn stalled_client_is_paused_and_reset() {
    let mut fixture = Fixture::new();
    let body = vec![b'x'; 60_000];
    let head = format!("POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", body.len());
    for _ in 0..50 {
        fixture.receive(&[head.as_bytes(), &body].concat());
    }
    assert!(fixture.cx.paused.contains(&CONN) && fixture.cx.written(CONN).len() < ROOM + 2 * body.len());
    // Fire the server's timer until the connection ends.
    for _ in 0..100 {
        let Some(timer) = fixture.cx.timers.remove(&web::TIMER) else { break };
        fixture.cx.now = timer;
        assert!(fixture.server.on_timer(web::TIMER, &mut fixture.cx));
    }
    assert!(fixture.cx.ended(CONN) == Some(Ended::Aborted) && fixture.server.is_empty());
}

fn metrics_are_collected_after_their_request() {
    let mut fixture = Fixture::new();
    let request = b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n";
    fixture.receive(request);
    assert_eq!(fixture.cx.collections, [web::TICKET]);
    // Requests that arrive during a collection are answered by the next collection.
    fixture.receive(request);
    fixture.receive(request);
    assert_eq!(fixture.cx.collections, [web::TICKET]);
    let count = |value| {
        let mut metrics = Metrics::new();
        metrics.counter("things_total", "things", value);
        vec![metrics]
    };
    fixture.server.on_metrics(web::TICKET, &count(7), &mut fixture.cx);
    assert_eq!(
        (fixture.cx.collections.len(), fixture.written().matches("things_total{core=\"0\"} 7").count()),
        (2, 1)
    );
    fixture.server.on_metrics(web::TICKET, &count(8), &mut fixture.cx);
    assert_eq!(
        (fixture.cx.collections.len(), fixture.written().matches("things_total{core=\"0\"} 8").count()),
        (2, 2)
    );
}

fn one_connection_too_many_is_refused() {
    let config = HttpConfig {
        limits: web::Limits { connections_max: 1, ..web::Limits::default() },
        ..HttpConfig::default()
    };
    let mut server: HttpServer<To> = HttpServer::new(config, []);
    let mut first = RecordingContext::<()>::with_connection(CONN, ROOM);
    server.on_open(CONN, &mut first);
    let late = ConnId(Key { index: 1, generation: 1 });
    let mut second = RecordingContext::<()>::with_connection(late, ROOM);
    server.on_open(late, &mut second);
    let written = String::from_utf8_lossy(second.written(late)).into_owned();
    assert!(written.starts_with("HTTP/1.1 503 ") && written.contains("\r\nRetry-After: 1\r\n"), "{written}");
    assert!(second.ended(late).is_some() && first.ended(CONN).is_none() && server.len() == 1);
}

fn a_drained_server_is_empty() {
    let mut fixture = Fixture::new();
    fixture.receive(b"GET /later HTTP/1.1\r\nHost: x\r\n\r\n");
    fixture.server.drain(&mut fixture.cx);
    assert!(
        !fixture.server.is_empty() && fixture.cx.ended(CONN).is_none(),
        "a pending request should keep its connection open"
    );
    answer_later(&mut fixture, 0);
    assert!(fixture.written().contains("\r\nConnection: close\r\n") && fixture.server.is_empty());
    let mut idle = Fixture::new();
    idle.server.drain(&mut idle.cx);
    assert!(idle.server.is_empty() && idle.cx.ended(CONN).is_some());
    let mut gone = Fixture::new();
    gone.receive(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n");
    gone.server.on_close(CONN, DisconnectReason::Reset, &mut gone.cx);
    assert!(gone.server.is_empty() && !gone.server.has_listeners(1));
}
