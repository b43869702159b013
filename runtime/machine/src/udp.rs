//! Requests for UDP sockets, on which the library builds the sockets of tasks.
//!
//! A socket has at most one `Receive` and one `Send` in flight. Datagrams that the service has not requested stay in the kernel, which
//! drops them when its buffer is full. Events that were already queued can arrive after `Close`.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU8;
use std::sync::Weak;

/// A socket receives at most this many datagrams at once, so that it cannot starve the others.
pub const BATCH_MAX: usize = 32;

/// Returns the largest payload that the 16-bit lengths in the headers allow.
#[must_use]
pub fn payload_bytes_max(to: SocketAddr) -> usize {
    if to.is_ipv4() { 65_507 } else { 65_527 }
}

/// Identifies a socket within a core. The caller chooses a number below 2^56, and never reuses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UdpId(pub u64);

#[derive(Clone, Debug)]
pub struct Datagram {
    /// The destination of a sent datagram, or the source of a received one.
    pub peer: SocketAddr,
    pub bytes: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
pub struct UdpAddresses {
    pub local: SocketAddr,
    /// `None` unless the socket is connected.
    pub peer: Option<SocketAddr>,
}

/// The kernel accepts all values of these types, so setting them needs no reply.
#[derive(Clone, Copy, Debug)]
pub struct UdpOptions {
    pub broadcast: bool,
    pub ttl: NonZeroU8,
}

impl UdpOptions {
    /// Linux's defaults.
    pub const DEFAULT: Self = Self { broadcast: false, ttl: NonZeroU8::new(64).unwrap() };
}

/// Calls that a task makes on a real socket. None of them blocks.
pub trait DirectUdp: Debug + Send + Sync {
    fn send_to(&self, bytes: &[u8], to: SocketAddr) -> io::Result<usize>;
    fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;
}

#[derive(Debug)]
pub struct UdpBinding {
    pub address: SocketAddr,
    pub options: UdpOptions,
    /// A simulated socket has no direct calls. The handle is weak, so that `Close` frees the port at once.
    pub direct: Option<Weak<dyn DirectUdp>>,
}

#[derive(Debug)]
pub enum UdpRequest {
    Bind { at: SocketAddr, is_shared: bool },
    Connect(SocketAddr),
    SetOptions(UdpOptions),
    Receive,
    Send(Datagram),
    Close,
}

#[derive(Debug)]
pub enum UdpEvent {
    Bound(io::Result<Box<UdpBinding>>),
    /// These events have the order of their requests.
    Connected(io::Result<Box<UdpAddresses>>),
    /// The batch may be empty. A real socket only reports that it is readable, and its datagrams are then received [directly](DirectUdp).
    Received(Vec<io::Result<Datagram>>),
    Sent(io::Result<()>),
}

/// Returns `None` if a call must wait for its socket.
pub fn unless_blocked<T>(result: io::Result<T>) -> Option<io::Result<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => None,
        result => Some(result),
    }
}
