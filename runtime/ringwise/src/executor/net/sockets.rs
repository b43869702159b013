//! The service's side of all streams and listeners of a core.

use super::connection::{Connection, Recipient, SharedConnection};
use super::failure::Failure;
use super::requests::{Request, Requests, SharedBacklog};
use super::stream::TcpStream;
use crate::executor::oneshot::Sender;
use crate::executor::run_queue::RunQueue;
use crate::executor::runtime_ended;
use machine::task_sockets::{Binding, SocketEvent};
use machine::{
    Address, ConnId, Context, CoreId, DisconnectReason, ListenerId, Listening, LookupError, Parcel, Ticket,
    errno,
};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// A listener resets new connections while this many have left the kernel's backlog and wait for its task.
const BACKLOG_MAX: usize = 16_384;
/// Only this many of the waiting connections are read, so that the input of the others stays in the kernel.
const BACKLOG_READ_MAX: usize = 16;

/// Each method for an event returns false if the connection or listener belongs to another component.
pub(crate) struct Sockets {
    requests: Requests,
    /// Each accept suspends its task. That task gets priority, or a busy core would accept one connection for each pass of this queue.
    run_queue: Rc<RunQueue>,
    /// The open connections, by the index of their ids.
    connections: Vec<Option<SharedConnection>>,
    listeners: BTreeMap<ListenerId, SharedBacklog>,
    /// The lookups of host names, by their tickets.
    lookups: BTreeMap<u64, Sender<io::Result<Vec<IpAddr>>>>,
    /// The connections that have held back output since the last [release](Self::release_output).
    held: Vec<Weak<RefCell<Connection>>>,
    has_budget: bool,
    /// How often input has arrived for a stream in this turn, and in the last turn that had any.
    inputs: usize,
    previous_inputs: usize,
}

/// A connection on its way to another core, and the task `T` that serves it there.
pub(in crate::executor) struct Moving<T>(Connection, T);

impl Sockets {
    pub(in crate::executor) fn new(requests: Requests, run_queue: Rc<RunQueue>, has_budget: bool) -> Self {
        Self {
            requests,
            run_queue,
            connections: Vec::new(),
            listeners: BTreeMap::new(),
            lookups: BTreeMap::new(),
            held: Vec::new(),
            has_budget,
            inputs: 0,
            previous_inputs: 0,
        }
    }

    pub(in crate::executor) fn stream_count(&self) -> usize {
        self.connections.iter().flatten().count()
    }

    /// Executes the requests that tasks have queued.
    #[inline(always)]
    pub(in crate::executor) fn execute_requests(&mut self, cx: &mut impl Context) {
        while let Some(request) = self.requests.pop() {
            self.execute(request, cx);
        }
    }

    /// Like [`execute_requests`](Self::execute_requests), after a poll that waits for another core. Returns true if the caller must
    /// schedule a [release](Self::release_output).
    #[inline(never)]
    pub(in crate::executor) fn hold_output(&mut self, cx: &mut impl Context) -> bool {
        let had_none = self.held.is_empty();
        while let Some(request) = self.requests.pop() {
            match request {
                Request::ApplyChanges(connection) if connection.borrow().may_hold_output() => {
                    if connection.borrow_mut().hold_output() {
                        self.held.push(Rc::downgrade(&connection));
                    }
                }
                request => self.execute(request, cx),
            }
        }
        had_none && !self.held.is_empty()
    }

    pub(in crate::executor) fn release_output(&mut self, cx: &mut impl Context) {
        for connection in self.held.drain(..).filter_map(|connection| connection.upgrade()) {
            connection.borrow_mut().end_hold(cx);
        }
    }

    #[inline(never)]
    fn execute(&mut self, request: Request, cx: &mut impl Context) {
        match request {
            Request::Dial(connection, dial) => self.insert(cx.dial(*dial), connection, cx),
            Request::ApplyChanges(connection) => connection.borrow_mut().apply_changes(cx),
            Request::Abort(connection) => self.remove(&connection).into_iter().for_each(|id| cx.abort(id)),
            Request::Close(connection) => self.close(&connection, cx),
            Request::Resolve(ticket, lookup) => {
                let (host, found) = *lookup;
                self.lookups.insert(ticket.0, found);
                cx.resolve(ticket, &host);
            }
            Request::Listen { backlog, at } => {
                let id = cx.task_sockets().bind(*at, backlog.is_tls);
                backlog.id.set(Some(id));
                self.listeners.insert(id, backlog);
            }
            Request::Accept(backlog) => {
                backlog.id.get().into_iter().for_each(|id| cx.task_sockets().accept(id))
            }
            Request::StopListening(backlog) => {
                if let Some(id) = backlog.id.take() {
                    self.listeners.remove(&id);
                    cx.task_sockets().close_listener(id);
                }
                for connection in backlog.accepted.take().into_iter().flatten() {
                    self.requests.push(Request::Abort(connection));
                }
            }
        }
    }

