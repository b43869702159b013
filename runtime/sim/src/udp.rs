//! The UDP sockets of a node: their addresses, and the buffers that a kernel would keep for them.

use machine::CoreId;
use machine::errno::{EACCES, EADDRINUSE, EAFNOSUPPORT, ECONNREFUSED, EINVAL, EMSGSIZE, ENETUNREACH};
use machine::udp::{BATCH_MAX, Datagram, UdpId, payload_bytes_max};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;

/// Linux's default for `net.core.rmem_default`. A full buffer drops new datagrams.
const BUFFER_BYTES: usize = 212_992;
/// The buffer space that a datagram needs besides its payload.
const OVERHEAD_BYTES: usize = 768;
const EPHEMERAL_PORTS: Range<u16> = 32_768..61_000;
const LOOPBACK_BROADCAST: Ipv4Addr = Ipv4Addr::new(127, 255, 255, 255);

pub(crate) type SocketKey = (CoreId, UdpId);

#[derive(Default)]
pub(crate) struct UdpSockets {
    sockets: BTreeMap<SocketKey, Socket>,
    last_port: u16,
}

pub(crate) struct Socket {
    pub(crate) address: SocketAddr,
    pub(crate) peer: Option<SocketAddr>,
    pub(crate) may_broadcast: bool,
    pub(crate) is_receiving: bool,
    /// The peer has refused a datagram. The next send or receive reports this.
    is_refused: bool,
    is_shared: bool,
    buffer: VecDeque<Datagram>,
}

impl UdpSockets {
    pub(crate) fn bind(
        &mut self,
        key: SocketKey,
        mut address: SocketAddr,
        is_shared: bool,
    ) -> io::Result<SocketAddr> {
        if address.port() == 0 {
            let mut ports =
                (EPHEMERAL_PORTS.start.max(self.last_port + 1)..EPHEMERAL_PORTS.end).chain(EPHEMERAL_PORTS);
            let free = ports.find(|port| self.overlapping((address.ip(), *port).into()).next().is_none());
            self.last_port = free.ok_or(EADDRINUSE)?;
            address.set_port(self.last_port);
        }
        if self.overlapping(address).any(|(_, other)| !(is_shared && other.is_shared)) {
            return Err(EADDRINUSE.into());
        }
        let socket = Socket {
            address,
            peer: None,
            may_broadcast: false,
            is_receiving: false,
            is_refused: false,
            is_shared,
            buffer: VecDeque::new(),
        };
        self.sockets.insert(key, socket);
        Ok(address)
    }

    pub(crate) fn get(&mut self, key: SocketKey) -> &mut Socket {
        self.sockets.get_mut(&key).expect("a service uses only bound sockets")
    }

    pub(crate) fn close(&mut self, key: SocketKey) {
        self.sockets.remove(&key);
    }

    /// Returns the socket that receives a datagram. The source determines which of several sockets it is.
    pub(crate) fn receiver(&self, from: SocketAddr, to: SocketAddr) -> Option<SocketKey> {
        let candidates =
            || self.overlapping(to).filter(|(_, socket)| socket.peer.is_none_or(|peer| peer == from));
        let index = usize::from(from.port()).checked_rem(candidates().count())?;
        Some(*candidates().nth(index)?.0)
    }

    /// Handles the ICMP error for a datagram that had no receiver. Returns the sender if it is connected, because other sockets ignore it.
    pub(crate) fn refuse(&mut self, from: SocketAddr, to: SocketAddr) -> Option<SocketKey> {
        let key = *self.overlapping(from).find(|(_, socket)| socket.peer == Some(to))?.0;
        self.get(key).is_refused = true;
        Some(key)
    }

    fn overlapping(&self, at: SocketAddr) -> impl Iterator<Item = (&SocketKey, &Socket)> {
        self.sockets.iter().filter(move |(_, Socket { address, .. })| {
            address.port() == at.port()
                && address.is_ipv4() == at.is_ipv4()
                && (address.ip() == at.ip() || address.ip().is_unspecified() || at.ip().is_unspecified())
        })
    }
}

impl Socket {
    /// As on the drivers, a socket serves only one IP version, even at `[::]`.
    pub(crate) fn check_destination(&self, to: IpAddr) -> io::Result<()> {
        match to {
            _ if to.is_ipv4() != self.address.is_ipv4() => Err(EAFNOSUPPORT.into()),
            _ if to != to.to_canonical() => Err(ENETUNREACH.into()),
            _ if is_broadcast(to) && !self.may_broadcast => Err(EACCES.into()),
            _ => Ok(()),
        }
    }

    pub(crate) fn check_send(&mut self, Datagram { peer, bytes }: &Datagram) -> io::Result<()> {
        // Linux reports this case with a different error than in `connect`.
        if self.address.is_ipv6() && peer.is_ipv4() {
            return Err(ENETUNREACH.into());
        }
        self.check_destination(peer.ip())?;
        if peer.port() == 0 {
            Err(EINVAL.into())
        } else if bytes.len() > payload_bytes_max(*peer) {
            Err(EMSGSIZE.into())
        } else {
            self.take_error().map_or(Ok(()), Err)
        }
    }

    /// Buffers a datagram. Returns false if the buffer is full.
    pub(crate) fn deliver(&mut self, datagram: Datagram) -> bool {
        let used: usize = self.buffer.iter().map(|queued| queued.bytes.len() + OVERHEAD_BYTES).sum();
        let has_room = used < BUFFER_BYTES;
        self.buffer.extend(has_room.then_some(datagram));
        has_room
    }

    /// Completes the socket's receive, if it has one and a datagram or an error has arrived.
    pub(crate) fn take_batch(&mut self) -> Option<Vec<io::Result<Datagram>>> {
        let count = self.buffer.len().min(BATCH_MAX);
        ((count > 0 || self.is_refused) && std::mem::take(&mut self.is_receiving)).then(|| {
            match self.take_error() {
                Some(error) => vec![Err(error)],
                None => self.buffer.drain(..count).map(Ok).collect(),
            }
        })
    }

    fn take_error(&mut self) -> Option<io::Error> {
        std::mem::take(&mut self.is_refused).then(|| ECONNREFUSED.into())
    }
}

pub(crate) fn is_broadcast(ip: IpAddr) -> bool {
    ip == Ipv4Addr::BROADCAST || ip == LOOPBACK_BROADCAST
}
