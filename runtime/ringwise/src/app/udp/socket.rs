//! A bound UDP socket.

use super::sockets::{Request, Shared, UdpQueue};
use crate::app::oneshot;
use machine::udp::{Datagram, UdpId};
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;

/// The largest payloads that the 16-bit lengths in the headers allow.
const IPV4_BYTES_MAX: usize = 65_507;
const IPV6_BYTES_MAX: usize = 65_527;

/// A [UDP socket](crate::guide::files_and_udp#udp), from [`Core::bind_udp`](crate::app::Core::bind_udp). The tasks of a core can share it
/// in an `Rc`. Dropping it closes it.
pub struct UdpSocket {
    id: UdpId,
    address: SocketAddr,
    shared: Rc<Shared>,
    queue: UdpQueue,
}

impl UdpSocket {
    pub(in crate::app) async fn bind(
        id: UdpId,
        at: &str,
        is_shared: bool,
        queue: &UdpQueue,
    ) -> io::Result<Self> {
        let at = at.replacen("localhost:", "127.0.0.1:", 1).parse().map_err(|_| {
            invalid(format!("cannot bind `{at}`: write an IP address and a port, such as 127.0.0.1:5353"))
        })?;
        let mut socket = Self { id, address: at, shared: Rc::default(), queue: queue.clone() };
        let (sender, bound) = oneshot::channel();
        socket.shared.bound.set(Some(sender));
        queue.push(id, Request::Bind { shared: socket.shared.clone(), at, is_shared });
        socket.address = bound.await?;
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
        if to.is_ipv4() != self.address.is_ipv4() || to.port() == 0 {
            return Err(invalid(format!("cannot send from {} to {to}", self.address)));
        }
        let bytes_max = if to.is_ipv4() { IPV4_BYTES_MAX } else { IPV6_BYTES_MAX };
        if bytes.len() > bytes_max {
            return Err(invalid(format!("a datagram holds at most {bytes_max} bytes")));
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
                self.queue.push(self.id, Request::Receive);
            }
            self.shared.arrival.wait().await;
        }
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

fn invalid(message: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, message)
}
