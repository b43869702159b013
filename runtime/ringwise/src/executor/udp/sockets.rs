//! Passes the requests of a core's UDP sockets to the runtime, and its events to their tasks.

use super::direct::Direct;
use crate::executor::oneshot::Sender;
use crate::executor::runtime_ended;
use crate::executor::signal::Signal;
use crate::executor::wait_list::WaitList;
use machine::udp::{Datagram, UdpAddresses, UdpEvent, UdpId, UdpOptions, UdpRequest};
use machine::{Context, RuntimeRequests};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

/// The state that a socket and the service share.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) bound: Cell<Option<Sender<io::Result<(SocketAddr, UdpOptions)>>>>,
    /// `None` in a simulation, and once the runtime has ended.
    pub(super) direct: RefCell<Option<Direct>>,
    pub(super) connecting: RefCell<VecDeque<Sender<io::Result<()>>>>,
    /// The result of the last successful `connect`, even if its future was dropped.
    pub(super) connected: Cell<Option<UdpAddresses>>,
    /// The rest of a simulated socket's last batch. The next one is requested only when a task finds this empty.
    pub(super) received: RefCell<VecDeque<io::Result<Datagram>>>,
    pub(super) is_receiving: Cell<bool>,
    /// Wakes the tasks that receive. It stays raised once the runtime has ended.
    pub(super) arrival: Signal,
    pub(super) unsent: WaitList<(Datagram, Sender<io::Result<()>>)>,
    sending: RefCell<Option<Sender<io::Result<()>>>>,
}

pub(super) enum Request {
    Bind {
        shared: Rc<Shared>,
        at: SocketAddr,
        is_shared: bool,
    },
    /// The runtime gets this request unchanged.
    Forward(UdpRequest),
    Send,
    Close,
}

#[derive(Clone, Default)]
pub(crate) struct UdpQueue(Rc<RefCell<VecDeque<(UdpId, Request)>>>);

impl UdpQueue {
    pub(super) fn push(&self, id: UdpId, request: Request) {
        self.0.borrow_mut().push_back((id, request));
    }

    #[inline]
    fn pop(&self) -> Option<(UdpId, Request)> {
        self.0.borrow_mut().pop_front()
    }
}

#[derive(Default)]
pub(in crate::executor) struct UdpSockets(BTreeMap<UdpId, Rc<Shared>>);

impl UdpSockets {
    #[inline]
    pub(in crate::executor) fn start_waiting(&mut self, queue: &UdpQueue, cx: &mut impl Context) {
        while let Some((id, request)) = queue.pop() {
            self.start(id, request, cx);
        }
    }

    fn start(&mut self, id: UdpId, request: Request, cx: &mut impl Context) {
        match request {
            Request::Bind { shared, at, is_shared } => {
                self.0.insert(id, shared);
                cx.runtime_requests().udp_request(id, UdpRequest::Bind { at, is_shared });
            }
            Request::Forward(request) => cx.runtime_requests().udp_request(id, request),
            Request::Send => self.0[&id].send_next(id, cx),
            Request::Close => {
                self.0.remove(&id);
                cx.runtime_requests().udp_request(id, UdpRequest::Close);
            }
        }
    }

    /// Fails all current and later operations of the sockets.
    pub(in crate::executor) fn end(&self) {
        for socket in self.0.values() {
            socket.bound.take().into_iter().for_each(|bound| bound.send(Err(runtime_ended())));
            let unsent = std::iter::from_fn(|| socket.unsent.pop()).map(|(_, result)| result);
            let waiting = unsent.chain(socket.sending.take()).chain(socket.connecting.take());
            waiting.for_each(|result| result.send(Err(runtime_ended())));
            socket.direct.take();
            socket.arrival.raise();
        }
    }

    pub(in crate::executor) fn on_event(&self, id: UdpId, event: UdpEvent, cx: &mut impl Context) {
        let Some(socket) = self.0.get(&id) else { return };
        match event {
            UdpEvent::Bound(result) => {
                socket.bound.take().expect("a socket is bound once").send(result.map(|binding| {
                    socket.direct.replace(binding.direct.map(Direct::new));
                    (binding.address, binding.options)
                }));
            }
            UdpEvent::Connected(result) => {
                let sender = socket.connecting.borrow_mut().pop_front().expect("a connect has one result");
                sender.send(result.map(|addresses| socket.connected.set(Some(*addresses))));
            }
            UdpEvent::Received(batch) => {
                socket.is_receiving.set(false);
                socket.direct.borrow_mut().iter_mut().for_each(Direct::on_readable);
                socket.received.borrow_mut().extend(batch);
                socket.arrival.wake_waiters();
            }
            UdpEvent::Sent(result) => {
                socket.sending.take().expect("a send has one result").send(result);
                socket.send_next(id, cx);
            }
        }
    }
}

impl Shared {
    /// The kernel reports an error once, to the next send or receive. This returns an error that a simulated socket has given to a dropped receive.
    pub(super) fn take_error(&self) -> Option<io::Error> {
        let mut received = self.received.borrow_mut();
        let index = received.iter().position(Result::is_err)?;
        received.remove(index)?.err()
    }

    /// Returns `None` if the runtime must send the datagram, for example after earlier ones.
    pub(super) fn send_directly(&self, bytes: &[u8], to: SocketAddr) -> Option<io::Result<usize>> {
        let is_next = self.unsent.is_empty() && self.sending.borrow().is_none();
        self.direct.borrow().as_ref().filter(|_| is_next)?.send(bytes, to)
    }

    fn send_next(&self, id: UdpId, cx: &mut impl Context) {
        let mut sending = self.sending.borrow_mut();
        if sending.is_none()
            && let Some((datagram, result)) = self.unsent.pop()
        {
            *sending = Some(result);
            self.direct.borrow_mut().iter_mut().for_each(|direct| direct.has_new_options = false);
            cx.runtime_requests().udp_request(id, UdpRequest::Send(datagram));
        }
    }
}
