//! The service's side of all streams and listeners of a core.

use super::connection::{Connection, SharedConnection, wake};
use super::requests::{Request, Requests, SharedBacklog};
use super::stream::TcpStream;
use machine::{Address, ConnId, Context, CoreId, DisconnectReason, Input, ListenerId, Listening, Parcel};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// A listener resets new connections while this many wait for its task.
const BACKLOG_MAX: usize = 16_384;
/// Only this many of the waiting connections are read, so that the input of the others stays in the kernel.
const BACKLOG_READ_MAX: usize = 16;

/// Each method for an event returns false if the connection or listener belongs to another component.
pub(in crate::app) struct Sockets {
    requests: Requests,
    /// The open connections, by the index of their ids.
    connections: Vec<Option<SharedConnection>>,
    listeners: BTreeMap<ListenerId, SharedBacklog>,
    /// The number of streams whose [home](Connection::home) is this core.
    pub(in crate::app) moved_streams: usize,
}

/// A parcel for the home of a stream that has been dropped.
pub(in crate::app) struct MovedStreamEnded;

/// A connection on its way to another core, and the task `T` that serves it there.
pub(in crate::app) struct Moving<T>(Connection, T);

impl Sockets {
    pub(in crate::app) fn new(requests: Requests) -> Self {
        Self { requests, connections: Vec::new(), listeners: BTreeMap::new(), moved_streams: 0 }
    }

    pub(in crate::app) fn stream_count(&self) -> usize {
        self.connections.iter().flatten().count()
    }

    /// Executes the requests that tasks have queued.
    #[inline]
    pub(in crate::app) fn execute_requests(&mut self, cx: &mut impl Context) {
        while let Some(request) = self.requests.pop() {
            self.execute(request, cx);
        }
    }

    fn execute(&mut self, request: Request, cx: &mut impl Context) {
        match request {
            Request::Dial(connection, dial) => self.insert(cx.dial(*dial), connection),
            Request::Flush(connection) => connection.borrow_mut().flush(cx),
            Request::Abort(connection) => self.remove(&connection).into_iter().for_each(|id| cx.abort(id)),
            Request::Close(connection) => self.close(&connection, cx),
            Request::LocalAddress(connection, result) => {
                result.send(connection.borrow().id.and_then(|id| cx.local_address(id)));
            }
            Request::Listen { backlog, at, is_tls } => {
                self.listeners.insert(if is_tls { cx.listen_tls(*at) } else { cx.listen(*at) }, backlog);
            }
            Request::StopListening(backlog) => {
                for (id, _) in self.listeners.extract_if(.., |_, known| Rc::ptr_eq(known, &backlog)) {
                    cx.close_listener(id);
                }
                backlog.take().connections.iter().for_each(|connection| self.close(connection, cx));
            }
        }
    }

    fn insert(&mut self, id: ConnId, connection: SharedConnection) {
        connection.borrow_mut().id = Some(id);
        if self.connections.len() <= id.index() {
            self.connections.resize(id.index() + 1, None);
        }
        self.connections[id.index()] = Some(connection);
    }

    fn remove(&mut self, connection: &SharedConnection) -> Option<ConnId> {
        connection.borrow_mut().id.take().inspect(|id| self.connections[id.index()] = None)
    }

    fn close(&mut self, connection: &SharedConnection, cx: &mut impl Context) {
        if let Some(id) = self.remove(connection) {
            cx.close(id);
        }
        if let Some(home) = connection.borrow_mut().home.take() {
            cx.send_parcel(home, Parcel::new(MovedStreamEnded, 1));
        }
    }

    /// Closes all streams after their output. Tasks that still use one get an error.
    pub(in crate::app) fn close_all(&mut self, cx: &mut impl Context) {
        for connection in self.connections.clone().iter().flatten() {
            self.close(connection, cx);
            connection.borrow_mut().on_close(DisconnectReason::Closed);
        }
    }

    #[inline]
    fn with(&self, id: ConnId, handle: impl FnOnce(&mut Connection)) -> bool {
        let connection = self.connections.get(id.index()).and_then(Option::as_ref);
        connection.map(|connection| handle(&mut connection.borrow_mut())).is_some()
    }

