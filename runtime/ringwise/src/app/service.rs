//! The service that runs an [`App`]. It passes each [event](events) to its executor or to its other [parts].

mod events;
mod parts;

use super::builder::{App, Protocol, Starter};
use super::failures::{catching, log_handler_error, log_task_error};
use super::handle::{Core, Operation, Reply};
use super::hooks::{HOOK, Hooks};
use super::request::Request;
use super::storage::Mode;
use crate::executor::net::TcpStream;
use crate::executor::{BoxFuture, Executor, Name, Role, Task};
use crate::signal::SimSignals;
use crate::signal::simulated::send_signal;
use crate::signal::unix::SignalKind;
use crate::time::sleep;
use machine::{Address, ConnId, Context, ListenerId, NodeId, catch_panic};
use parts::Parts;
use sim::Simulation;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use wire::http::Framing;

/// A core answers new requests with status 503 while it has at least `connections_max * TASKS_PER_CONNECTION_MAX` unfinished handlers and
/// spawned tasks.
const TASKS_PER_CONNECTION_MAX: usize = 4;
const BACKGROUND_RESTART_DELAY: Duration = Duration::from_secs(1);

/// One core's instance of an [`App`]. Tests use it as the service type when they run the app in a [simulation](crate::guide::web#testing).
pub struct AppService<S: 'static = (), M: Mode = ()> {
    app: App<S>,
    hooks: Rc<Hooks<S>>,
    stream_handlers: Vec<Starter<(TcpStream, Core<S>), ()>>,
    /// The listeners of the app. Those that tasks have opened belong to the executor.
    listeners: BTreeMap<ListenerId, Protocol>,
    core: Core<S>,
    parts: Parts<M::Storage>,
    /// This field is the last, because the destructors of the others may use the core.
    executor: Executor,
}

impl<S: 'static, M: Mode> AppService<S, M> {
    /// Runs a closure on this core's state, so that a test can inspect it.
    pub fn state<R>(&self, access: impl FnOnce(&mut S) -> R) -> R {
        let _scope = self.executor.enter();
        self.core.state(access)
    }

    #[cfg(feature = "test")]
    pub(crate) fn executor(&self) -> &Executor {
        &self.executor
    }

    fn spawn(&mut self, role: Role, name: Name, future: BoxFuture<()>) {
        self.executor.spawn(Task::new(role, name, future));
    }

    fn start_handler(&mut self, request: web::Request<'_, usize>, cx: &mut impl Context) {
        let web::Request { id, to: route, .. } = request;
        if self.is_busy() {
            return self.parts.server.refuse(id, 503, "the server is busy", cx);
        }
        let handshake = self.parts.server.handshake(&request, cx);
        let is_upload = self.app.settings.routes[route].is_upload && request.head.framing != Framing::None;
        let mut request = Request::new(request, self.parts.server.client_ip(id.conn()));
        if is_upload {
            request.parts =
                Some(self.parts.live.begin_upload(id, self.core.local.connection_waker(id.conn())));
        }
        let result = catching(self.hooks.handle(route, request, &handshake));
        let core = self.core.clone();
        let task = async move {
            let result = result.await;
            core.queue(Operation::Respond(Reply { id, handshake, result }, route));
        };
        self.spawn(Role::Work, self.parts.route_names[route].clone(), Box::pin(task));
    }

    fn is_busy(&self) -> bool {
        self.executor.unfinished() / TASKS_PER_CONNECTION_MAX
            >= self.app.settings.server.limits.connections_max
    }

    fn serve_accepted(&mut self, listener: ListenerId, conn: ConnId, from: Address, cx: &mut impl Context) {
        match self.listeners.get(&listener) {
            Some(Protocol::Http) => self.parts.server.on_open_from(conn, &from, cx),
            Some(&Protocol::Stream(handler)) => {
                let stream = self.executor.sockets.adopt(conn, from, cx);
                self.spawn(
                    Role::Work,
                    Name::STREAM,
                    self.stream_handlers[handler]((stream, self.core.clone())),
                );
            }
            None => self.executor.sockets.enqueue(listener, conn, from, cx),
        }
    }

    fn start_background(&mut self, index: usize) {
        let core = self.core.clone();
        let start = self.app.background[index].1();
        let task = async move {
            while let Err(error) = catching(start(core.clone())).await {
                log_task_error(&Name::BACKGROUND, &error);
                if core.local.is_shutting_down() {
                    break;
                }
                sleep(BACKGROUND_RESTART_DELAY).await;
            }
        };
        self.spawn(Role::Background, Name::BACKGROUND, Box::pin(task));
    }

    /// Continues all work that an event has made possible.
    fn advance(&mut self, cx: &mut impl Context) {
        let _scope = self.executor.enter();
        while let Some((request, status)) = self.parts.server.next_own_answer(Request::new) {
            if !self.is_busy() {
                let hooks = self.hooks.report(request, status);
                let task = async { _ = hooks.await.inspect_err(|error| log_handler_error(&HOOK, error)) };
                self.spawn(Role::Work, HOOK, Box::pin(task));
            }
        }
        self.executor.advance(&mut self.parts, cx);
    }

    fn with_storage(&mut self, handle: impl FnOnce(&mut M::Storage)) {
        if let Some(storage) = &mut self.parts.accesses.storage {
            handle(storage);
        }
    }
}

impl<S: 'static, M: Mode> Drop for AppService<S, M> {
    /// Drops the tasks and the state while their destructors can still use the core. They may refer to it, and would otherwise leak it.
    fn drop(&mut self) {
        let _scope = self.executor.enter();
        self.executor.drop_tasks();
        while catch_panic(|| self.core.next_operation().is_some()) != Ok(false) {}
        self.core.set_state(());
    }
}

impl<S: 'static, M: Mode> SimSignals for Simulation<AppService<S, M>> {
    fn send_signal(&mut self, node: NodeId, kind: SignalKind) {
        send_signal(self, node, kind, |service| &service.core.local);
    }
}