    fn insert(&mut self, id: ConnId, connection: SharedConnection, cx: &mut impl Context) {
        connection.borrow_mut().id = Some(id);
        if self.has_budget {
            let mut connection = connection.borrow_mut();
            connection.charge.get_or_insert_default().bind(self.run_queue.inbox.clone(), id);
            connection.recount(cx);
        }
        if self.connections.len() <= id.index() {
            self.connections.resize(id.index() + 1, None);
        }
        let previous = self.connections[id.index()].replace(connection);
        debug_assert!(previous.is_none(), "two streams have the same connection");
    }

    fn remove(&mut self, connection: &SharedConnection) -> Option<ConnId> {
        connection.borrow_mut().id.take().inspect(|id| self.connections[id.index()] = None)
    }

    fn close(&mut self, connection: &SharedConnection, cx: &mut impl Context) {
        connection.borrow_mut().end_hold(cx);
        match self.remove(connection) {
            Some(id) if connection.borrow().extras().linger == Some(Duration::ZERO) => {
                cx.task_sockets().send_and_reset(id)
            }
            Some(id) => cx.close(id),
            None => {}
        }
    }

    /// Closes all streams after their output. Tasks that still use one get an error.
    pub(in crate::executor) fn close_all(&mut self, cx: &mut impl Context) {
        for connection in self.connections.clone().iter().flatten() {
            self.close(connection, cx);
            connection.borrow_mut().on_close(Failure::Os(errno::EPIPE.0));
        }
    }

    /// Fails all current and later operations of the streams and listeners.
    pub(in crate::executor) fn end(&mut self) {
        for connection in self.connections.drain(..).flatten() {
            connection.borrow_mut().on_close(Failure::Os(errno::EPIPE.0));
        }
        self.listeners.values().for_each(|backlog| backlog.end());
        std::mem::take(&mut self.lookups).into_values().for_each(|lookup| lookup.send(Err(runtime_ended())));
    }

    #[inline]
    fn with(&self, id: ConnId, handle: impl FnOnce(&mut Connection)) -> bool {
        let connection = self.connections.get(id.index()).and_then(Option::as_ref);
        connection.map(|connection| handle(&mut connection.borrow_mut())).is_some()
    }

    fn add_accepted(&mut self, id: ConnId, from: Address, cx: &mut impl Context) -> SharedConnection {
        let connection = Rc::new(RefCell::new(Connection::new(from)));
        connection.borrow_mut().on_open(id, cx);
        self.insert(id, connection.clone(), cx);
        connection
    }

    /// Returns the stream of a connection that one of the service's own listeners has accepted.
    pub(crate) fn adopt(&mut self, id: ConnId, from: Address, cx: &mut impl Context) -> TcpStream {
        TcpStream::new(self.add_accepted(id, from, cx), &self.requests)
    }

    /// Queues a connection for the task that owns the listener.
    pub(crate) fn enqueue(&mut self, listener: ListenerId, id: ConnId, from: Address, cx: &mut impl Context) {
        let backlog =
            self.listeners.get(&listener).filter(|backlog| backlog.accepted.borrow().len() < BACKLOG_MAX);
        let Some(backlog) = backlog.cloned() else { return cx.abort(id) };
        let mut accepted = backlog.accepted.borrow_mut();
        let connection = self.add_accepted(id, from, cx);
        if accepted.len() >= BACKLOG_READ_MAX {
            connection.borrow_mut().pause(id, cx);
        }
        accepted.push_back(Ok(connection));
        self.run_queue.prioritize(|| backlog.changed.wake_waiters());
    }

    pub(crate) fn on_event(&self, event: SocketEvent, cx: &mut impl Context) {
        match event {
            SocketEvent::Bound(listener, result) => {
                if let Some(bound) = self.listeners.get(&listener).and_then(|backlog| backlog.bound.take()) {
                    bound.send(result);
                }
            }
            SocketEvent::AcceptEnded(listener, result) => {
                let Some(backlog) = self.listeners.get(&listener) else { return };
                backlog.is_accepting.set(false);
                backlog.accepted.borrow_mut().extend(result.err().map(Err));
                self.requests.accept_ahead(backlog);
                self.run_queue.prioritize(|| backlog.changed.wake_waiters());
            }
            SocketEvent::Flushed(ids) => ids.iter().for_each(|id| _ = self.with(*id, Connection::on_flushed)),
            SocketEvent::Readable(id) => _ = self.with(id, |connection| connection.on_readable(id, cx)),
            SocketEvent::FlushBlocked(id) => {
                _ = self.with(id, |connection| connection.on_flush_blocked(id, cx))
            }
            SocketEvent::Reset(id) => {
                self.with(id, |connection| {
                    connection.fail_output(Failure::of(id, DisconnectReason::Reset, cx))
                });
            }
            SocketEvent::Discarded(bytes) => {
                let message = format_args!("the exit discards {bytes} bytes that slow peers have not read");
                crate::logger::report_failure(log::Level::Warn, module_path!(), message);
            }
        }
    }

