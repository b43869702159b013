//! A bound UDP socket.

use super::sockets::{Request, Shared, UdpQueue};
use crate::executor::{oneshot, runtime_ended};
use machine::udp::{Datagram, UdpAddresses, UdpId, UdpOptions, UdpRequest};
use std::cell::Cell;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

/// A [UDP socket](crate::guide::files_and_udp#udp). The tasks of a core can share it in an `Rc` or an `Arc`.
///
/// Dropping it closes it. The same core can then bind its port at once, and other threads can after the core's next turn.
pub struct UdpSocket {
    id: UdpId,
    address: SocketAddr,
    options: Cell<UdpOptions>,
    shared: Rc<Shared>,
    queue: UdpQueue,
}

impl UdpSocket {
    pub(crate) async fn bind_through(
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

    pub(crate) async fn send_datagram(&self, bytes: &[u8], to: SocketAddr) -> io::Result<usize> {
        if let Some(error) = self.shared.take_error() {
            return Err(error);
        }
        if let Some(sent) = self.shared.send_directly(bytes, to) {
            return sent;
        }
        self.check_runtime()?;
        let (sender, sent) = oneshot::channel();
        let _place = self.shared.unsent.push_guarded((Datagram { peer: to, bytes: bytes.to_vec() }, sender));
        self.queue.push(self.id, Request::Send);
        sent.await.map(|()| bytes.len())
    }

    /// Waits for a datagram, and returns the number of bytes read and its source. Bytes that do not fit the buffer are discarded.
    /// Dropping the future loses no datagram.
    pub async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        loop {
            self.check_runtime()?;
            let next = self.shared.received.borrow_mut().pop_front();
            if let Some(Datagram { peer, bytes }) = next.transpose()? {
                let length = bytes.len().min(buffer.len());
                buffer[..length].copy_from_slice(&bytes[..length]);
                return Ok((length, peer));
            }
            if let Some(received) =
                self.shared.direct.borrow_mut().as_mut().and_then(|direct| direct.receive(buffer))
            {
                return received;
            }
            if !self.shared.is_receiving.replace(true) {
                self.queue.push(self.id, Request::Forward(UdpRequest::Receive));
            }
            self.shared.arrival.wait().await;
        }
    }

    pub(crate) async fn connect_to(&self, peer: SocketAddr) -> io::Result<()> {
        self.check_runtime()?;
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

    pub(crate) fn set_options(&self, options: UdpOptions) -> io::Result<()> {
        self.check_runtime()?;
        self.options.set(options);
        self.shared.direct.borrow_mut().iter_mut().for_each(|direct| direct.has_new_options = true);
        self.queue.push(self.id, Request::Forward(UdpRequest::SetOptions(options)));
        Ok(())
    }

    fn check_runtime(&self) -> io::Result<()> {
        if self.shared.arrival.is_raised() { Err(runtime_ended()) } else { Ok(()) }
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
