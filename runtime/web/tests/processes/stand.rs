//! A test service that uses every feature of the HTTP server: all kinds of bodies and responses, event streams and
//! WebSockets.

use machine::{
    Archived, ConnId, Context, CoreId, DisconnectReason, Input, Instant, Metrics, Opened, Peer, Service,
    ShardInfo, Ticket, TimerId,
};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use web::{
    BodyRule, Ended, HttpConfig, HttpEvent, HttpServer, Message as SocketMessage, Method, Request, RequestId,
    Response, Route,
};

#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) listen: SocketAddr,
    pub(crate) limits: web::Limits,
}

/// Returns small limits and short timeouts, which a test can reach quickly.
pub(crate) fn limits() -> web::Limits {
    web::Limits {
        head: Duration::from_millis(800),
        body: Duration::from_millis(800),
        idle: Duration::from_secs(4),
        stall: Duration::from_secs(2),
        beat: Duration::from_millis(1500),
        message_max: 1000,
        places_max: 8,
        live: Duration::from_millis(100),
        ..web::Limits::default()
    }
}

/// The argument that selects the default limits, whose timeouts do not expire even on a busy machine.
pub(crate) const PATIENT: &str = "patient";

/// Returns the limits that a command line argument selects.
pub(crate) fn limits_of(arg: Option<&str>) -> web::Limits {
    if arg == Some(PATIENT) { web::Limits::default() } else { limits() }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum To {
    Home,
    Kilobyte,
    Item,
    Echo,
    Json,
    Parts,
    Stalled,
    Other,
    Later,
    Chunks,
    Big,
    Huge,
    Busy,
    Events,
    Publish,
    Socket,
    RefusedSocket,
}

/// The topic of `/events`.
const TOPIC: u16 = 1;

/// A message between cores. `Ask` carries a request id to another core, which sends the id back in `Answer`. `Event`
/// carries an event for all clients of `/events`.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub(crate) enum Message {
    Ask(u64, u64),
    Answer(u64, u64),
    Event(String),
}

pub(crate) struct Stand {
    shard: ShardInfo,
    server: HttpServer<To>,
    /// The unanswered `/later` requests, keyed by the id of the timer that answers each request.
    polls: BTreeMap<u64, RequestId>,
    next_timer: u64,
    /// The connections whose body is paused, keyed by the id of the timer that resumes each connection.
    stalls: BTreeMap<u64, ConnId>,
    /// How long to pause each request after its next body part, in milliseconds.
    to_stall: BTreeMap<RequestId, u64>,
    /// For each streamed body, the number of bytes received so far.
    parts: BTreeMap<RequestId, usize>,
    /// For each large response, the number of parts that remain to be written.
    big: BTreeMap<RequestId, usize>,
    sockets: u64,
    is_draining: bool,
}

fn server(config: &Config) -> HttpServer<To> {
    let http = HttpConfig {
        limits: config.limits,
        origins: vec!["http://friend:3000".into()],
        host_names: ["stand", "x"].map(Into::into).to_vec(),
        ..HttpConfig::default()
    };
    let routes = [
        Route::get("/", To::Home).read_only(),
        Route::post("/", To::Echo).body(BodyRule::Whole(1000)),
        Route::get("/kilobyte", To::Kilobyte).read_only(),
        Route::get("/items/{id}", To::Item).read_only(),
        Route::post("/echo", To::Echo).body(BodyRule::Whole(1000)),
        Route::post("/json", To::Json).body(BodyRule::Whole(1_000_000)),
        Route::new(Method::Put, "/parts", To::Parts).body(BodyRule::Parts(1_000_000)),
        Route::new(Method::Put, "/uploads", To::Parts).body(BodyRule::Parts(UPLOAD_MAX)),
        Route::new(Method::Put, "/stalled", To::Stalled).body(BodyRule::Parts(UPLOAD_MAX)),
        Route::get("/other", To::Other).read_only(),
        Route::get("/later", To::Later),
        Route::get("/chunks", To::Chunks).read_only(),
        Route::get("/big", To::Big).read_only(),
        Route::get("/huge", To::Huge).read_only(),
        Route::get("/busy", To::Busy).read_only(),
        Route::get("/events", To::Events).read_only(),
        Route::post("/publish", To::Publish),
        Route::socket("/socket", To::Socket),
        Route::socket("/shy", To::RefusedSocket),
    ];
    HttpServer::new(http, routes)
}

