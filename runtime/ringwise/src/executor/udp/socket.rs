//! A bound UDP socket.

use super::sockets::{Request, Shared, UdpQueue};
use crate::executor::oneshot;
use machine::udp::{Datagram, UdpAddresses, UdpId, UdpOptions, UdpRequest, payload_bytes_max};
use std::cell::Cell;
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;

/// A [UDP socket](crate::guide::files_and_udp#udp), from [`Core::bind_udp`](crate::app::Core::bind_udp). The tasks of a core can share it
/// in an `Rc`. Dropping it closes it.
pub struct UdpSocket {
    id: UdpId,
    address: SocketAddr,
    options: Cell<UdpOptions>,
    shared: Rc<Shared>,
    queue: UdpQueue,
}

impl UdpSocket {
    pub(in crate::executor) async fn bind(
        id: UdpId,
        at: SocketAddr,
        is_shared: bool,
        queue: &UdpQueue,
    ) -> io::Result<Self> {
        let options = Cell::new(UdpOptions::DEFAULT);
        let mut socket = Self { id, address: at, options, shared: Rc::default(), queue: queue.clone() };
        let (sender, bound) = oneshot::channel();
        socket.shared.bound.set(Some(sender));
        queue.push(id, Request::Bind { shared: socket.shared.clone(), at, is_shared });
        (socket.address, *socket.options.get_mut()) = bound.await?;
        Ok(socket)
    }

    /// Returns the bound address, with the port that was assigned for port 0.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.address
    }

    /// Waits until the kernel has accepted a datagram, and returns its length. If you drop the future, the datagram may still be sent.
    ///
    /// # Errors
    /// Fails with `InvalidInput` for port 0, for an address of the other IP version, and for more than 65,507 bytes (IPv6: 65,527). Fails
    /// if there is no route. A datagram that nobody receives causes no error.
    pub async fn send_to(&self, bytes: &[u8], to: SocketAddr) -> io::Result<usize> {
        if to.is_ipv4() != self.address.is_ipv4() {
            return Err(invalid(format!("cannot send from {} to {to}", self.address)));
        }
        let bytes_max = payload_bytes_max(to);
        if bytes.len() > bytes_max {
            return Err(invalid(format!("a datagram holds at most {bytes_max} bytes")));
        }
        self.send_datagram(bytes, to).await
    }

    /// Like `send_to`, but all errors are those of the kernel.
    pub(crate) async fn send_datagram(&self, bytes: &[u8], to: SocketAddr) -> io::Result<usize> {
        if let Some(error) = self.shared.take_error() {
            return Err(error);
        }
        let (sender, sent) = oneshot::channel();
        let _place = self.shared.unsent.push_guarded((Datagram { peer: to, bytes: bytes.to_vec() }, sender));
        self.queue.push(self.id, Request::Send);
        sent.await.map(|()| bytes.len())
    }

    /// Waits for a datagram, and returns the number of bytes read and its source. Bytes that do not fit the buffer are discarded.
    /// Dropping the future loses no datagram.
    pub async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        loop {
            let next = self.shared.received.borrow_mut().pop_front();
            if let Some(Datagram { peer, bytes }) = next.transpose()? {
                let length = bytes.len().min(buffer.len());
                buffer[..length].copy_from_slice(&bytes[..length]);
                return Ok((length, peer));
            }
            if !self.shared.is_receiving.replace(true) {
                self.queue.push(self.id, Request::Forward(UdpRequest::Receive));
            }
            self.shared.arrival.wait().await;
        }
    }

    pub(crate) async fn connect_to(&self, peer: SocketAddr) -> io::Result<()> {
        let (sender, connected) = oneshot::channel();
        self.shared.connecting.borrow_mut().push_back(sender);
        self.queue.push(self.id, Request::Forward(UdpRequest::Connect(peer)));
        connected.await
    }

    pub(crate) fn addresses(&self) -> UdpAddresses {
        self.shared.connected.get().unwrap_or(UdpAddresses { local: self.address, peer: None })
    }

    pub(crate) fn options(&self) -> UdpOptions {
        self.options.get()
    }

    pub(crate) fn set_options(&self, options: UdpOptions) {
        self.options.set(options);
        self.queue.push(self.id, Request::Forward(UdpRequest::SetOptions(options)));
    }
}

impl Drop for UdpSocket {
    fn drop(&mut self) {
        self.queue.push(self.id, Request::Close);
    }
}

impl fmt::Debug for UdpSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("UdpSocket").field(&self.address).finish()
    }
}

pub(crate) fn udp_address(text: &str) -> io::Result<SocketAddr> {
    text.replacen("localhost:", "127.0.0.1:", 1).parse().map_err(|_| {
        invalid(format!("cannot bind `{text}`: write an IP address and a port, such as 127.0.0.1:5353"))
    })
}

fn invalid(message: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, message)
}
