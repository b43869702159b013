//! The plain data types of the events and requests that pass between a service and the runtime.

use crate::id::{ChildId, ListenerId, LogPosition};
use crate::time::Instant;
use core::fmt;
use std::net::SocketAddr;

/// An address to listen at or connect to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Address {
    /// An IP address and a TCP port.
    Ip(SocketAddr),
    /// The path of a unix stream socket.
    Unix(Box<str>),
    /// A host name and a TCP port. The name is resolved for each outgoing connection, and cannot be used for listening.
    Name(Box<str>, u16),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => write!(f, "{address}"),
            Self::Unix(path) => write!(f, "unix:{path}"),
            Self::Name(host, port) => write!(f, "{host}:{port}"),
        }
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self::Ip(address)
    }
}

/// The identity in a peer's verified certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The subject's common name.
    pub subject: Box<str>,
}

/// The origin of a new connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Opened {
    /// A client connected to a listener.
    Accepted {
        /// The listener.
        listener: ListenerId,
        /// The client's address.
        from: Address,
        /// The client's identity, if it presented a TLS certificate.
        identity: Option<Identity>,
    },
    /// A [`Dial`] succeeded.
    Dialled,
    /// A standard stream of a child process.
    Pipe(ChildId, PipeKind),
}

/// The user who runs the peer process of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum User {
    /// The user who runs this program, or root.
    Own,
    /// Another local user, or a local peer that no longer exists.
    Other,
    /// A peer on another machine.
    Remote,
}

/// A standard stream of a child. The service can only write to `Input`, and only read from the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PipeKind {
    /// Standard input.
    Input,
    /// Standard output.
    Output,
    /// Standard error.
    Error,
}

/// The reason why a connection or a link ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum DisconnectReason {
    /// Both sides closed the connection normally.
    Closed,
    /// The peer reset the connection.
    Reset,
    /// Nothing is listening at the address.
    Refused,
    /// There is no route to the host, or the host does not exist.
    Unreachable,
    /// The dial's deadline passed, or the kernel timed the connection out.
    TimedOut,
    /// The buffered output exceeded the runtime's setting `output_max`, because the peer reads too slowly.
    BufferLimit,
    /// TLS has failed. The usual causes are that one side rejected a certificate, or that TLS is not configured.
    Untrusted,
    /// This machine has run out of file descriptors, ports or memory.
    Exhausted,
    /// Any other operating system error.
    Broken,
}

/// The TLS settings of an outgoing connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// The name that the server's certificate must contain.
    pub server_name: Box<str>,
    /// The settings with which the certificate is verified.
    pub trust: Trust,
}

impl Tls {
    /// Verifies the server's certificate with the default settings for outgoing connections.
    #[must_use]
    pub fn new(server_name: impl Into<Box<str>>) -> Self {
        Self { server_name: server_name.into(), trust: Trust::default() }
    }
}

/// Refers to settings for outgoing TLS, which the runtime holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trust {
    /// The key of the settings in `TlsConfig::named_dials`. If there is no such entry, `TlsConfig::dial` applies.
    pub name: Box<str>,
    /// A number that the service changes whenever the settings do, so that it reuses only connections that were verified with the current
    /// ones. The runtime ignores it.
    pub fingerprint: u64,
}

/// The parameters of an outgoing connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dial {
    /// The address to connect to.
    pub to: Address,
    /// The local address to bind to. The kernel chooses the port. If this is `None`, the kernel chooses the IP address
    /// too.
    pub from: Option<SocketAddr>,
    /// The TLS settings, or `None` for plain TCP.
    pub tls: Option<Tls>,
    /// The deadline, after which the dial fails with [`DisconnectReason::TimedOut`].
    pub by: Instant,
}

/// The result of starting a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listening {
    /// The listener accepts connections at this address. If port 0 was requested, the address has the assigned port.
    Bound(Address),
    /// The listener could not be bound, for example because the address is in use. Contains the error message.
    Failed(Box<str>),
}

/// The outcome of writing log records or a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageEvent {
    /// Every record before this position is durable.
    LogDurable(LogPosition),
    /// The snapshot is complete and durable. The log before this position has been removed.
    SnapshotCommitted(LogPosition),
    /// The snapshot in progress was discarded for lack of disk space. The previous snapshot and the log are intact.
    /// Until the service calls `abort_snapshot`, the runtime ignores any further snapshot parts that the service
    /// writes, because they would form an incomplete snapshot.
    SnapshotAborted,
    /// The disk is full. Appended records wait in memory and are retried. The service should refuse writes until the
    /// next `LogDurable`, which shows that space is available again. If the service keeps appending and adds another 16
    /// MiB, its core stops reading from all connections until space is available.
    DiskFull,
    /// The disk failed. Records that were not reported as `LogDurable` may be lost, and nothing more is written until a
    /// restart.
    DiskFailed,
}

/// A piece of stored data that is replayed at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovered<'a> {
    /// A part of the last complete snapshot. Parts are replayed in the order of writing, before any record.
    SnapshotPart(&'a [u8]),
    /// A record that was appended after that snapshot. Records are replayed in order.
    Record(&'a [u8]),
}

/// A state change of the link to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkEvent {
    /// The link is established and carries messages from now on.
    Up {
        /// The protocol version that the two nodes negotiated.
        version: u32,
    },
    /// The link has failed. Unanswered messages may or may not have arrived.
    Down(DisconnectReason),
}
