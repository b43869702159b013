//! Executes a service's [requests for UDP sockets](machine::udp). The ring reports when a socket is ready, and the core then makes
//! non-blocking calls, so the kernel never holds a buffer of ours. Tasks make most of these calls [directly](DirectUdp).

mod requests;

use machine::udp::{
    BATCH_MAX, Datagram, DirectUdp, UdpAddresses, UdpId, UdpOptions, UdpRequest, unless_blocked,
};
use socket2::{Domain, Type};
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::num::NonZeroU8;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct UdpSockets {
    sockets: BTreeMap<UdpId, Socket>,
    /// The requests to bind a port that a closing socket still has.
    postponed: BTreeMap<UdpId, UdpRequest>,
}

#[derive(Debug)]
struct SharedSocket(UdpSocket);

impl DirectUdp for SharedSocket {
    fn send_to(&self, bytes: &[u8], to: SocketAddr) -> io::Result<usize> {
        self.0.send_to(bytes, to)
    }

    fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.0.recv_from(buffer)
    }
}

struct Socket {
    socket: Arc<SharedSocket>,
    address: SocketAddr,
    is_receiving: bool,
    /// The datagram that waits for a poll.
    unsent: Option<Datagram>,
    /// The runtime sends at most this many datagrams before the next poll, so that the other sockets are served in between.
    sends_left: usize,
    /// A security policy has refused an option. The next send reports this.
    option_error: Option<io::Error>,
    /// The service has closed the socket, which stays open until its polls have ended.
    is_closing: bool,
}

impl UdpSockets {
    pub(crate) fn is_empty(&self) -> bool {
        self.sockets.is_empty()
    }

    fn get(&mut self, id: UdpId) -> &mut Socket {
        self.sockets.get_mut(&id).expect("a socket outlives its requests")
    }
}

impl Socket {
    fn bind(at: SocketAddr, is_shared: bool) -> io::Result<Self> {
        let bind = |at: SocketAddr, is_shared| -> io::Result<_> {
            let socket = socket2::Socket::new(Domain::for_address(at), Type::DGRAM.nonblocking(), None)?;
            if at.is_ipv6() {
                socket.set_only_v6(true)?;
            }
            socket.set_reuse_port(is_shared)?;
            socket.bind(&at.into()).map(|()| socket)
        };
        // With SO_REUSEPORT, the kernel could assign a port that unrelated sockets already share.
        let mut socket = bind(at, is_shared && at.port() != 0)?;
        if is_shared && at.port() == 0 {
            let found = socket.local_addr()?.as_socket().expect("an IP socket has an IP address");
            socket.set_reuse_port(true)?;
            // gVisor ignores an option that is set after `bind`, so there the first socket must be closed.
            if bind(found, true).is_err() {
                drop(socket);
                socket = bind(found, true)?;
            }
        }
        let socket = UdpSocket::from(socket);
        let address = socket.local_addr()?;
        Ok(Self {
            socket: Arc::new(SharedSocket(socket)),
            address,
            is_receiving: false,
            unsent: None,
            sends_left: BATCH_MAX,
            option_error: None,
            is_closing: false,
        })
    }

    fn connect(&self, to: SocketAddr) -> io::Result<UdpAddresses> {
        self.socket.0.connect(to)?;
        Ok(UdpAddresses { local: self.socket.0.local_addr()?, peer: self.socket.0.peer_addr().ok() })
    }

    /// The default TTL is a setting of the system.
    fn initial_options(&self) -> UdpOptions {
        let ttl = self.socket.0.ttl().ok().and_then(|ttl| NonZeroU8::new(ttl as u8));
        UdpOptions { ttl: ttl.unwrap_or(UdpOptions::DEFAULT.ttl), ..UdpOptions::DEFAULT }
    }

    fn set_options(&mut self, UdpOptions { broadcast, ttl }: UdpOptions) {
        self.option_error =
            self.socket.0.set_broadcast(broadcast).and(self.socket.0.set_ttl(ttl.get().into())).err();
    }

    /// Returns `None` if the datagram must wait for a poll.
    fn try_send(&mut self, datagram: &Datagram) -> Option<io::Result<()>> {
        self.sends_left = self.sends_left.checked_sub(1)?;
        if let Some(error) = self.option_error.take() {
            return Some(Err(error));
        }
        unless_blocked(self.socket.send_to(&datagram.bytes, datagram.peer).map(drop))
    }
}
