//! The service that runs an [`App`]. It passes each event to the component that handles it, such as the HTTP server or the HTTP client, and
//! then polls the tasks that can continue.

use super::builder::{App, Starter};
use super::calls::Calls;
use super::error::HttpError;
use super::handle::{Core, Operation};
use super::live::{Live, Reply};
use super::oneshot::Sender;
use super::origin::{Origin, without_response};
use super::request::Request;
use super::response::Response;
use super::storage::{AnyValue, Mode, Storage};
use super::tasks::{Tasks, Woken};
use machine::id::Key;
use machine::{
    Archived, BlockingWork, ConnId, Context, CoreId, DisconnectReason, Input, Instant, LinkEvent, ListenerId,
    Listening, Metrics, NodeId, Opened, Parcel, Peer, Recovered, Service, StorageEvent, Ticket, TimerId,
    WorkError,
};
use std::time::Duration;
use web::client::{ClientError, ClientResponse, HttpClient};
use web::{HttpEvent, HttpServer};
use wire::http::Framing;

/// The maximum number of task polls and operations in one turn of the event loop. Any remaining work continues after
/// the core has served its sockets.
const STEPS_MAX: usize = 4096;
/// A core answers new requests with status 503 while it has at least `connections_max * TASKS_PER_CONNECTION_MAX` unfinished handlers and
/// spawned tasks.
const TASKS_PER_CONNECTION_MAX: usize = 4;
const BACKGROUND_RESTART_DELAY: Duration = Duration::from_secs(1);
/// When a turn reaches [`STEPS_MAX`], a timer continues the remaining work after this delay. The delay must not be zero, because the timer
/// would then fire in the same turn.
const CONTINUE_DELAY: Duration = Duration::from_micros(1);

const WAKE_TIMER: TimerId = TimerId(0);
const SHUTDOWN_TIMER: TimerId = TimerId(1);
/// Fires when another thread has woken a task, so that this core polls the task.
const THREAD_TIMER: TimerId = TimerId(2);

/// One core's instance of an [`App`]. Tests use it as the service type when they run the app in a [simulation](crate::guide::web#testing).
pub struct AppService<S: 'static = (), M: Mode = ()> {
    app: App<S>,
    handlers: Vec<Starter<(Request, Core<S>), Response>>,
    core: Core<S>,
    tasks: Tasks<Origin, Result<Response, HttpError>>,
    /// The number of handlers and spawned tasks that are running.
    unfinished: usize,
    server: HttpServer<usize>,
    live: Live,
    client: HttpClient<Sender<Result<ClientResponse, ClientError>>>,
    work: BlockingWork<Sender<Result<AnyValue, WorkError>>, AnyValue>,
    calls: Calls<S, M::Storage>,
    /// The time for which [`WAKE_TIMER`] is set.
    wake_at: Option<Instant>,
    steps_left: usize,
    is_draining: bool,
}

