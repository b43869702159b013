//! The operations that the streams and listeners of tasks need beyond those of a service: flushes, error numbers, socket options, and
//! listeners that accept on request.

use crate::direct_io::{DirectIo, ReadMode, Report};
use crate::event::Address;
use crate::id::{ConnId, ListenerId};
use crate::parcel::Parcel;
use core::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

pub trait TaskSockets {
    /// Opens a listener that accepts only on request. [`SocketEvent::Bound`] reports the result. An address is in use even if this core
    /// itself listens there, but it is shared with the other cores.
    fn bind(&mut self, at: Address, is_tls: bool) -> ListenerId;

    /// Tries to take a connection from the backlog, which `on_open` then reports. [`SocketEvent::AcceptEnded`] ends the request.
    fn accept(&mut self, listener: ListenerId);

    /// Stops a listener of this core. `on_open` may still report connections that had already arrived.
    fn close_listener(&mut self, listener: ListenerId);

    /// Makes a connection the stream of a task. It must be called from `on_open`. The connection then keeps its input after a reset, and
    /// its close is [brief](crate::Closing::brief).
    fn adopt_stream(&mut self, conn: ConnId) -> Arc<dyn Socket>;

    /// Requests a [`SocketEvent::Flushed`]. The request must be repeated after further output, and after a transfer.
    fn report_flush(&mut self, conn: ConnId);

    /// Reports the results of [direct calls](Socket::direct_io), and sets who reads next. The connection must not be paused while its task
    /// reads. A transfer makes the runtime the reader again.
    fn report_direct_io(&mut self, _conn: ConnId, _mode: ReadMode, _report: Report) {
        unreachable!("the sockets of this context have no direct calls");
    }

    /// Queues `bytes` without a copy, and replaces them with an empty buffer. It leaves them alone if that is not possible.
    fn try_write_buffer(&mut self, _conn: ConnId, _bytes: &mut Vec<u8>) {}

    /// Returns true if the kernel is known to have all output.
    fn is_flushed(&self, _conn: ConnId) -> bool {
        false
    }

    /// Sends as much output as the kernel accepts at once, and then resets the connection.
    fn send_and_reset(&mut self, conn: ConnId);

    /// Returns the number of the error with which a connection has failed. It is available until `on_close` returns. A reset is `EPIPE` if
    /// it has followed the peer's FIN, and `ECONNRESET` if it has cut the input short.
    fn os_error(&self, conn: ConnId) -> Option<i32>;
}

#[derive(Debug)]
pub enum SocketEvent {
    Bound(ListenerId, io::Result<Binding>),
    /// Another request to accept may now succeed. The last one need not have yielded a connection, because the backlog may have been empty,
    /// a TLS handshake may be in progress, or another core may have received the connection.
    AcceptEnded(ListenerId, io::Result<()>),
    /// The kernel has all output of these connections, including a FIN that was requested.
    Flushed(Vec<ConnId>),
    /// For the first time on this connection, a flush has to wait for the peer.
    FlushBlocked(ConnId),
    /// The wait of a [`ReadMode::WaitingTask`] has ended.
    Readable(ConnId),
    /// Replaces `on_reset` for the stream of a task.
    Reset(ConnId),
    /// The core exits, and the kernel has no room for this many bytes of output.
    Discarded(usize),
}

impl From<SocketEvent> for Parcel {
    fn from(event: SocketEvent) -> Self {
        Self::new(event, size_of::<SocketEvent>())
    }
}

#[derive(Debug)]
pub struct Binding {
    /// The address, with its actual port.
    pub address: Address,
    /// Dropping this guard frees a real port at once. [`TaskSockets::close_listener`] must still follow.
    pub guard: Option<Box<dyn Debug + Send>>,
}

/// Direct access to the socket of a stream. No method blocks. The descriptor stays open while the handle exists.
pub trait Socket: Send + Sync {
    fn local_address(&self) -> io::Result<SocketAddr>;
    fn peer_address(&self) -> io::Result<SocketAddr>;
    fn option(&self, option: SocketOption) -> io::Result<u32>;
    fn set_option(&self, option: SocketOption, value: u32) -> io::Result<()>;
    /// Returns `None` in a simulation.
    fn descriptor(&self) -> Option<BorrowedFd<'_>>;
    /// Returns `None` if the socket has no direct calls.
    fn direct_io(&self) -> Option<&dyn DirectIo> {
        None
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SocketOption {
    /// `TCP_NODELAY`, as 0 or 1.
    NoDelay,
    /// The idle time before the first probe, or 0 for no probes.
    KeepaliveSeconds,
    Ttl,
    SendBufferBytes,
    ReceiveBufferBytes,
}

/// Returns the error for a request for the IP address of a Unix socket.
#[must_use]
pub fn no_ip_address() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "a Unix socket has no IP address")
}
