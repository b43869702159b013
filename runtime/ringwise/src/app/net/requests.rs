//! The queue through which the streams and listeners of a core reach its service.

use super::connection::SharedConnection;
use crate::app::oneshot::Sender;
use machine::{Address, Dial};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::Waker;

pub(super) enum Request {
    Dial(SharedConnection, Box<Dial>),
    Flush(SharedConnection),
    Abort(SharedConnection),
    Close(SharedConnection),
    LocalAddress(SharedConnection, Sender<Option<SocketAddr>>),
    Listen { backlog: SharedBacklog, at: Box<Address>, is_tls: bool },
    StopListening(SharedBacklog),
}

pub(super) type SharedBacklog = Rc<RefCell<Backlog>>;

/// The state that a listener and the service share.
#[derive(Default)]
pub(super) struct Backlog {
    pub(super) bound: Option<Sender<Result<Address, Box<str>>>>,
    pub(super) connections: VecDeque<SharedConnection>,
    pub(super) acceptor: Option<Waker>,
}

#[derive(Clone, Default)]
pub(in crate::app) struct Requests(Rc<RefCell<VecDeque<Request>>>);

impl Requests {
    #[inline]
    pub(super) fn push(&self, request: Request) {
        self.0.borrow_mut().push_back(request);
    }

    #[inline]
    pub(super) fn pop(&self) -> Option<Request> {
        self.0.borrow_mut().pop_front()
    }
}