impl<S: 'static, M: Mode> AppService<S, M> {
    /// Runs a closure on this core's state, so that a test can inspect it.
    pub fn state<R>(&self, access: impl FnOnce(&mut S) -> R) -> R {
        self.core.state(access)
    }

    fn start_handler(&mut self, request: web::Request<'_, usize>, cx: &mut impl Context) {
        let web::Request { id, to: route, .. } = request;
        if self.unfinished / TASKS_PER_CONNECTION_MAX >= self.app.settings.server.limits.connections_max {
            return self.server.refuse(id, 503, "the server is busy", cx);
        }
        let handshake = self.server.handshake(&request, cx);
        let is_upload = self.app.settings.routes[route].is_upload && request.head.framing != Framing::None;
        let mut request = Request::new(request, self.server.client_ip(id.conn()));
        if is_upload {
            request.parts = Some(self.live.begin_upload(id, self.tasks.connection_waker(id.conn())));
        }
        self.unfinished += 1;
        self.tasks.spawn(
            Origin::Request { id, route, handshake },
            self.handlers[route]((request, self.core.clone())),
        );
    }

    fn start_background(&mut self, index: usize, delay: Duration) {
        let core = self.core.clone();
        let start = self.app.background[index]();
        let task = async move {
            core.sleep(delay).await;
            start(core).await
        };
        self.tasks.spawn(Origin::Background(index), without_response(task));
    }

    /// Continues all work that an event has made possible.
    fn advance(&mut self, cx: &mut impl Context) {
        self.core.set_time(cx.clocks());
        while self.steps_left > 0 && self.step(cx) {
            self.steps_left -= 1;
        }
        let has_more = self.steps_left == 0;
        let wake_at = if has_more { Some(cx.now() + CONTINUE_DELAY) } else { self.core.earliest_deadline() };
        if wake_at != self.wake_at {
            self.wake_at = wake_at;
            cx.set_timer_at(WAKE_TIMER, wake_at);
        }
        if self.is_draining && !has_more && self.is_idle() {
            self.complete_shutdown(cx);
        }
    }

    /// Does one piece of work. Returns false if there is none.
    fn step(&mut self, cx: &mut impl Context) -> bool {
        if let Some(operation) = self.core.next_operation() {
            self.start_operation(operation, cx);
        } else if let Some((sender, response)) = self.client.finished() {
            sender.send(response);
        } else if let Some(sleeper) = self.core.next_due_sleeper(cx.now()) {
            sleeper.send(());
        } else if let Some(ended) = self.server.ended() {
            self.live.on_ended(ended, self.is_draining);
        } else if !self.calls.release_durable(cx) {
            match self.tasks.next_woken() {
                Some(Woken::Task(task)) => self.poll(task, cx),
                Some(Woken::Connection(conn)) => self.live.transfer(conn, &mut self.server, cx),
                None => return false,
            }
        }
        true
    }

    fn poll(&mut self, task: Key, cx: &mut impl Context) {
        let routes = &self.app.settings.routes;
        if let Some((origin, output)) =
            self.tasks.poll(task, |origin| cx.end_event_part(&origin.name(routes)))
        {
            let result = output.unwrap_or_else(|panic| Err(format!("it panicked: {panic}").into()));
            self.finish(origin, result, cx);
        }
    }

    fn start_operation(&mut self, operation: Operation<S>, cx: &mut impl Context) {
        match operation {
            Operation::Call(owner, job, result) => self.calls.start(owner, job, result, cx),
            Operation::Block(work, result) => self.work.run(result, work, cx),
            Operation::Fetch(request, response) => {
                self.client.send(*request, response, cx);
            }
            Operation::Spawn(task) => {
                self.unfinished += 1;
                self.tasks.spawn(Origin::Spawned, without_response(task));
            }
        }
    }

    fn finish(&mut self, origin: Origin, result: Result<Response, HttpError>, cx: &mut impl Context) {
        if !matches!(origin, Origin::Background(_)) {
            self.unfinished -= 1;
        }
        origin.log_failure(&result, &self.app.settings.routes);
        match origin {
            Origin::Request { id, route, handshake } => {
                let reply = Reply { id, handshake, result };
                if let Some(task) = self.live.respond(reply, &self.core, &self.tasks, &mut self.server, cx) {
                    self.unfinished += 1;
                    self.tasks.spawn(Origin::Producer { id, route }, without_response(task));
                }
            }
            Origin::Producer { id, .. } => self.live.end(id, result.is_ok(), &mut self.server, cx),
            Origin::Background(index) if result.is_err() => {
                self.start_background(index, BACKGROUND_RESTART_DELAY)
            }
            Origin::Spawned | Origin::Background(_) => {}
        }
    }

    fn with_storage(&mut self, handle: impl FnOnce(&mut M::Storage)) {
        if let Some(storage) = &mut self.calls.storage {
            handle(storage);
        }
    }

    fn is_idle(&self) -> bool {
        self.unfinished == 0
            && self.server.is_empty()
            && self.client.is_empty()
            && self.work.pending() == 0
            && self.calls.is_idle()
    }

    fn complete_shutdown(&mut self, cx: &mut impl Context) {
        self.is_draining = false;
        self.client.close_idle(cx);
        cx.cancel_timer(SHUTDOWN_TIMER);
        cx.close_all();
        cx.shutdown_complete();
    }
}

