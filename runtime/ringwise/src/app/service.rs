//! The service that runs an [`App`]. After each [event](events), it polls the tasks that can continue, and starts their operations.

mod events;
mod stopping;

use super::budget::Budget;
use super::builder::{App, Protocol, Starter};
use super::calls::Calls;
use super::entered::Entered;
use super::error::HttpError;
use super::fs::StartedRequests;
use super::handle::{Continuation, Core, Operation};
use super::hooks::Hooks;
use super::live::{Live, Reply};
use super::net::{Moving, Sockets, TcpStream};
use super::oneshot::Sender;
use super::origin::{Origin, stream_outcome, without_response};
use super::pool::Pool;
use super::process::Process;
use super::request::Request;
use super::response::Response;
use super::run_queue::{RunQueue, Woken};
use super::shutdown::Shutdown;
use super::storage::Mode;
use super::tasks::{BoxFuture, Tasks};
use super::udp::UdpSockets;
use machine::id::Key;
use machine::{Address, ConnId, Context, Instant, ListenerId, RuntimeRequests, TimerId, catch_panic};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use web::HttpServer;
use web::client::{ClientError, ClientResponse, HttpClient};
use wire::http::Framing;

/// A core answers new requests with status 503 while it has at least `connections_max * TASKS_PER_CONNECTION_MAX` unfinished handlers and
/// spawned tasks.
const TASKS_PER_CONNECTION_MAX: usize = 4;
const BACKGROUND_RESTART_DELAY: Duration = Duration::from_secs(1);
/// When a turn has used its [`Budget`], a timer continues the remaining work after this delay. The delay must not be zero, because the timer
/// would then fire in the same turn.
const CONTINUE_DELAY: Duration = Duration::from_micros(1);

const WAKE_TIMER: TimerId = TimerId(0);
const SHUTDOWN_TIMER: TimerId = TimerId(1);
/// Fires when another thread has woken a task, so that this core polls the task.
const THREAD_TIMER: TimerId = TimerId(2);

/// One core's instance of an [`App`]. Tests use it as the service type when they run the app in a [simulation](crate::guide::web#testing).
pub struct AppService<S: 'static = (), M: Mode = ()> {
    app: App<S>,
    hooks: Rc<Hooks<S>>,
    stream_handlers: Vec<Starter<(TcpStream, Core<S>), Response>>,
    /// The listeners of the app. Those that tasks have opened are in `sockets`.
    listeners: BTreeMap<ListenerId, Protocol>,
    sockets: Sockets,
    files: StartedRequests,
    udp: UdpSockets,
    core: Core<S>,
    tasks: Tasks<Origin, Result<Response, HttpError>>,
    /// The number of running tasks that delay a shutdown.
    unfinished: usize,
    /// The number of such tasks that have ended.
    finished: u64,
    server: HttpServer<usize>,
    live: Live,
    client: HttpClient<Sender<Result<ClientResponse, ClientError>>>,
    work: Pool,
    calls: Calls<M::Storage>,
    /// The time for which [`WAKE_TIMER`] is set.
    wake_at: Option<Instant>,
    /// Whether [`WAKE_TIMER`] has fired in this turn.
    is_wake_due: bool,
    /// The time of this turn's first event.
    turn_began: Option<Instant>,
    budget: Budget,
    shutdown: Shutdown,
    /// A real core is entered for its whole life. This field is the last, because the destructors of the others may use the core.
    entered: Option<Scope>,
}

/// Makes a core the target of this thread's free functions, such as `spawn`.
type Scope = (Entered<Core>, Entered<Rc<RunQueue>>);

