//! Listening and accepting on one core, and balancing accepted connections between cores.

use super::addresses::{Joined, PortGuard};
use super::bind_error::BindError;
use super::shortage::{RECLAIM_INTERVAL, has_backlog};
use super::socket::{BACKLOG, claim};
use super::{Acceptor, Accepts, Listener, Listeners, TlsMode};
use crate::connections::{AwaitedPreamble, disconnect_reason};
use crate::context::{CoreContext, PendingEvent};
use crate::driver::Ring;
use crate::io_uring::{Op, Tag};
use crate::lifecycle::commands::CoreCommand;
use crate::timers::RuntimeTimer;
use machine::shortage::is_shortage;
use machine::task_sockets::{Binding, SocketEvent};
use machine::{Address, CoreId, DisconnectReason, Instant, ListenerId, Listening, Opened};
use socket2::{SockAddr, SockRef, Socket};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// If descriptors or memory run out, a listener waits this long before it tries to accept again.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The largest tolerated difference between the connection counts of two cores. If the accepting core's count exceeds
/// that of the least busy core by more than this, the accepting core passes the new connection to that core.
const IMBALANCE_MAX: usize = 1;
/// Each connection that has [just ended](super::turnover) on the accepting core raises that tolerance by one, up to this many.
const TURNOVER_MAX: usize = 16;
/// After an accept, the connection counts of at most this many cores are compared, because reading each count costs a
/// cache miss. On a machine with more cores, consecutive accepts look at different cores.
const COMPARED_MAX: usize = 4;

impl Listeners {
    fn accept(&mut self, ring: &mut Ring, listener: u32, fd: RawFd) {
        self.accepting += 1;
        let tag = Tag::new(Op::Accept, listener, 0);
        if self.reserve.is_near() { ring.accept_once(fd, tag) } else { ring.accept(fd, tag) }
    }

    fn admit(&mut self, listener: u32, fd: RawFd, now: Instant) -> bool {
        self.reserve.admit_accepted(fd, self.is_for_nodes(listener), now)
    }

    pub(super) fn is_for_nodes(&self, listener: u32) -> bool {
        self.for_nodes.contains(&self.all[listener as usize].id)
    }
}

impl<M> CoreContext<M> {
    pub(crate) fn start_listening(&mut self, at: Address) -> ListenerId {
        self.add_listeners(|cx, id| cx.open_listeners(id, at, Acceptor::EachCore))
    }

    pub(crate) fn start_listening_for_nodes(&mut self, at: Address) -> ListenerId {
        let id = self.start_listening(at);
        self.listeners.for_nodes.push(id);
        id
    }

    pub(crate) fn start_listening_through_first_core(&mut self, at: SocketAddr) -> ListenerId {
        self.add_listeners(|cx, id| cx.open_listeners(id, at.into(), Acceptor::FirstCore))
    }

    pub(crate) fn start_listening_with_tls(&mut self, at: Address) -> ListenerId {
        self.add_listeners(|cx, id| cx.open_tls_listeners(id, at))
    }

    pub(crate) fn start_listening_on_request(&mut self, at: Address, is_tls: bool) -> ListenerId {
        let id = ListenerId(self.listeners.next_id);
        self.listeners.next_id += 1;
        let result = self.add_listeners_on_request(id, at, is_tls);
        self.pending.push_back(PendingEvent::Socket(SocketEvent::Bound(id, result).into()));
        id
    }