impl<S: 'static, M: Mode> Service for AppService<S, M> {
    type Config = App<S>;
    type Message = M;

    fn start(app: &App<S>, cx: &mut impl Context<Message = M>) -> Self {
        if app.settings.listeners.is_empty() {
            cx.fail("the app has no address; call `App::listen`");
        }
        for listener in &app.settings.listeners {
            match listener.address() {
                Ok(address) if listener.is_tls => _ = cx.listen_tls(address),
                Ok(address) => _ = cx.listen(address),
                Err(why) => cx.fail(&why),
            }
        }
        let core = Core::new((app.new_state)(), app.settings.is_simulated, app.data_info(), cx);
        Self {
            app: app.clone().with_preparation(&core),
            handlers: app.handlers.iter().map(|factory| factory()).collect(),
            tasks: Tasks::new(cx.timer_waker(THREAD_TIMER)),
            unfinished: 0,
            server: app.settings.new_server(),
            live: Live::default(),
            client: HttpClient::new(app.settings.client.clone()),
            work: BlockingWork::new(),
            calls: Calls::new(core.clone(), app.new_storage::<M>(cx), app.settings.has_disk),
            core,
            wake_at: None,
            steps_left: STEPS_MAX,
            is_draining: false,
        }
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.with_storage(|storage| storage.on_recover(stored));
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = M>) {
        match &mut self.calls.storage {
            Some(storage) => storage.on_ready(cx),
            None => M::Storage::on_ready_without_entries(cx),
        }
        if cx.core() == CoreId(0) {
            (0..self.app.background.len()).for_each(|index| self.start_background(index, Duration::ZERO));
        }
        self.advance(cx);
    }

    fn on_listen(&mut self, _: ListenerId, event: Listening, cx: &mut impl Context<Message = M>) {
        match event {
            Listening::Bound(address) if cx.core() == CoreId(0) => log::info!("listening at {address}"),
            Listening::Bound(_) => {}
            Listening::Failed(why) => cx.fail(&why),
        }
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context<Message = M>) {
        match opened {
            Opened::Accepted { from, .. } => self.server.on_open_from(conn, &from, cx),
            Opened::Dialled | Opened::Pipe(..) => self.client.on_open(conn, cx),
        }
        self.advance(cx);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = M>) {
        if !self.server.owns(conn) {
            self.client.on_bytes(conn, input, cx);
        }
        while let Some(event) = self.server.on_bytes(conn, input, cx) {
            match event {
                HttpEvent::Request(request) => self.start_handler(request, cx),
                HttpEvent::BodyPart(_, part) => self.live.on_part(conn, part, &mut self.server),
                HttpEvent::BodyEnd(_) => self.live.on_body_end(conn),
                HttpEvent::Message(_, message) => self.live.on_message(conn, message, &mut self.server),
            }
            self.advance(cx);
        }
        self.advance(cx);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = M>) {
        if self.server.on_writable(conn, cx) {
            self.live.transfer(conn, &mut self.server, cx);
        } else {
            self.client.on_writable(conn, cx);
        }
        self.advance(cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = M>) {
        self.server.on_read_closed(conn, cx);
        self.client.on_read_closed(conn, cx);
        self.advance(cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = M>) {
        if self.server.owns(conn) {
            if reason == DisconnectReason::BufferLimit {
                log::warn!(
                    "a connection was reset because it exceeded a buffer limit; see `Limits::output_max`"
                );
            }
            self.server.on_close(conn, reason, cx);
        } else {
            self.client.on_close(conn, reason, cx);
        }
        self.advance(cx);
    }

    fn on_parcel(&mut self, from: CoreId, parcel: Parcel, cx: &mut impl Context<Message = M>) {
        self.calls.on_parcel(from, parcel, cx);
        self.advance(cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = M>) {
        match timer {
            WAKE_TIMER => self.wake_at = None,
            THREAD_TIMER => {}
            SHUTDOWN_TIMER => {
                log::warn!(
                    "the shutdown timed out; handlers and tasks that are still running: {}",
                    self.unfinished
                );
                self.complete_shutdown(cx);
            }
            _ => {
                self.server.on_timer(timer, cx);
                self.client.on_timer(timer, cx);
                self.with_storage(|storage| storage.on_timer(timer, cx));
            }
        }
        self.advance(cx);
    }

    fn on_turn_end(&mut self, cx: &mut impl Context<Message = M>) {
        self.steps_left = STEPS_MAX;
        if M::IS_REPLICATED
            && let Some(storage) = &mut self.calls.storage
        {
            storage.on_turn_end(cx);
            self.core.set_led_term(storage.led_term());
            self.advance(cx);
        }
    }

    fn on_message(&mut self, from: Peer, message: &Archived<M>, cx: &mut impl Context<Message = M>) {
        self.with_storage(|storage| storage.on_message(from, message, cx));
    }

    fn on_link(&mut self, node: NodeId, link: LinkEvent, cx: &mut impl Context<Message = M>) {
        self.with_storage(|storage| storage.on_link(node, link, cx));
    }

    fn appends_records(&self) -> bool {
        self.calls.storage.is_some()
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context<Message = M>) {
        self.with_storage(|storage| storage.on_storage(event, cx));
        self.advance(cx);
    }

    fn on_work_done(&mut self, _: Ticket, result: Parcel, cx: &mut impl Context<Message = M>) {
        let (sender, result) = self.work.on_work_done(result);
        sender.send(result);
        self.advance(cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context<Message = M>) {
        self.server.on_metrics(ticket, cores, cx);
        self.advance(cx);
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context<Message = M>) {
        self.is_draining = true;
        cx.set_timer_at(SHUTDOWN_TIMER, by);
        self.tasks.cancel_if(|origin| matches!(origin, Origin::Background(_)));
        self.core.refuse_held();
        self.server.drain(cx);
        self.advance(cx);
    }

    fn metrics(&self, into: &mut Metrics) {
        into.gauge("app_tasks", "handlers and spawned tasks that are running", self.unfinished as i64);
        self.server.metrics(into);
        self.client.metrics(into);
        self.calls.storage.iter().for_each(|storage| storage.metrics(into));
        self.core.state(|state| (self.app.metrics)(state, into));
    }
}
