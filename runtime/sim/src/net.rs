//! The state of simulated connections, which are called *wires*. Bytes pass through three stages: they are queued at the sender, then they
//! are in flight, and then they wait unread at the receiver. A wire's receive window limits the sum of the in-flight and unread bytes, so a
//! receiver that does not read blocks its sender, as in TCP.

use machine::{
    Address, ChildId, Closing, ConnId, CoreId, DisconnectReason, Instant, NodeId, PipeKind, Progress,
};
use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The window doubles while a task reads its own socket, as Linux enlarges the buffer for bulk data. It grows at least by this much, so that
/// a peer can write as much to a busy task as when the runtime reads ahead.
const WINDOW_GROWTH_MIN: usize = 128 * 1024;

/// The owner of one end of a wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Service(NodeId, CoreId, ConnId),
    Client(usize),
    Child(NodeId, ChildId, PipeKind),
    /// A service on this node closed the connection. Input is discarded, and the remaining output is still sent.
    Lingering(NodeId, CoreId, ConnId),
    /// This end was `Lingering` and has delivered all its output, or the machine at this end has lost power. Further input is answered with
    /// a reset.
    Closed,
    /// The end has no owner.
    Nobody,
    /// The service's end of a pipe, until the start of the child process is reported to the service. Anything that the child prints
    /// meanwhile is buffered.
    Coming,
}

impl Owner {
    /// Returns the service's connection at this end, even if the service has closed it.
    pub(crate) fn connection(self) -> Option<(NodeId, CoreId, ConnId)> {
        match self {
            Self::Service(node, core, conn) | Self::Lingering(node, core, conn) => Some((node, core, conn)),
            Self::Client(_) | Self::Child(..) | Self::Closed | Self::Nobody | Self::Coming => None,
        }
    }

    /// Returns the node whose process owns this end, if any.
    pub(crate) fn node(self) -> Option<NodeId> {
        match self {
            Self::Service(node, ..) | Self::Child(node, ..) | Self::Lingering(node, ..) => Some(node),
            Self::Client(_) | Self::Closed | Self::Nobody | Self::Coming => None,
        }
    }
}

/// A packet in flight.
#[derive(Debug)]
pub(crate) enum Packet {
    Bytes(Vec<u8>),
    Fin,
    Reset(DisconnectReason),
}

/// One direction of a wire.
#[derive(Debug, Default)]
pub(crate) struct Flow {
    pub(crate) waiting: VecDeque<u8>,
    /// Whether to send a FIN after the queued bytes.
    pub(crate) fin_wanted: bool,
    pub(crate) fin_sent: bool,
    pub(crate) in_flight: VecDeque<(Instant, Packet)>,
    pub(crate) in_flight_bytes: usize,
    pub(crate) arrived: VecDeque<u8>,
    pub(crate) fin_arrived: bool,
    /// The number of bytes that have reached the peer's kernel.
    pub(crate) taken: u64,
    pub(crate) last_at: Instant,
    /// Whether the receiver is a task that has taken over its socket.
    pub(crate) is_read_by_task: bool,
}

impl Flow {
    /// Returns the number of bytes that count against the receiver's window.
    pub(crate) fn in_window(&self) -> usize {
        self.in_flight_bytes + self.arrived.len()
    }

    /// Returns the delivery progress of this direction. `unread` is the number of unread bytes in the other direction.
    pub(crate) fn progress(&self, unread: usize) -> Progress {
        let all_sent = self.waiting.is_empty() && self.in_flight_bytes == 0;
        let is_delivered = all_sent && (self.fin_arrived || !self.fin_wanted);
        Progress { is_delivered, taken: self.taken, unread }
    }

    /// Moves at most `count` received bytes to `into`, and returns the number moved.
    pub(crate) fn take(&mut self, count: usize, into: &mut Vec<u8>) -> usize {
        let count = count.min(self.arrived.len());
        move_front(&mut self.arrived, count, into);
        count
    }
}

/// Moves the first `count` bytes of `from`, which must hold at least that many.
pub(crate) fn move_front(from: &mut VecDeque<u8>, count: usize, into: &mut Vec<u8>) {
    // Copying byte by byte would dominate the run time of tests that send megabytes.
    let (front, back) = from.as_slices();
    let of_front = count.min(front.len());
    into.extend_from_slice(&front[..of_front]);
    into.extend_from_slice(&back[..count - of_front]);
    from.drain(..count);
}

/// A connection between two ends. `flows[i]` leads from end `i` to the other end.
#[derive(Debug)]
pub(crate) struct Wire {
    pub(crate) ends: [Owner; 2],
    /// The node at each end, if the connection is between services on different nodes.
    pub(crate) nodes: Option<[NodeId; 2]>,
    pub(crate) flows: [Flow; 2],
    pub(crate) window: usize,
    /// The progress of the graceful close for each end. It is used only while that end is `Lingering`.
    pub(crate) closing: [Closing; 2],
    /// Whether the machine at one end has lost power, and has forgotten the connection.
    pub(crate) is_abandoned: bool,
    /// The start of the latest partition or power cut between the ends.
    pub(crate) silent_since: Instant,
}

