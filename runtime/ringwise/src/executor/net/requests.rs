//! The queue through which the streams and listeners of a core reach its service.

use super::connection::SharedConnection;
use crate::executor::oneshot::{self, Sender};
use crate::executor::runtime_ended;
use crate::executor::signal::Signal;
use machine::task_sockets::Binding;
use machine::{Address, Dial, ListenerId, Ticket};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;

/// A TLS listener accepts without being asked until this many connections wait, because a client cannot connect without a handshake.
const TLS_AHEAD_MAX: usize = 16;

pub(super) enum Request {
    Dial(SharedConnection, Box<Dial>),
    ApplyChanges(SharedConnection),
    Abort(SharedConnection),
    Close(SharedConnection),
    Resolve(Ticket, Box<(Box<str>, Sender<io::Result<Vec<IpAddr>>>)>),
    Listen { backlog: SharedBacklog, at: Box<Address> },
    Accept(SharedBacklog),
    StopListening(SharedBacklog),
}

pub(super) type SharedBacklog = Rc<Backlog>;

/// The state that a listener and the service share.
#[derive(Default)]
pub(super) struct Backlog {
    pub(super) is_tls: bool,
    pub(super) id: Cell<Option<ListenerId>>,
    pub(super) bound: Cell<Option<Sender<io::Result<Binding>>>>,
    /// The results that no task has taken yet. Several can wait if other cores pass connections on, or if TLS handshakes end together.
    pub(super) accepted: RefCell<VecDeque<io::Result<SharedConnection>>>,
    /// Whether a request to accept is in progress.
    pub(super) is_accepting: Cell<bool>,
    /// Wakes the tasks that accept. It stays raised once the runtime has ended.
    pub(super) changed: Signal,
}

impl Backlog {
    pub(super) fn end(&self) {
        self.bound.take().into_iter().for_each(|bound| bound.send(Err(runtime_ended())));
        self.accepted.take();
        self.changed.raise();
    }
}

#[derive(Clone, Default)]
pub(crate) struct Requests(Rc<RefCell<VecDeque<Request>>>);

impl Requests {
    /// Requests a connection, unless a request is in progress.
    pub(super) fn accept(&self, backlog: &SharedBacklog) {
        if !backlog.is_accepting.replace(true) {
            self.push(Request::Accept(backlog.clone()));
        }
    }

    pub(super) fn accept_ahead(&self, backlog: &SharedBacklog) {
        if backlog.is_tls && backlog.accepted.borrow().len() < TLS_AHEAD_MAX {
            self.accept(backlog);
        }
    }

    pub(in crate::executor) async fn resolve(
        &self,
        ticket: Ticket,
        host: Box<str>,
    ) -> io::Result<Vec<IpAddr>> {
        let (sender, found) = oneshot::channel();
        self.push(Request::Resolve(ticket, Box::new((host, sender))));
        found.await
    }

    #[inline]
    pub(super) fn push(&self, request: Request) {
        self.0.borrow_mut().push_back(request);
    }

    #[inline]
    pub(super) fn pop(&self) -> Option<Request> {
        if self.0.borrow().is_empty() { None } else { self.0.borrow_mut().pop_front() }
    }
}
