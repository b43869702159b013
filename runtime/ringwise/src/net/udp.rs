//! The methods of a UDP socket, with tokio's signatures and the kernel's errors.

use super::address::{ToSocketAddrs, lookup_host, try_each};
use crate::executor::LocalCore;
use crate::executor::cooperation::poll_cooperatively;
use crate::executor::udp::UdpSocket;
use machine::errno::{EDESTADDRREQ, EINVAL, ENOTCONN};
use machine::udp::{UdpId, UdpOptions};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU8;
use std::task::Poll;

impl UdpSocket {
    /// Binds the first of the addresses that is available. A socket serves only one IP version, even at `[::]`.
    pub async fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        try_each(lookup_host(address).await?, async |at| Self::open(at, false).await).await
    }

    /// Like [`bind`](Self::bind), but every core may bind the same address (`SO_REUSEPORT`). So may other processes of the same user, as
    /// a hot upgrade requires. All datagrams from one source go to one socket, until a socket is added or closed.
    pub async fn bind_shared(address: impl ToSocketAddrs) -> io::Result<Self> {
        try_each(lookup_host(address).await?, async |at| Self::open(at, true).await).await
    }

    /// Sets the destination of [`send`](Self::send), and refuses further datagrams from other sources. If the peer's host reports a closed
    /// port, the next send or receive fails with `ConnectionRefused`.
    pub async fn connect(&self, address: impl ToSocketAddrs) -> io::Result<()> {
        try_each(lookup_host(address).await?, async |peer| self.connect_to(peer).await).await
    }

    /// Returns the bound address, with the port that was assigned for port 0. This never fails.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addresses().local)
    }

    /// Returns the address of the peer, or fails with `NotConnected`.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addresses().peer.ok_or(ENOTCONN)?)
    }

    /// Like [`send_to`](Self::send_to), for the peer of a connected socket.
    pub async fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        self.send_one(bytes, self.addresses().peer.ok_or(EDESTADDRREQ)?).await
    }

    /// Sends a datagram to the first of the addresses, and returns its length. If you drop the future, the datagram may still be sent.
    pub async fn send_to(&self, bytes: &[u8], to: impl ToSocketAddrs) -> io::Result<usize> {
        try_each(lookup_host(to).await?.take(1), async |to| self.send_one(bytes, to).await).await
    }

    /// Like [`recv_from`](Self::recv_from), without the source.
    pub async fn recv(&self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(self.recv_from(buffer).await?.0)
    }

    /// Returns whether the socket may send to a broadcast address.
    pub fn broadcast(&self) -> io::Result<bool> {
        Ok(self.options().broadcast)
    }

    /// Allows or forbids sending to a broadcast address (`SO_BROADCAST`). By default, it fails with `PermissionDenied`.
    pub fn set_broadcast(&self, broadcast: bool) -> io::Result<()> {
        self.set_options(UdpOptions { broadcast, ..self.options() })
    }

    /// Returns the time to live of IPv4 datagrams, in hops.
    pub fn ttl(&self) -> io::Result<u32> {
        Ok(self.options().ttl.get().into())
    }

    /// Sets the time to live (`IP_TTL`). Fails with `InvalidInput` unless it is from 1 to 255.
    pub fn set_ttl(&self, ttl: u32) -> io::Result<()> {
        let ttl = u8::try_from(ttl).ok().and_then(NonZeroU8::new).ok_or(EINVAL)?;
        self.set_options(UdpOptions { ttl, ..self.options() })
    }

    /// A send rarely waits, so a loop of sends must yield by itself.
    async fn send_one(&self, bytes: &[u8], to: SocketAddr) -> io::Result<usize> {
        poll_fn(|cx| poll_cooperatively(cx, |_| Poll::Ready(()))).await;
        self.send_datagram(bytes, to).await
    }

    async fn open(at: SocketAddr, is_shared: bool) -> io::Result<Self> {
        let core = LocalCore::current();
        Self::bind_through(UdpId(core.next_serial()), at, is_shared, &core.udp).await
    }
}