impl<S: 'static, M: Mode> AppService<S, M> {
    /// Runs a closure on this core's state, so that a test can inspect it.
    pub fn state<R>(&self, access: impl FnOnce(&mut S) -> R) -> R {
        let _scope = self.enter();
        self.core.state(access)
    }

    pub(crate) fn process(&self) -> &Process {
        self.core.process()
    }

    fn start_handler(&mut self, request: web::Request<'_, usize>, cx: &mut impl Context) {
        let web::Request { id, to: route, .. } = request;
        if self.is_busy() {
            return self.server.refuse(id, 503, "the server is busy", cx);
        }
        let handshake = self.server.handshake(&request, cx);
        let is_upload = self.app.settings.routes[route].is_upload && request.head.framing != Framing::None;
        let mut request = Request::new(request, self.server.client_ip(id.conn()));
        if is_upload {
            request.parts = Some(self.live.begin_upload(id, self.tasks.connection_waker(id.conn())));
        }
        let task = self.hooks.handle(route, request, &handshake);
        self.spawn(Origin::Request { id, route, handshake }, task);
    }

    fn is_busy(&self) -> bool {
        self.unfinished / TASKS_PER_CONNECTION_MAX >= self.app.settings.server.limits.connections_max
    }

    fn spawn(&mut self, origin: Origin, task: BoxFuture<Result<Response, HttpError>>) {
        self.unfinished += usize::from(origin.delays_shutdown());
        self.tasks.spawn(origin, task);
    }

    fn serve_accepted(&mut self, listener: ListenerId, conn: ConnId, from: Address, cx: &mut impl Context) {
        match self.listeners.get(&listener) {
            Some(Protocol::Http) => self.server.on_open_from(conn, &from, cx),
            Some(&Protocol::Stream(handler)) => {
                let stream = self.sockets.adopt(conn, from, cx);
                self.spawn(Origin::Stream, self.stream_handlers[handler]((stream, self.core.clone())));
            }
            None => self.sockets.enqueue(listener, conn, from, cx),
        }
    }

    fn serve_moved(&mut self, conn: Option<ConnId>, moving: Moving<Continuation>, cx: &mut impl Context) {
        self.shutdown.count_received_task();
        let (stream, serve) = self.sockets.receive(conn, moving, cx);
        self.continue_stream(stream, serve);
    }

    fn continue_stream(&mut self, stream: TcpStream, serve: Continuation) {
        let task = serve(stream, self.core.cast());
        self.spawn(Origin::Stream, Box::pin(async { stream_outcome(task.await) }));
    }

    fn start_background(&mut self, index: usize, delay: Duration) {
        let core = self.core.clone();
        let start = self.app.background[index].1();
        let task = async move {
            if !delay.is_zero() {
                core.sleep(delay).await;
            }
            start(core).await
        };
        self.spawn(Origin::Background(index), without_response(task));
    }

    /// Enters a simulated core. Call it before any code of the app runs.
    #[inline]
    fn enter(&self) -> Option<Scope> {
        self.entered.is_none().then(|| (self.core.enter(), self.tasks.queue.enter()))
    }

    /// Continues all work that an event has made possible.
    fn advance(&mut self, cx: &mut impl Context) {
        let _scope = self.enter();
        let began = cx.now();
        self.turn_began.get_or_insert(began);
        self.core.set_time(cx.clocks());
        self.budget.begin_event();
        while let Some((request, status)) = self.server.next_own_answer(Request::new) {
            if !self.is_busy() {
                self.spawn(Origin::Hook, self.hooks.report(request, status));
            }
        }
        while self.budget.has_steps() && self.step(cx) {
            self.budget.count_step(cx.now() - began);
        }
        self.sockets.execute_requests(cx);
        self.files.start_waiting(self.core.file_queue(), cx);
        self.udp.start_waiting(self.core.udp_queue(), cx);
        let has_more = !self.budget.has_polls();
        let wake_at = if has_more { Some(cx.now() + CONTINUE_DELAY) } else { self.core.timers().earliest() };
        if wake_at != self.wake_at {
            self.wake_at = wake_at;
            cx.set_timer_at(WAKE_TIMER, wake_at);
        }
        if self.shutdown.is_under_way() && self.budget.has_steps() && self.shutdown.advance(self, cx) {
            self.complete_shutdown(cx);
        }
    }

    /// Does one piece of work. Returns false if there is none.
    fn step(&mut self, cx: &mut impl Context) -> bool {
        self.sockets.execute_requests(cx);
        if let Some(operation) = self.core.next_operation() {
            self.start_operation(operation, cx);
        } else if let Some((sender, response)) = self.client.finished() {
            sender.send(response);
        } else if let Some(ended) = self.server.ended() {
            self.live.on_ended(ended, self.shutdown.is_under_way());
        } else if !self.calls.release_durable(cx) {
            match self.budget.has_polls().then(|| self.tasks.queue.pop()).flatten() {
                Some(Woken::Task(task)) => self.poll(task, cx),
                Some(Woken::Buffers(conn)) => self.sockets.recount(conn, cx),
                Some(Woken::Connection(conn)) => self.live.transfer(conn, &mut self.server, cx),
                None => return false,
            }
        }
        true
    }

    fn poll(&mut self, task: Key, cx: &mut impl Context) {
        self.budget.count_poll();
        self.shutdown.count_poll();
        let routes = &self.app.settings.routes;
        self.core.shutdown_watchers().current.set(Some(task));
        let ended = self.tasks.poll(task, |origin| {
            cx.runtime_requests().end_event_part(&origin.name(routes));
            self.core.set_time(cx.clocks());
            // A task that reacts to the shutdown gets time to clean up.
            if self.core.shutdown_signal().take_was_noticed() && !origin.delays_shutdown() {
                *origin = Origin::Spawned;
                self.unfinished += 1;
            }
        });
        if let Some((origin, output)) = ended {
            if self.core.shutdown_watchers().remove(task) {
                self.shutdown.count_work(self.tasks.queue.len());
            }
            let result = output.unwrap_or_else(|panic| Err(format!("it panicked: {panic}").into()));
            self.finish(origin, result, cx);
        }
    }

    #[inline(never)]
    fn start_operation(&mut self, operation: Operation, cx: &mut impl Context) {
        match operation {
            Operation::Call(owner, job, result) => self.calls.start(owner, job, result, cx),
            Operation::Block(work, result) => self.work.run(work, result, cx),
            Operation::QueueBlocking(work) => self.work.queue(work, cx),
            Operation::Fetch(request, response) => {
                self.client.send(*request, response, cx);
            }
            Operation::Spawn(task) => self.spawn(Origin::Spawned, without_response(task)),
            Operation::SpawnLocal(task) => self.spawn(
                Origin::Local,
                without_response(async {
                    task.await;
                    Ok(())
                }),
            ),
            Operation::WriteFile(task) => self.spawn(Origin::FileWrite, without_response(task)),
            Operation::Relay(task) => self.spawn(Origin::Relay, without_response(task)),
            Operation::CheckLocalTasks(done) => done.call(|| self.may_end_local_tasks()),
            Operation::EndLocalTasks(done) => self.end_local_tasks(done),
            Operation::Move(stream, to, serve) if to == cx.core() => {
                self.continue_stream(stream, serve);
            }
            Operation::Move(stream, to, serve) => {
                self.shutdown.count_sent_task();
                self.sockets.send(&stream, to, serve, cx);
            }
            Operation::ShutDown => cx.runtime_requests().begin_shutdown(),
        }
    }

    #[inline(never)]
    fn finish(&mut self, origin: Origin, result: Result<Response, HttpError>, cx: &mut impl Context) {
        if origin.delays_shutdown() {
            self.unfinished -= 1;
            self.finished += 1;
            self.shutdown.count_work(self.tasks.queue.len());
        }
        origin.log_failure(&result, &self.app.settings.routes);
        match origin {
            Origin::Request { id, route, handshake } => {
                let reply = Reply { id, handshake, result };
                if let Some(task) = self.live.respond(reply, &self.core, &self.tasks, &mut self.server, cx) {
                    self.spawn(Origin::Producer { id, route }, without_response(task));
                }
            }
            Origin::Producer { id, .. } => self.live.end(id, result.is_ok(), &mut self.server, cx),
            Origin::Background(index) if result.is_err() => {
                self.start_background(index, BACKGROUND_RESTART_DELAY)
            }
            Origin::Hook
            | Origin::Stream
            | Origin::Spawned
            | Origin::Local
            | Origin::FileWrite
            | Origin::Relay
            | Origin::Background(_) => {}
        }
    }

    fn with_storage(&mut self, handle: impl FnOnce(&mut M::Storage)) {
        if let Some(storage) = &mut self.calls.storage {
            handle(storage);
        }
    }
}

impl<S: 'static, M: Mode> Drop for AppService<S, M> {
    /// Drops the tasks while their destructors can still use the core. Operations may refer to the core, and would otherwise leak it.
    fn drop(&mut self) {
        let _scope = self.enter();
        self.tasks.cancel_if(|_| true);
        let _ = catch_panic(|| while self.core.next_operation().is_some() {});
        self.core.set_state(());
    }
}