    fn add_listeners_on_request(
        &mut self,
        id: ListenerId,
        mut address: Address,
        is_tls: bool,
    ) -> io::Result<Binding> {
        if self.listeners.all.iter().any(|own| !own.is_removed && own.at.as_ref() == Some(&address)) {
            return Err(io::Error::from_raw_os_error(libc::EADDRINUSE));
        }
        let mut claimed = None;
        if let Address::Ip(at) = &mut address {
            let claim = |at| claim(at).inspect(|(found, _)| claimed = Some(*found));
            *at = self.listeners.addresses.reserve_with(*at, claim).map_err(|error| error.cause)?;
        }
        let at = address.clone();
        let opened = if is_tls {
            self.open_tls_listeners(id, at)
        } else {
            self.open_listeners(id, at, Acceptor::EachCore)
        };
        if let (Err(_), Some(at)) = (&opened, claimed) {
            self.listeners.addresses.release_if_unused(at);
        }
        let (opened, _) = opened.map_err(|error| error.cause)?;
        let mut guards = Vec::new();
        for socket in opened.iter().filter_map(|listener| listener.fd.as_ref()).map(SockRef::from) {
            socket.set_nonblocking(true)?;
            if let Some(at) = socket.local_addr()?.as_socket() {
                let inode = super::socket::inode_of(&socket)?;
                guards.push(PortGuard { addresses: self.listeners.addresses.clone(), at, inode });
            }
        }
        for listener in opened {
            self.add_listener(Listener { accepts: Accepts::OnRequest { is_polled: false }, ..listener });
        }
        Ok(Binding { address, guard: Some(Box::new(guards)) })
    }

    fn add_listeners(
        &mut self,
        open: impl FnOnce(&Self, ListenerId) -> Result<(Vec<Listener>, Vec<Address>), BindError>,
    ) -> ListenerId {
        let id = ListenerId(self.listeners.next_id);
        let (opened, events) = match open(self, id) {
            Ok((opened, bound)) => (opened, bound.into_iter().map(Listening::Bound).collect()),
            Err(BindError { sentence, .. }) => {
                (vec![Listener::without_socket(id)], vec![Listening::Failed(sentence.into())])
            }
        };
        opened.into_iter().for_each(|listener| self.add_listener(listener));
        self.pending.extend(events.into_iter().map(|event| PendingEvent::Listening(id, event)));
        id
    }

    fn add_listener(&mut self, listener: Listener) {
        let fd = listener.fd.as_ref().filter(|_| listener.accepts == Accepts::Always).map(AsRawFd::as_raw_fd);
        let index = self.listeners.insert(listener);
        if let Some(fd) = fd {
            self.listeners.accept(&mut self.ring, index, fd);
        }
        // The shutdown waits until no accept request is left.
        if self.lifecycle.is_stopping_accept() {
            self.stop_accepting(index);
        }
    }

    fn open_tls_listeners(
        &self,
        id: ListenerId,
        at: Address,
    ) -> Result<(Vec<Listener>, Vec<Address>), BindError> {
        if !self.handshakes.can_accept() {
            return Err(BindError::misuse(format!(
                "cannot accept TLS on {at} without a certificate: pass one to `Runtime::tls`"
            )));
        }
        let (mut opened, bound) = self.open_listeners(id, at, Acceptor::EachCore)?;
        opened.iter_mut().for_each(|listener| listener.policy.tls = TlsMode::Required);
        Ok((opened, bound))
    }

    /// Opens this core's sockets for an address. Also returns the addresses at which they listen.
    fn open_listeners(
        &self,
        id: ListenerId,
        at: Address,
        acceptor: Acceptor,
    ) -> Result<(Vec<Listener>, Vec<Address>), BindError> {
        match at {
            Address::Ip(at) => {
                let (core, keepalive) = (self.shard.core, self.limits.keepalive);
                let addresses = &self.listeners.addresses;
                let at = addresses
                    .with_earlier_port(at, self.listeners.all.iter().filter_map(Listener::ip_address));
                let joined = match acceptor {
                    Acceptor::EachCore => addresses.join(at, (core, self.shard.cores.into()), keepalive),
                    Acceptor::FirstCore if core == CoreId(0) => addresses.join(at, (core, 1), keepalive),
                    Acceptor::FirstCore => addresses.join_without_sockets(at, core),
                };
                let Joined { sockets, at, bound, shared_by } = joined?;
                let policy = self.listeners.addresses.policy(at);
                let listener = |fd| Listener {
                    fd,
                    at: Some(at.into()),
                    shared_by: shared_by.clone(),
                    policy: policy.clone(),
                    acceptor,
                    ..Listener::without_socket(id)
                };
                let mut opened: Vec<Listener> =
                    sockets.into_iter().map(|socket| listener(Some(socket.into()))).collect();
                if opened.is_empty() {
                    opened.push(listener(None));
                }
                if let Some(second) = policy.second_port {
                    opened.extend(self.open_listeners(id, second.into(), acceptor)?.0);
                }
                Ok((opened, bound))
            }
            Address::Unix(ref path) => {
                let refusal = |error: io::Error| BindError::new(path, error.to_string(), error);
                let (socket, shared_by) = self.listeners.addresses.open_path(path).map_err(refusal)?;
                let fd = Some(socket.try_clone().map_err(refusal)?.into());
                shared_by.set(self.shard.core.index(), true);
                let listener = Listener {
                    fd,
                    at: Some(at.clone()),
                    unix_socket: Some(socket),
                    shared_by,
                    ..Listener::without_socket(id)
                };
                Ok((vec![listener], vec![at]))
            }
            Address::Name(host, port) => Err(BindError::misuse(format!(
                "cannot listen on a host name ({host}:{port}): use an IP address"
            ))),
        }
    }