impl Wire {
    pub(crate) fn new(one: Owner, other: Owner, window: usize) -> Self {
        Self {
            ends: [one, other],
            nodes: None,
            flows: [Flow::default(), Flow::default()],
            window,
            closing: [Closing::default(); 2],
            is_abandoned: false,
            silent_since: Instant::ZERO,
        }
    }

    /// Returns whether a poll at this side would report input. As on Linux, the end of the input and a full window override the `mark`.
    pub(crate) fn is_readable(&self, side: usize, mark: usize) -> bool {
        let flow = &self.flows[1 - side];
        flow.fin_arrived || flow.arrived.len() >= mark.min(flow.in_window() + self.room(1 - side)).max(1)
    }

    /// Returns how many further bytes from this side fit into the peer's window.
    pub(crate) fn room(&self, side: usize) -> usize {
        let flow = &self.flows[side];
        let growth = if flow.is_read_by_task { self.window.max(WINDOW_GROWTH_MIN) } else { 0 };
        (self.window + growth).saturating_sub(flow.in_window())
    }
}

/// Returns the IP address of a node.
pub(crate) fn ip_of(node: NodeId) -> IpAddr {
    let [high, low] = (node.0 + 1).to_be_bytes();
    IpAddr::V4(Ipv4Addr::new(10, 0, high, low))
}

/// Returns the IPv6 address of a node. Its host name has only the IPv4 address.
pub(crate) fn ipv6_of(node: NodeId) -> IpAddr {
    Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, node.0 + 1).into()
}

pub(crate) fn is_ip_of(node: NodeId, ip: IpAddr) -> bool {
    ip == ip_of(node) || ip == ipv6_of(node)
}

/// Returns the source address that Linux would choose for a connection from a node to `to`.
pub(crate) fn source_ip(from: NodeId, to: IpAddr) -> IpAddr {
    match (to, to.is_loopback() || to.is_unspecified()) {
        (IpAddr::V4(_), true) => Ipv4Addr::LOCALHOST.into(),
        (IpAddr::V6(_), true) => Ipv6Addr::LOCALHOST.into(),
        (IpAddr::V4(_), false) => ip_of(from),
        (IpAddr::V6(_), false) => ipv6_of(from),
    }
}

/// Returns the IP address and port of a TCP listener on `node` that was dialled as `at`.
pub(crate) fn destination(at: &Address, node: NodeId) -> Option<SocketAddr> {
    match at {
        Address::Ip(at) => Some(*at),
        Address::Name(host, port) if &**host == "localhost" => Some((Ipv4Addr::LOCALHOST, *port).into()),
        Address::Name(_, port) => Some(SocketAddr::new(ip_of(node), *port)),
        Address::Unix(_) => None,
    }
}

/// Returns whether a connection could match both addresses, because one of them is a wildcard.
pub(crate) fn overlap(one: &Address, other: &Address) -> bool {
    let (Address::Ip(one), Address::Ip(other)) = (one, other) else { return false };
    (one.ip().is_unspecified() || other.ip().is_unspecified())
        && one.port() == other.port()
        && one.is_ipv4() == other.is_ipv4()
}

/// Returns whether a connection attempt from node `from` to `dialled` reaches the listener that `node` has bound to `bound`.
pub(crate) fn reaches(from: NodeId, dialled: &Address, node: NodeId, bound: &Address) -> bool {
    match (dialled, bound) {
        (Address::Ip(to), Address::Ip(at)) if to.port() == at.port() && to.is_ipv4() == at.is_ipv4() => {
            let here = (to.ip().is_loopback() || to.ip().is_unspecified()) && from == node;
            let open = at.ip().is_unspecified() || at.ip() == to.ip() || to.ip().is_unspecified();
            let named = is_ip_of(node, to.ip());
            (here || named) && (open || at.ip().is_loopback())
        }
        (Address::Unix(to), Address::Unix(at)) => from == node && to == at,
        (Address::Name(host, port), Address::Ip(at)) => {
            at.port() == *port
                && ((&**host == "localhost" && from == node) || (**host == *name_of(node) && at.is_ipv4()))
        }
        _ => false,
    }
}

/// Returns the host name of a node.
pub(crate) fn name_of(node: NodeId) -> String {
    format!("node{}", node.0)
}

/// Returns the source address for a client that connects to the listener at `bound`. If the listener is on a loopback
/// address, the client also gets a loopback address.
pub(crate) fn address_of(client: usize, bound: &Address) -> SocketAddr {
    let port = 1024 + (client % 60_000) as u16;
    let is_here = matches!(bound, Address::Ip(at) if at.ip().is_loopback());
    let ip = if is_here { Ipv4Addr::LOCALHOST } else { Ipv4Addr::new(10, 1, 0, 1) };
    SocketAddr::new(IpAddr::V4(ip), port)
}
