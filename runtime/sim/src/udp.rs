//! The UDP sockets of a node: their addresses, and the buffers that a kernel would keep for them.

use machine::CoreId;
use machine::udp::{BATCH_MAX, Datagram, UdpId};
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::ops::Range;

/// Linux's default for `net.core.rmem_default`. A full buffer drops new datagrams.
const BUFFER_BYTES: usize = 212_992;
/// The buffer space that a datagram needs besides its payload.
const OVERHEAD_BYTES: usize = 768;
const EPHEMERAL_PORTS: Range<u16> = 32_768..61_000;

pub(crate) type SocketKey = (CoreId, UdpId);

#[derive(Default)]
pub(crate) struct UdpSockets {
    sockets: BTreeMap<SocketKey, Socket>,
    last_port: u16,
}

pub(crate) struct Socket {
    pub(crate) address: SocketAddr,
    pub(crate) is_receiving: bool,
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
            self.last_port = free.ok_or(ErrorKind::AddrInUse)?;
            address.set_port(self.last_port);
        }
        if self.overlapping(address).any(|(_, other)| !(is_shared && other.is_shared)) {
            return Err(ErrorKind::AddrInUse.into());
        }
        self.sockets.insert(key, Socket { address, is_receiving: false, is_shared, buffer: VecDeque::new() });
        Ok(address)
    }

    pub(crate) fn get(&mut self, key: SocketKey) -> &mut Socket {
        self.sockets.get_mut(&key).expect("a service uses only bound sockets")
    }

    pub(crate) fn close(&mut self, key: SocketKey) {
        self.sockets.remove(&key);
    }

    /// Buffers a datagram, and returns its socket unless it is dropped. The source determines which of several sockets gets it.
    pub(crate) fn deliver(&mut self, to: SocketAddr, datagram: Datagram) -> Option<SocketKey> {
        let index = usize::from(datagram.peer.port()).checked_rem(self.overlapping(to).count())?;
        let key = *self.overlapping(to).nth(index)?.0;
        let buffer = &mut self.get(key).buffer;
        if buffer.iter().map(|queued| queued.bytes.len() + OVERHEAD_BYTES).sum::<usize>() >= BUFFER_BYTES {
            return None;
        }
        buffer.push_back(datagram);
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
    /// Completes the socket's receive, if it has one and a datagram has arrived.
    pub(crate) fn take_batch(&mut self) -> Option<Vec<io::Result<Datagram>>> {
        let count = self.buffer.len().min(BATCH_MAX);
        (count > 0 && std::mem::take(&mut self.is_receiving))
            .then(|| self.buffer.drain(..count).map(Ok).collect())
    }
}