    /// Accepts one connection from each socket of a task's listener. After a shutdown has closed the sockets, the request never ends.
    pub(crate) fn accept_on_request(&mut self, id: ListenerId) {
        for index in 0..self.listeners.all.len() as u32 {
            let listener = &mut self.listeners.all[index as usize];
            let is_idle = listener.accepts == Accepts::OnRequest { is_polled: false }
                && !self.listeners.stalled.contains(&index);
            let Some(fd) = listener.fd.as_ref().filter(|_| listener.id == id && is_idle) else { continue };
            match SockRef::from(fd).accept() {
                Ok((connection, peer)) => {
                    self.assign_accepted(index, connection.into(), Some(peer));
                    self.end_accept_request(index, Ok(()));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    listener.accepts = Accepts::OnRequest { is_polled: true };
                    self.listeners.accepting += 1;
                    self.ring.poll_once(fd.as_raw_fd(), libc::POLLIN, Tag::new(Op::Accept, index, 0));
                }
                Err(error) => {
                    self.stall(index);
                    self.end_accept_request(index, Err(error));
                }
            }
        }
    }

    fn end_accept_request(&mut self, index: u32, result: io::Result<()>) {
        let event = SocketEvent::AcceptEnded(self.listeners.all[index as usize].id, result);
        self.pending.push_back(PendingEvent::Socket(event.into()));
    }

    fn polled_backlog(&mut self, index: u32, result: i32) {
        self.listeners.all[index as usize].accepts = Accepts::OnRequest { is_polled: false };
        self.listeners.accepting -= 1;
        match self.listeners.closing.remove(&index) {
            Some(fd) => self.close_listening_socket(index, fd.into()),
            None if result < 0 => self.stall(index),
            None => self.end_accept_request(index, Ok(())),
        }
    }

    /// Closes a socket that has no accept request. In a shutdown, a task first gets the backlog, unless a new process will serve it.
    pub(super) fn close_listening_socket(&mut self, index: u32, socket: Socket) {
        let listener = &self.listeners.all[index as usize];
        let survives =
            listener.unix_socket.is_none() && self.listeners.addresses.has_successor.load(Ordering::Relaxed);
        if listener.accepts != Accepts::Always && !listener.is_removed && !survives {
            self.accept_queued(index, &socket);
        }
        self.listeners.release(index, socket);
    }

    fn stall(&mut self, index: u32) {
        self.listeners.stalled.push(index);
        let pause = if self.listeners.is_proxy() { RECLAIM_INTERVAL } else { RETRY_AFTER };
        self.runtime_timers.set(RuntimeTimer::Accept, self.now.at + pause);
    }