    /// Handles the result of a bind through a context that only emulates the sockets of tasks.
    pub(crate) fn on_listen(&self, listener: ListenerId, event: Listening, cx: &mut impl Context) {
        let result = match event {
            Listening::Bound(address) => Ok(Binding { address, guard: None }),
            Listening::Failed(why) => Err(io::Error::other(&*why)),
        };
        self.on_event(SocketEvent::Bound(listener, result), cx);
    }

    pub(crate) fn on_resolved(&mut self, ticket: Ticket, found: Result<Vec<IpAddr>, LookupError>) {
        if let Some(lookup) = self.lookups.remove(&ticket.0) {
            lookup.send(found.map_err(io::Error::other));
        }
    }

    pub(crate) fn on_dialled(&self, id: ConnId, cx: &mut impl Context) -> bool {
        self.with(id, |connection| connection.on_open(id, cx))
    }

    /// Returns the stream for new input.
    #[inline]
    pub(in crate::executor) fn recipient(&mut self, id: ConnId) -> Option<Recipient> {
        let connection = self.connections.get(id.index())?.clone()?;
        self.inputs += 1;
        Some(Recipient { connection, is_alone: self.inputs == 1 && self.previous_inputs <= 1 })
    }

    #[inline]
    pub(in crate::executor) fn end_turn(&mut self) {
        if self.inputs > 0 {
            self.previous_inputs = std::mem::take(&mut self.inputs);
        }
    }

    #[cold]
    pub(in crate::executor) fn recount(&self, id: ConnId, cx: &mut impl Context) {
        self.with(id, |connection| connection.recount(cx));
    }

    pub(crate) fn on_writable(&self, id: ConnId, cx: &mut impl Context) -> bool {
        self.with(id, |connection| {
            connection.notice_drain(id, cx);
            connection.on_writable();
        })
    }

    pub(crate) fn on_read_closed(&self, id: ConnId, cx: &mut impl Context) -> bool {
        self.with(id, |connection| connection.on_read_closed(Failure::of(id, DisconnectReason::Closed, cx)))
    }

    pub(crate) fn on_close(&mut self, id: ConnId, reason: DisconnectReason, cx: &mut impl Context) -> bool {
        let connection = self.connections.get_mut(id.index()).and_then(Option::take);
        connection.map(|connection| connection.borrow_mut().on_close(Failure::of(id, reason, cx))).is_some()
    }

    /// Sends a [`Moving`] to another core. It arrives in `on_transfer`, or in `on_parcel` if the connection has already ended.
    pub(in crate::executor) fn send<T: Send + 'static>(
        &mut self,
        stream: &TcpStream,
        to: CoreId,
        task: T,
        cx: &mut impl Context,
    ) {
        stream.0.connection.borrow_mut().end_hold(cx);
        let id = self.remove(&stream.0.connection);
        let connection = stream.0.connection.borrow_mut().detach();
        let bytes = size_of::<Moving<T>>() + connection.input.bytes().len();
        let parcel = Parcel::new(Moving(connection, task), bytes);
        let Some(id) = id else { return cx.send_parcel(to, parcel) };
        if let Err(parcel) = cx.transfer_connection(id, to, parcel) {
            cx.close(id);
            cx.send_parcel(to, parcel);
        }
    }

    pub(in crate::executor) fn receive<T>(
        &mut self,
        id: Option<ConnId>,
        Moving(connection, task): Moving<T>,
        cx: &mut impl Context,
    ) -> (TcpStream, T) {
        let connection = Rc::new(RefCell::new(connection));
        // An `on_writable` event may have been lost on the way.
        if id.is_some_and(|id| cx.writable_bytes(id) > 0) {
            connection.borrow_mut().on_writable();
        }
        match id {
            Some(id) => self.insert(id, connection.clone(), cx),
            None => connection.borrow_mut().on_close(Failure::RESET),
        }
        (TcpStream::new(connection, &self.requests), task)
    }
}
