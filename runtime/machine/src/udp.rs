//! Requests for UDP sockets, on which the library builds the sockets of tasks.
//!
//! A socket has at most one `Receive` and one `Send` in flight. Datagrams that the service has not requested stay in the kernel, which
//! drops them when its buffer is full. Events that were already queued can arrive after `Close`.

use std::io;
use std::net::SocketAddr;

/// A socket receives at most this many datagrams at once, so that it cannot starve the others.
pub const BATCH_MAX: usize = 32;

/// Identifies a socket within a core. The caller chooses a number below 2^56, and never reuses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UdpId(pub u64);

#[derive(Clone, Debug)]
pub struct Datagram {
    /// The destination of a sent datagram, or the source of a received one.
    pub peer: SocketAddr,
    pub bytes: Vec<u8>,
}

#[derive(Debug)]
pub enum UdpRequest {
    Bind { at: SocketAddr, is_shared: bool },
    Receive,
    Send(Datagram),
    Close,
}

#[derive(Debug)]
pub enum UdpEvent {
    Bound(io::Result<SocketAddr>),
    /// The batch may be empty.
    Received(Vec<io::Result<Datagram>>),
    Sent(io::Result<()>),
}