    /// Gives a new connection to this core, or to a less busy one.
    fn assign_accepted(&mut self, index: u32, fd: OwnedFd, peer: Option<SockAddr>) {
        let listener = &self.listeners.all[index as usize];
        let has_socket = listener.fd.is_some();
        match (listener.at.clone(), self.choose_other_core(index)) {
            _ if !self.listeners.admit(index, fd.as_raw_fd(), self.now.at) => drop(fd),
            _ if !has_socket => self.add_without_socket(index, fd),
            (Some(at), Some(core)) => {
                self.channels.handles().command(core, CoreCommand::Accepted(at, fd));
            }
            (_, _) => self.add_accepted(index, fd, peer),
        }
    }

    /// Handles a completion of an accept request, or of the poll that replaces it. `more` is true if the request remains active.
    pub(crate) fn accepted(&mut self, index: u32, result: i32, more: bool) {
        let Some(listener) = self.listeners.all.get(index as usize) else { return };
        if listener.accepts != Accepts::Always {
            return self.polled_backlog(index, result);
        }
        let listening = listener.fd.as_ref().map(AsRawFd::as_raw_fd);
        if result >= 0 {
            // SAFETY: the kernel has just created this descriptor, and it has no other owner.
            let fd = unsafe { OwnedFd::from_raw_fd(result) };
            self.assign_accepted(index, fd, None);
        }
        self.listeners.accepting -= usize::from(!more);
        if !more && let Some(fd) = self.listeners.closing.remove(&index) {
            let socket = fd.into();
            self.accept_queued(index, &socket);
            self.listeners.release(index, socket);
        }
        let Some(listening) = listening else { return };
        if !more {
            if is_shortage(&io::Error::from_raw_os_error(-result))
                || self.listeners.must_wait(index, &self.connections, self.channels.handles(), self.now.at)
            {
                self.listeners.report_shortage(self.channels.handles(), self.now.at);
                self.stall(index);
            } else {
                self.listeners.accept(&mut self.ring, index, listening);
            }
        } else if self.listeners.reserve.is_near() {
            // The last completion of the multishot request starts a single accept.
            self.ring.cancel(Tag::new(Op::Accept, index, 0));
        }
    }

    /// Accepts the connections that remain in a socket's backlog after its accept request has been cancelled.
    ///
    /// In a hot upgrade, both processes wait on the same socket, and the kernel wakes only one of their accept requests
    /// for each new connection. If the kernel wakes the old process's request, and that request is cancelled before it
    /// runs, the connection stays in the backlog. The new process would not notice it until another client connects.
    fn accept_queued(&mut self, index: u32, socket: &Socket) {
        // The socket becomes non-blocking in the new process too. That is harmless, because the flag has no effect on the accept requests
        // of io_uring, and the epoll driver sets it anyway.
        if self.lifecycle.is_finished() || socket.set_nonblocking(true).is_err() {
            return;
        }
        for (connection, _) in (0..BACKLOG).map_while(|_| socket.accept().ok()) {
            if self.listeners.admit(index, connection.as_raw_fd(), self.now.at) {
                self.add_accepted(index, connection.into(), None);
            }
        }
    }

    pub(crate) fn accept_again(&mut self) {
        for index in std::mem::take(&mut self.listeners.stalled) {
            let listener = &self.listeners.all[index as usize];
            if listener.accepts != Accepts::Always {
                self.end_accept_request(index, Ok(()));
            } else if let Some(fd) = listener.fd.as_ref().map(AsRawFd::as_raw_fd) {
                if !self.listeners.must_wait(index, &self.connections, self.channels.handles(), self.now.at) {
                    self.listeners.accept(&mut self.ring, index, fd);
                    continue;
                }
                if has_backlog(fd) {
                    self.listeners.report_shortage(self.channels.handles(), self.now.at);
                }
                self.stall(index);
            }
        }
    }