/// The size in bytes of the `/huge` response, which is written in one call.
pub(crate) const HUGE: usize = 3_000_000;
/// The size in bytes of each part of a large response.
const PART: usize = 10_000;
/// The size limit of a streamed body. A body of this size is too large to buffer in memory.
const UPLOAD_MAX: u64 = 2 << 30;

impl Stand {
    fn on_request(&mut self, request: Request<'_, To>, cx: &mut impl Context<Message = Message>) {
        let id = request.id;
        match request.to {
            To::Home => self.server.respond(id, Response::text(200, "home\n"), cx),
            To::Item => {
                let text = format!("item {}", request.parameters.get("id"));
                self.server.respond(id, Response::text(200, &text), cx);
            }
            To::Echo => self.server.respond(id, Response::new(200, "", &request.body), cx),
            To::Json => match request.json::<BTreeMap<String, u32>>() {
                Ok(numbers) => self.server.respond_json(id, 200, &numbers.values().sum::<u32>(), cx),
                Err(error) => self.server.refuse(id, 422, &error, cx),
            },
            To::Kilobyte => self.server.respond(id, Response::new(200, web::TEXT, &[b'k'; 1024]), cx),
            To::Parts => {
                self.parts.insert(id, 0);
            }
            To::Stalled => {
                let wait_ms = request.query().parse("ms").unwrap_or_default().unwrap_or(0);
                self.parts.insert(id, 0);
                self.to_stall.insert(id, wait_ms);
            }
            To::Other => {
                let (conn, ticket) = id.to_bits();
                let other = CoreId((self.shard.core.0 + 1) % self.shard.cores);
                cx.send_to_core(other, Message::Ask(conn, ticket));
            }
            To::Later => {
                let wait_ms = request.query().parse("ms").unwrap_or_default().unwrap_or(0);
                let timer = self.start_timer(wait_ms, cx);
                self.polls.insert(timer, id);
            }
            To::Chunks => {
                self.server.begin_response(id, Response::new(200, web::TEXT, b""), cx);
                for part in ["one ", "", "two"] {
                    self.server.write_part(id, part.as_bytes(), cx);
                }
                self.server.end_response(id, cx);
            }
            To::Big => {
                let parts = request.query().parse("parts").unwrap_or_default().unwrap_or(1);
                self.server.begin_response(id, Response::new(200, web::TEXT, b""), cx);
                self.big.insert(id, parts);
                self.write_more(cx);
            }
            To::Huge => self.server.respond(id, Response::new(200, web::TEXT, &[b'h'; HUGE]), cx),
            To::Busy => self.server.refuse(id, 503, "busy", cx),
            To::Events => self.server.begin_events(id, TOPIC, cx),
            To::Publish => {
                cx.send_to_all_cores(Message::Event(String::from_utf8_lossy(&request.body).into_owned()));
                self.server.respond(id, Response::empty(204), cx);
            }
            To::Socket => self.sockets += u64::from(self.server.accept_socket(&request, cx)),
            To::RefusedSocket => self.server.refuse(id, 403, "no", cx),
        }
    }

    /// Sets a new timer that expires in `wait_ms` milliseconds, and returns its id.
    fn start_timer(&mut self, wait_ms: u64, cx: &mut impl Context<Message = Message>) -> u64 {
        let timer = self.next_timer;
        cx.set_timer_at(TimerId(timer), cx.now() + Duration::from_millis(wait_ms));
        self.next_timer += 1;
        timer
    }

    /// Counts a body part. For `/stalled`, pauses reading after the first part.
    fn part(&mut self, id: RequestId, bytes: &[u8], cx: &mut impl Context<Message = Message>) {
        *self.parts.get_mut(&id).expect("a part follows its request") += bytes.len();
        if let Some(wait_ms) = self.to_stall.remove(&id) {
            self.server.pause(id.conn());
            let timer = self.start_timer(wait_ms, cx);
            self.stalls.insert(timer, id.conn());
        }
    }