    fn add_accepted(&mut self, id: ConnId, from: Address, cx: &impl Context) -> SharedConnection {
        let connection = Rc::new(RefCell::new(Connection::new(from)));
        connection.borrow_mut().on_open(id, cx);
        self.insert(id, connection.clone());
        connection
    }

    /// Returns the stream of a connection that one of the app's own listeners has accepted.
    pub(in crate::app) fn adopt(&mut self, id: ConnId, from: Address, cx: &impl Context) -> TcpStream {
        TcpStream::new(self.add_accepted(id, from, cx), &self.requests)
    }

    /// Queues a connection for the task that owns the listener.
    pub(in crate::app) fn enqueue(
        &mut self,
        listener: ListenerId,
        id: ConnId,
        from: Address,
        cx: &mut impl Context,
    ) {
        let backlog =
            self.listeners.get(&listener).filter(|backlog| backlog.borrow().connections.len() < BACKLOG_MAX);
        let Some(backlog) = backlog.cloned() else { return cx.abort(id) };
        let mut backlog = backlog.borrow_mut();
        let connection = self.add_accepted(id, from, cx);
        if backlog.connections.len() >= BACKLOG_READ_MAX {
            connection.borrow_mut().pause(id, cx);
        }
        backlog.connections.push_back(connection);
        wake(&mut backlog.acceptor);
    }

    pub(in crate::app) fn on_listen(&self, listener: ListenerId, event: Listening) {
        if let Some(bound) =
            self.listeners.get(&listener).and_then(|backlog| backlog.borrow_mut().bound.take())
        {
            bound.send(match event {
                Listening::Bound(address) => Ok(address),
                Listening::Failed(why) => Err(why),
            });
        }
    }

    pub(in crate::app) fn on_dialled(&self, id: ConnId, cx: &impl Context) -> bool {
        self.with(id, |connection| connection.on_open(id, cx))
    }

    pub(in crate::app) fn on_bytes(&self, id: ConnId, input: &mut Input<'_>, cx: &mut impl Context) -> bool {
        self.with(id, |connection| {
            connection.on_bytes(id, input.bytes(), cx);
            input.consume(input.bytes().len());
        })
    }

    pub(in crate::app) fn on_writable(&self, id: ConnId) -> bool {
        self.with(id, Connection::on_writable)
    }

    pub(in crate::app) fn on_read_closed(&self, id: ConnId) -> bool {
        self.with(id, Connection::on_read_closed)
    }

    pub(in crate::app) fn on_close(&mut self, id: ConnId, reason: DisconnectReason) -> bool {
        let connection = self.connections.get_mut(id.index()).and_then(Option::take);
        connection.map(|connection| connection.borrow_mut().on_close(reason)).is_some()
    }

    /// Sends a [`Moving`] to another core. It arrives in `on_transfer`, or in `on_parcel` if the connection has already ended.
    pub(in crate::app) fn send<T: Send + 'static>(
        &mut self,
        stream: &TcpStream,
        to: CoreId,
        task: T,
        cx: &mut impl Context,
    ) {
        let id = self.remove(&stream.0.connection);
        let mut connection = stream.0.connection.borrow_mut().detach();
        self.moved_streams += usize::from(connection.home.is_none());
        connection.home.get_or_insert(cx.core());
        let bytes = size_of::<Moving<T>>() + connection.input.bytes().len();
        let parcel = Parcel::new(Moving(connection, task), bytes);
        let Some(id) = id else { return cx.send_parcel(to, parcel) };
        if let Err(parcel) = cx.transfer_connection(id, to, parcel) {
            cx.close(id);
            cx.send_parcel(to, parcel);
        }
    }

    pub(in crate::app) fn receive<T>(
        &mut self,
        id: Option<ConnId>,
        Moving(connection, task): Moving<T>,
        cx: &impl Context,
    ) -> (TcpStream, T) {
        let connection = Rc::new(RefCell::new(connection));
        // An `on_writable` event may have been lost on the way.
        if id.is_some_and(|id| cx.writable_bytes(id) > 0) {
            connection.borrow_mut().on_writable();
        }
        match id {
            Some(id) => self.insert(id, connection.clone()),
            None => connection.borrow_mut().on_close(DisconnectReason::Reset),
        }
        (TcpStream::new(connection, &self.requests), task)
    }
}