    /// Compares up to `COMPARED_MAX` cores that share this listener. Returns the least busy of them if that core has fewer connections than
    /// this core, by more than the tolerated difference, or if this core must not keep the connection.
    fn choose_other_core(&mut self, listener: u32) -> Option<CoreId> {
        let Listener { shared_by, acceptor, unix_socket, .. } = &self.listeners.all[listener as usize];
        // Differences even out only if the kernel spreads the connections over a socket for each core.
        let turnover = match (acceptor, unix_socket) {
            (Acceptor::EachCore, None) => self.listeners.turnover.ended(self.now.at, self.connections.len()),
            (Acceptor::EachCore, Some(_)) | (Acceptor::FirstCore, _) => 0,
        };
        let cores = self.channels.handles();
        let allowed = match (acceptor, &self.listeners.accepting_cores) {
            (Acceptor::EachCore, _) => 0..cores.len(),
            (Acceptor::FirstCore, accepting) => accepting.start.into()..accepting.end.into(),
        };
        let load = |core: usize| cores.state(CoreId(core as u16)).assigned_connections();
        let first = self.shard.core.index() + self.listeners.next_compared;
        self.listeners.next_compared = (self.listeners.next_compared + COMPARED_MAX) % allowed.len();
        let sharing = (first..first + allowed.len())
            .map(|position| allowed.start + position % allowed.len())
            .filter(|core| shared_by.has(*core));
        let least = sharing.take(COMPARED_MAX).min_by_key(|core| load(*core))?;
        let is_clear = load(least) + IMBALANCE_MAX + turnover.min(TURNOVER_MAX) < self.connections.len()
            || !allowed.contains(&self.shard.core.index());
        (least != self.shard.core.index() && is_clear).then_some(CoreId(least as u16))
    }

    /// Registers a connection that another core accepted and passed to this one.
    pub(crate) fn accepted_elsewhere(&mut self, at: &Address, fd: OwnedFd) {
        match (0..)
            .zip(&self.listeners.all)
            .find(|(_, listener)| listener.at.as_ref() == Some(at) && !listener.is_removed)
        {
            Some((index, Listener { fd: Some(_), .. })) => self.add_accepted(index, fd, None),
            Some((index, Listener { fd: None, .. })) => self.add_without_socket(index, fd),
            None => {}
        }
    }

    /// Registers a connection for a listener that has no socket, because core 0 accepts for it or because listening has just stopped.
    /// The connection is dropped if the service has finished.
    fn add_without_socket(&mut self, index: u32, fd: OwnedFd) {
        if !self.lifecycle.is_finished() {
            self.add_accepted(index, fd, None);
        }
    }

    fn add_accepted(&mut self, index: u32, fd: OwnedFd, peer: Option<SockAddr>) {
        self.counters.accepted += 1;
        let peer = peer.map_or_else(|| SockRef::from(&fd).peer_addr(), Ok);
        // A client that has already disconnected has no address. Its disconnect is reported in the usual way.
        let from = match peer.as_ref().map(|address| address.as_socket()) {
            Ok(Some(ip)) => Address::Ip(ip),
            Ok(None) => Address::Unix("".into()),
            Err(error) if disconnect_reason(error) == DisconnectReason::Exhausted => return,
            Err(_) => Address::Ip(SocketAddr::from(([0, 0, 0, 0], 0))),
        };
        let Listener { id, at, policy, .. } = &self.listeners.all[index as usize];
        if let (Some(preamble), &Address::Ip(proxy)) = (&policy.preamble, &from)
            && preamble.is_sent_by(proxy.ip())
        {
            let awaited = AwaitedPreamble { listener: *id, proxy, policy: policy.clone() };
            self.listeners.turnover.count_accept();
            return self.add_proxy(fd, awaited);
        }
        let mut permit = None;
        if let (Some(limit), Address::Ip(client)) = (&policy.address_limit, &from) {
            permit = limit.admit(client.ip());
            if permit.is_none() {
                self.counters.refused_by_address += 1;
                return;
            }
        }
        // A Unix socket can belong to the same listener as a TCP port. The port's TLS setting does not apply to clients
        // of the Unix socket.
        let tls = if matches!((at, &from), (Some(Address::Ip(_)), Address::Unix(_))) {
            TlsMode::Off
        } else {
            policy.tls
        };
        self.listeners.turnover.count_accept();
        self.add_client(fd, Opened::Accepted { listener: *id, from, identity: None }, tls, permit);
    }
}