    /// Continues the large responses until their output buffers are full.
    fn write_more(&mut self, cx: &mut impl Context<Message = Message>) {
        for (id, left) in &mut self.big {
            while *left > 0 && cx.writable_bytes(id.conn()) > 0 {
                self.server.write_part(*id, &[b'x'; PART], cx);
                *left -= 1;
            }
            if *left == 0 {
                self.server.end_response(*id, cx);
            }
        }
        self.big.retain(|_, left| *left > 0);
    }

    fn after_event(&mut self, cx: &mut impl Context<Message = Message>) {
        while let Some(ended) = self.server.ended() {
            match ended {
                Ended::Socket(_) => self.sockets -= 1,
                Ended::Parts(id) => {
                    self.parts.remove(&id);
                    self.to_stall.remove(&id);
                }
            }
        }
        let server = &self.server;
        self.big.retain(|id, _| server.owns(id.conn()));
        if self.is_draining && self.server.is_empty() {
            cx.shutdown_complete();
        }
    }
}

impl Service for Stand {
    type Config = Config;
    type Message = Message;

    fn start(config: &Config, cx: &mut impl Context<Message = Message>) -> Self {
        cx.listen(config.listen);
        Self {
            shard: cx.shard(),
            server: server(config),
            polls: BTreeMap::new(),
            next_timer: 0,
            stalls: BTreeMap::new(),
            to_stall: BTreeMap::new(),
            parts: BTreeMap::new(),
            big: BTreeMap::new(),
            sockets: 0,
            is_draining: false,
        }
    }

    fn on_open(&mut self, conn: ConnId, _: Opened, cx: &mut impl Context<Message = Message>) {
        self.server.on_open(conn, cx);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        while let Some(event) = self.server.on_bytes(conn, input, cx) {
            match event {
                HttpEvent::Request(request) => self.on_request(request, cx),
                HttpEvent::BodyPart(id, bytes) => self.part(id, bytes, cx),
                HttpEvent::BodyEnd(id) => {
                    let count = self.parts.remove(&id).expect("a body ends only once");
                    self.to_stall.remove(&id);
                    self.server.respond(id, Response::text(200, &format!("{count} bytes")), cx);
                }
                HttpEvent::Message(conn, SocketMessage::Text(text)) => {
                    self.server.send_text(conn, &text, cx);
                }
                HttpEvent::Message(conn, SocketMessage::Binary(data)) => {
                    self.server.send_binary(conn, &data, cx);
                }
            }
        }
        self.after_event(cx);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        self.server.on_writable(conn, cx);
        self.write_more(cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        self.server.on_read_closed(conn, cx);
        self.after_event(cx);
    }

    fn on_close(&mut self, conn: ConnId, why: DisconnectReason, cx: &mut impl Context<Message = Message>) {
        self.server.on_close(conn, why, cx);
        self.after_event(cx);
    }

    fn on_message(
        &mut self,
        from: Peer,
        message: &Archived<Message>,
        cx: &mut impl Context<Message = Message>,
    ) {
        let Peer::Core(from) = from else { unreachable!("one node") };
        match message {
            ArchivedMessage::Ask(conn, ticket) => {
                cx.send_to_core(from, Message::Answer(conn.to_native(), ticket.to_native()));
            }
            ArchivedMessage::Answer(conn, ticket) => {
                let id = RequestId::from_bits((conn.to_native(), ticket.to_native()));
                self.server.respond(id, Response::text(200, "another core said so"), cx);
                self.after_event(cx);
            }
            ArchivedMessage::Event(text) => self.server.publish(TOPIC, "said", text, cx),
        }
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = Message>) {
        if self.server.on_timer(timer, cx) {
        } else if let Some(id) = self.polls.remove(&timer.0) {
            self.server.respond(id, Response::text(200, "at last"), cx);
        } else if let Some(conn) = self.stalls.remove(&timer.0) {
            self.server.resume(conn, cx);
        }
        self.after_event(cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context<Message = Message>) {
        self.server.on_metrics(ticket, cores, cx);
        self.after_event(cx);
    }

    fn on_shutdown(&mut self, _: Instant, cx: &mut impl Context<Message = Message>) {
        self.is_draining = true;
        self.server.drain(cx);
        self.after_event(cx);
    }

    fn metrics(&self, into: &mut Metrics) {
        into.gauge("stand_core", "which core this is", i64::from(self.shard.core.0));
        into.gauge("stand_sockets", "sockets open", self.sockets as i64);
        self.server.metrics(into);
    }
}
